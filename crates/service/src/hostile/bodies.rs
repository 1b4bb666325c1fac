//! Bodies and queries that two readers could read differently, lists whose empty entries could be taken for no list, and tokens of other
//! namespaces and networks.

use backend::Error;
use serde_json::{Value, json};
use types::Verb;

use super::{routes::routes, token_with, whole_world};
use crate::testing::{Asking, World, shown};

/// Names that `serde_json` gives a meaning when it reads a value.
const SPECIAL: [&str; 2] = ["$serde_json::private::RawValue", "$serde_json::private::Number"];

async fn write_text(world: &World, token: &str, path: &str, body: &str) -> Result<Value, Error> {
    let asking = Asking { token: Some(token.to_owned()), ..world.asking(Verb::Write, path, Value::Null) };
    world.send_text(asking, body.to_owned()).await.outcome.map(|answer| shown(&answer))
}

async fn query(world: &World, token: &str, verb: Verb, path: &str, query: &[(&str, &str)]) -> Result<Value, Error> {
    let query = query.iter().map(|(name, value)| ((*name).to_owned(), (*value).to_owned())).collect();
    let asking = Asking { token: Some(token.to_owned()), query, ..world.asking(verb, path, Value::Null) };
    world.send(asking).await.outcome.map(|answer| shown(&answer))
}

async fn created(world: &World, namespace: &'static str, token: &str, path: &str, body: Value) -> Result<Value, String> {
    let answer = world.ask_in(namespace, token, Verb::Write, &format!("auth/token/{path}"), body).await;
    answer.map(|answer| answer["auth"].clone()).map_err(|refusal| refusal.to_string())
}

fn text(auth: &Value) -> String {
    auth["client_token"].as_str().unwrap().to_owned()
}

/// A body that the policy check cannot read, or not as the handler does, is denied where a rule looks at it.
#[tokio::test]
async fn no_member_hides_the_others_from_the_policy() {
    let world = whole_world(1).await;
    let policy = r#"path "auth/token/roles/*" {
        capabilities = ["create", "update"]
        allowed_parameters = { "orphan" = [], "allowed_policies" = ["dev"] }
    }"#;
    let token = token_with(&world, "", "limited", policy).await;
    let hiding = SPECIAL.iter().flat_map(|name| {
        ["}", "1", "{}", "\\\"x\\\""].map(|text| format!(r#"{{"orphan":true,"allowed_policies":"admin","z":{{"{name}":"{text}"}}}}"#))
    });
    let repeated = [
        r#"{"allowed_policies":"admin","allowed_policies":"dev"}"#,
        r#"{"allowed_policies":"dev","allowed_policies":"admin"}"#,
        r#"{"allowed_policies":"dev","allowed\u005fpolicies":"admin"}"#,
        r#"{"allowed_policies":"dev","orphan":true,"orphan":true}"#,
        r#"{"allowed_policies":"dev""#,
        r#"["allowed_policies"]"#,
    ];
    for body in hiding.chain(repeated.map(str::to_owned)) {
        assert_eq!(write_text(&world, &token, "auth/token/roles/r", &body).await, Err(Error::Denied), "{body}");
    }
    assert_eq!(world.ask(Verb::Read, "auth/token/roles/r", Value::Null).await, Ok(json!("none")));
    assert_eq!(write_text(&world, &token, "auth/token/roles/r", r#"{"allowed_policies":"dev"}"#).await, Ok(Value::Null), "the control");
}

/// What somebody has written of one key hides no other from who lists them.
#[tokio::test]
async fn no_metadata_hides_a_filtered_list() {
    let world = whole_world(2).await;
    for (key, name) in ["a", "b"].iter().zip(SPECIAL) {
        let metadata = json!({ "custom_metadata": { name: "}" } });
        world.ask(Verb::Write, &format!("kv-v2/metadata/{key}"), metadata).await.unwrap();
    }
    world.ask(Verb::Write, "kv-v2/metadata/secret", json!({})).await.unwrap();
    let policy = r#"path "kv-v2/detailed-metadata/*" {
            capabilities = ["list"]
            list_scan_response_keys_filter_path = "kv-v2/metadata/{{ .key }}"
        }
        path "kv-v2/metadata/+" { capabilities = ["read"] }
        path "kv-v2/metadata/secret" { capabilities = ["deny"] }"#;
    let token = token_with(&world, "", "lister", policy).await;
    let list = world.ask_as(&token, Verb::List, "kv-v2/detailed-metadata", Value::Null).await;
    assert!(matches!(&list, Ok(Value::Object(_))), "{list:?}");
    let list = list.unwrap();
    assert_eq!(list["keys"], json!(["a", "b"]));
    assert_eq!(list["key_info"].as_object().unwrap().keys().collect::<Vec<_>>(), ["a", "b"]);
}

/// The length of a page must not tell how many names are hidden, nor what they are called.
#[tokio::test]
async fn a_filtered_list_is_cut_after_the_filter() {
    let world = whole_world(4).await;
    for key in ["a-hidden", "b", "c-hidden", "d", "e"] {
        world.ask(Verb::Write, &format!("kv-v2/data/{key}"), json!({ "data": { "a": 1 } })).await.unwrap();
    }
    let policy = r#"path "kv-v2/metadata/*" {
            capabilities = ["list"]
            pagination_limit = 2
            list_scan_response_keys_filter_path = "kv-v2/metadata/{{ .key }}"
        }
        path "kv-v2/metadata/b" { capabilities = ["read"] }
        path "kv-v2/metadata/d" { capabilities = ["read"] }
        path "kv-v2/metadata/e" { capabilities = ["read"] }"#;
    let token = token_with(&world, "", "pager", policy).await;
    for (after, limit, keys) in [
        ("", "1", json!(["b"])),
        ("", "2", json!(["b", "d"])),
        ("b", "1", json!(["d"])),
        ("c", "1", json!(["d"])),
        ("d", "2", json!(["e"])),
    ] {
        let query = vec![("after".to_owned(), after.to_owned()), ("limit".to_owned(), limit.to_owned())];
        let asking = Asking { token: Some(token.clone()), query, ..world.asking(Verb::List, "kv-v2/metadata", Value::Null) };
        let answer = world.send(asking).await.outcome.map(|answer| shown(&answer)).unwrap();
        assert_eq!(answer["keys"], keys, "after {after:?}, limit {limit}: {answer}");
    }
}

/// A rule on one name of a parameter holds for its other names.
#[tokio::test]
async fn an_old_name_does_not_pass_by_a_denied_parameter() {
    let world = whole_world(5).await;
    world.ask(Verb::Write, "sys/auth/users", json!({ "type": "userpass" })).await.unwrap();
    world.ask(Verb::Write, "sys/auth/roles", json!({ "type": "approle" })).await.unwrap();
    let policy = r#"path "auth/users/users/*" {
            capabilities = ["create", "update"]
            denied_parameters = { token_policies = ["admin"], token_ttl = ["1h"], bound_cidrs = ["10.0.0.0/8"] }
        }
        path "auth/roles/role/*" {
            capabilities = ["create", "update"]
            denied_parameters = { token_policies = ["admin"] }
        }
        path "auth/token/create" {
            capabilities = ["update"]
            denied_parameters = { ttl = ["1h"], meta = [{ role = "admin" }] }
        }
        path "sys/capabilities-self" {
            capabilities = ["update"]
            denied_parameters = { paths = ["kv1/w"] }
        }
        path "sys/leases/lookup" {
            capabilities = ["update"]
            denied_parameters = { lease_id = ["auth/token/*"] }
        }"#;
    let token = token_with(&world, "", "manager", policy).await;
    for (path, body) in [
        ("auth/users/users/a", r#"{"password":"pw123456","policies":"admin"}"#),
        ("auth/users/users/a", r#"{"password":"pw123456","token_policies":["dev","admin"]}"#),
        ("auth/users/users/a", r#"{"password":"pw123456","ttl":3600}"#),
        ("auth/users/users/a", r#"{"password":"pw123456","token_bound_cidrs":"10.0.0.1/8"}"#),
        ("auth/roles/role/a", r#"{"policies":["admin"]}"#),
        ("auth/token/create", r#"{"lease":"60m"}"#),
        ("auth/token/create", r#"{"meta":{"role":"admin","x":"y"}}"#),
        ("auth/token/create", r#"{"meta":"role=admin"}"#),
        ("auth/token/create", r#"{"meta":["x=y","role=admin"]}"#),
        ("sys/capabilities-self", r#"{"path":"/kv1//w"}"#),
        ("sys/leases/lookup", r#"{"lease_id":"/auth//token/create/h1"}"#),
    ] {
        assert_eq!(write_text(&world, &token, path, body).await, Err(Error::Denied), "{path} {body}");
    }
    let control = r#"{"password":"pw123456","policies":"dev","ttl":"2h","bound_cidrs":"10.0.0.0/16"}"#;
    assert_eq!(write_text(&world, &token, "auth/users/users/a", control).await, Ok(Value::Null), "the control");
}

/// The value that a policy denies is denied in every spelling that the endpoint takes, and a glob allows no further entry of a list.
#[tokio::test]
async fn a_value_is_judged_as_the_endpoint_reads_it() {
    let world = whole_world(3).await;
    let denying = r#"path "auth/token/roles/*" {
        capabilities = ["create", "update"]
        denied_parameters = { allowed_policies = ["admin", "7"], orphan = [true], token_period = ["1h"], token_num_uses = [5] }
    }"#;
    let allowing = r#"path "auth/token/roles/*" {
        capabilities = ["create", "update"]
        allowed_parameters = { allowed_policies = ["dev*", "ops"], token_num_uses = [5] }
    }"#;
    let denying = token_with(&world, "", "denying", denying).await;
    let allowing = token_with(&world, "", "allowing", allowing).await;
    for (token, body, may) in [
        (&denying, r#"{"allowed_policies":"dev"}"#, true),
        (&denying, r#"{"allowed_policies":"admin"}"#, false),
        (&denying, r#"{"allowed_policies":["admin"]}"#, false),
        (&denying, r#"{"allowed_policies":["dev"," Admin "]}"#, false),
        (&denying, r#"{"allowed_policies":"dev,admin"}"#, false),
        (&denying, r#"{"allowed_policies":7}"#, false),
        (&denying, r#"{"allowed_policies":[7]}"#, false),
        (&denying, r#"{"orphan":"1"}"#, false),
        (&denying, r#"{"orphan":"T"}"#, false),
        (&denying, r#"{"orphan":false}"#, true),
        (&denying, r#"{"token_period":3600}"#, false),
        (&denying, r#"{"token_period":"60m"}"#, false),
        (&denying, r#"{"token_period":"61m"}"#, true),
        (&denying, r#"{"token_num_uses":"5"}"#, false),
        (&allowing, r#"{"allowed_policies":"dev1"}"#, true),
        (&allowing, r#"{"allowed_policies":"dev1,dev2"}"#, true),
        (&allowing, r#"{"allowed_policies":"dev1,ops"}"#, true),
        (&allowing, r#"{"allowed_policies":"dev1,admin"}"#, false),
        (&allowing, r#"{"allowed_policies":"dev1, admin"}"#, false),
        (&allowing, r#"{"token_num_uses":5}"#, true),
        (&allowing, r#"{"token_num_uses":5.0}"#, false),
    ] {
        let outcome = write_text(&world, token, "auth/token/roles/r", body).await;
        assert_eq!(outcome, if may { Ok(Value::Null) } else { Err(Error::Denied) }, "{body}");
    }
}

/// Of two values of one parameter nobody has to guess which one was judged.
#[tokio::test]
async fn a_parameter_that_is_there_twice_is_refused() {
    let world = whole_world(4).await;
    for key in ["a", "b", "c", "d"] {
        world.ask(Verb::Write, &format!("kv-v1/{key}"), json!({ "x": 1 })).await.unwrap();
        world.ask(Verb::Write, "kv-v2/data/s", json!({ "data": { "x": key } })).await.unwrap();
    }
    let policy = r#"path "kv-v1/*" { capabilities = ["list", "scan"] pagination_limit = 2 }
        path "kv-v2/data/*" { capabilities = ["read"] allowed_parameters = { version = ["2"] } }
        path "sys/transaction" { capabilities = ["update"] }"#;
    let token = token_with(&world, "", "pages", policy).await;
    for verb in [Verb::List, Verb::Scan] {
        let list = |parameters: &'static [(&'static str, &'static str)]| query(&world, &token, verb, "kv-v1", parameters);
        assert_eq!(list(&[("limit", "2")]).await, Ok(json!({ "keys": ["a", "b"] })), "the control");
        assert_eq!(list(&[("limit", "2"), ("limit", "1000")]).await, Err(Error::Denied));
        assert_eq!(list(&[("limit", "1000"), ("limit", "2")]).await, Err(Error::Denied));
        // The body of a list means nothing: a limit in it must not stand in for the one that counts.
        let asking = Asking { token: Some(token.clone()), ..world.asking(verb, "kv-v1", json!({ "limit": 2 })) };
        assert!(matches!(world.send(asking).await.outcome, Err(Error::Denied)));
    }
    let parts = json!({ "operations": [{ "operation": "list", "path": "kv-v1", "body": { "limit": 2 } }] });
    assert_eq!(world.ask_as(&token, Verb::Write, "sys/transaction", parts).await, Err(Error::Denied), "nor in a part of a transaction");
    let read = |parameters: &'static [(&'static str, &'static str)]| query(&world, &token, Verb::Read, "kv-v2/data/s", parameters);
    assert_eq!(read(&[("version", "2")]).await.unwrap()["data"]["x"], "b", "the control");
    assert_eq!(read(&[("version", "2"), ("version", "1")]).await, Err(Error::Denied));
    assert_eq!(read(&[("version", "1"), ("version", "2")]).await, Err(Error::Denied));
    // Also where no rule looks at parameters.
    let outcome = query(&world, &world.root_token, Verb::Read, "kv-v2/data/s", &[("version", "2"), ("version", "1")]).await;
    assert!(matches!(&outcome, Err(Error::Invalid(error)) if error.to_string().contains("version is in the query twice")), "{outcome:?}");
    let both = Asking {
        query: vec![("orphan".into(), "true".into())],
        ..world.asking(Verb::Write, "auth/token/roles/r", json!({ "orphan": false }))
    };
    assert!(matches!(world.send(both).await.outcome, Err(Error::Invalid(_))), "in the query and in the body");
}

#[tokio::test]
async fn the_largest_secret_can_be_written_and_other_bodies_stay_small() {
    let world = whole_world(5).await;
    let write = async |path: &str, bytes: usize| {
        let data = format!(r#"{{"a":"{}"}}"#, "x".repeat(bytes - 8));
        let body = if path.contains("/data/") { format!(r#"{{"data":{data}}}"#) } else { data };
        write_text(&world, &world.root_token, path, &body).await.map(drop).map_err(|error| error.to_string())
    };
    for path in ["kv-v2/data/large", "kv-v1/large"] {
        assert_eq!(write(path, engine::kv::DATA_BYTES_MAX).await, Ok(()), "{path}");
        assert!(write(path, engine::kv::DATA_BYTES_MAX + 1).await.unwrap_err().contains("at most 8388608"), "{path}");
    }
    for path in ["kv-v2/metadata/large", "cubbyhole/large"] {
        assert!(write(path, backend::route::BODY_BYTES_MAX + 1).await.unwrap_err().contains("the limit here"), "{path}");
    }
}

/// An unset variable in a script gives nobody more than it would have given with a value.
#[tokio::test]
async fn an_empty_name_is_not_an_empty_list() {
    let world = whole_world(5).await;
    let root = &world.root_token;
    for (policies, want) in [
        (json!([""]), json!(["default"])),
        (json!(["", " "]), json!(["default"])),
        (json!(""), json!(["default"])),
        (json!(","), json!(["default"])),
        (json!([null]), json!(["default"])),
        (json!(["", "x"]), json!(["default", "x"])),
        (json!([]), json!(["root"])),
        (Value::Null, json!(["root"])),
    ] {
        for path in ["create", "create-orphan"] {
            let made = created(&world, "", root, path, json!({ "policies": policies })).await.unwrap();
            assert_eq!(made["policies"], want, "{path} {policies}");
        }
    }
}

/// Every list of every endpoint refuses an empty entry, but for the policies of tokens, which are fewer without it.
#[tokio::test]
async fn no_endpoint_takes_an_empty_entry_for_no_list() {
    let world = whole_world(6).await;
    let mut lists = 0;
    for (mount, route) in routes(&world) {
        for method in &route.methods {
            for field in method.fields.iter().filter(|field| field.kind == backend::route::FieldKind::List) {
                let grants = matches!(field.name, "policies" | "token_policies");
                // A text is one value there, commas and all.
                if grants || route.pattern.starts_with("config/ui/headers/") {
                    continue;
                }
                let path = super::routes::path_of(&mount, &route, "name");
                let before = world.records();
                let body = json!({ field.name: [""], "type": "kv", "role_id": "r", "secret_id": "s", "password": "p", "secret_shares": 1, "secret_threshold": 1 });
                let outcome = world.ask(method.verb, &path, body).await;
                let refused = format!("{} has an empty entry", field.name);
                assert!(
                    matches!(&outcome, Err(Error::Invalid(error)) if error.to_string().starts_with(&refused)),
                    "{path} {}: {outcome:?}",
                    field.name
                );
                assert!(world.records() == before, "{path} wrote");
                lists += 1;
            }
        }
    }
    assert!(lists > 20, "{lists} lists");
}

/// Policies of another namespace are others, whatever their names: `sudo` is needed to give them.
#[tokio::test]
async fn nobody_gives_policies_in_another_namespace_without_sudo() {
    let world = whole_world(7).await;
    world.ask(Verb::Write, "sys/namespaces/team", json!({})).await.unwrap();
    let role = |body: Value| world.ask_in("team", &world.root_token, Verb::Write, "auth/token/roles/r", body);
    role(json!({ "orphan": true })).await.unwrap();
    let grants = |more: &str| {
        ["create", "create-orphan", "create/+"]
            .map(|path| format!("path \"team/auth/token/{path}\" {{ capabilities = [\"update\"{more}] }}"))
            .join("\n")
    };
    let plain = token_with(&world, "", "boss", &grants("")).await;
    let sudo = token_with(&world, "", "sudo", &grants(", \"sudo\"")).await;
    let refused = "root or sudo privileges required to give policies to a token of another namespace";
    for path in ["create", "create-orphan", "create/r"] {
        for (policies, want) in [
            (json!(["boss"]), Err(refused.to_owned())),
            (json!("x,default"), Err(refused.to_owned())),
            (json!(["default"]), Ok(json!(["default"]))),
            (json!([]), Ok(json!(["default"]))),
        ] {
            let body = json!({ "policies": policies });
            let made = created(&world, "team", &plain, path, body.clone()).await.map(|auth| auth["policies"].clone());
            assert_eq!(made, want, "{path} {policies}");
            // The same by the path.
            let by_path = world.ask_as(&plain, Verb::Write, &format!("team/auth/token/{path}"), body).await;
            assert_eq!(by_path.is_ok(), want.is_ok(), "{path} {policies}");
        }
        let made = created(&world, "team", &sudo, path, json!({ "policies": ["boss"] })).await.unwrap();
        assert_eq!(made["policies"], json!(["boss", "default"]), "{path} with sudo");
    }
    // A role that only forbids some gives none that its maker has elsewhere under the same name.
    role(json!({ "orphan": true, "disallowed_policies": ["x"] })).await.unwrap();
    let made = created(&world, "team", &plain, "create/r", json!({})).await.unwrap();
    assert_eq!(made["policies"], json!(["default"]));
    // Nor does a role that allows every policy, or names some, give them to somebody from outside.
    let asks_for_one = json!({ "policies": ["boss"] });
    assert_eq!(created(&world, "team", &plain, "create/r", asks_for_one.clone()).await.unwrap_err(), refused);
    role(json!({ "orphan": true, "allowed_policies": ["boss"] })).await.unwrap();
    for body in [asks_for_one.clone(), json!({})] {
        assert_eq!(created(&world, "team", &plain, "create/r", body).await.unwrap_err(), refused);
    }
    assert_eq!(created(&world, "team", &sudo, "create/r", asks_for_one).await.unwrap()["policies"], json!(["boss", "default"]));
}

/// A token that is bound to a network makes none that is not.
#[tokio::test]
async fn a_child_is_used_from_nowhere_where_its_maker_is_not() {
    let world = whole_world(8).await;
    world
        .ask(Verb::Write, "auth/token/roles/bound", json!({ "token_bound_cidrs": ["127.0.0.0/8"], "allowed_policies": "maker" }))
        .await
        .unwrap();
    world.ask(Verb::Write, "auth/token/roles/wide", json!({ "token_bound_cidrs": ["0.0.0.0/0"], "orphan": true })).await.unwrap();
    world.ask(Verb::Write, "auth/token/roles/other", json!({ "token_bound_cidrs": ["10.0.0.0/8"] })).await.unwrap();
    world.ask(Verb::Write, "auth/token/roles/plain", json!({})).await.unwrap();
    let policy = r#"path "auth/token/*" { capabilities = ["update"] }"#;
    world.ask(Verb::Write, "sys/policies/acl/maker", json!({ "policy": policy })).await.unwrap();
    let maker = text(&created(&world, "", &world.root_token, "create/bound", json!({})).await.unwrap());
    for (path, body) in [
        ("create", json!({})),
        ("create", json!({ "type": "batch" })),
        ("create-orphan", json!({})),
        ("create/plain", json!({})),
        ("create/wide", json!({})),
    ] {
        let child = text(&created(&world, "", &maker, path, body.clone()).await.unwrap());
        for (remote, may) in [("127.0.0.1:1", true), ("10.0.0.1:1", false)] {
            let asking = Asking { token: Some(child.clone()), remote, ..world.asking(Verb::Read, "auth/token/lookup-self", Value::Null) };
            assert_eq!(world.send(asking).await.outcome.is_ok(), may, "{path} {body} from {remote}");
        }
    }
    let disjoint = created(&world, "", &maker, "create/other", json!({})).await;
    assert!(disjoint.unwrap_err().contains("no address in common"));
}

/// A rule on a parameter of a secret engine sees numbers and booleans in every spelling, as one on a parameter of `auth` or `sys` does.
#[tokio::test]
async fn a_value_that_is_denied_at_a_secret_engine_is_denied_in_every_spelling() {
    let world = whole_world(10).await;
    let rules = r#"path "kv-v2/destroy/*" { capabilities = ["create", "update"]  denied_parameters = { "versions" = [1] } }
        path "kv-v2/metadata/*" { capabilities = ["create", "update"]  denied_parameters = { "cas_required" = [false] } }"#;
    let token = token_with(&world, "", "spellings", rules).await;
    for (path, body) in [
        ("kv-v2/destroy/a", json!({ "versions": [1] })),
        ("kv-v2/destroy/a", json!({ "versions": ["2", "01"] })),
        ("kv-v2/destroy/a", json!({ "versions": "2,1" })),
        ("kv-v2/metadata/a", json!({ "cas_required": false })),
        ("kv-v2/metadata/a", json!({ "cas_required": "false" })),
    ] {
        assert_eq!(world.ask_as(&token, Verb::Write, path, body.clone()).await, Err(Error::Denied), "{path} {body}");
    }
    for (path, body) in [("kv-v2/metadata/a", json!({ "cas_required": "true" })), ("kv-v2/destroy/a", json!({ "versions": [2] }))] {
        assert_ne!(world.ask_as(&token, Verb::Write, path, body.clone()).await, Err(Error::Denied), "{path} {body}");
    }
}

/// Who revokes a token is told so only if it is dead.
#[tokio::test]
async fn a_token_of_another_namespace_is_dead_or_said_to_live() {
    let world = whole_world(9).await;
    for namespace in ["team", "other"] {
        world.ask(Verb::Write, &format!("sys/namespaces/{namespace}"), json!({})).await.unwrap();
    }
    for (of, asked_in, dies) in [("", "", true), ("team", "team", true), ("team", "", true), ("", "team", false), ("other", "team", false)]
    {
        let made = created(&world, of, &world.root_token, "create", json!({ "policies": ["default"] })).await.unwrap();
        let (token, accessor) = (text(&made), made["accessor"].clone());
        let is_good = async || world.ask_in(of, &token, Verb::Read, "auth/token/lookup-self", Value::Null).await.is_ok();
        for (path, body) in [
            ("revoke-accessor", json!({ "accessor": accessor })),
            ("revoke-orphan", json!({ "token": token })),
            ("revoke", json!({ "token": token })),
        ] {
            if dies && path != "revoke" {
                continue;
            }
            let asking = Asking { namespace: asked_in, ..world.asking(Verb::Write, &format!("auth/token/{path}"), body) };
            let response = world.send(asking).await;
            let is_told = response.outcome.is_err() || !response.warnings.is_empty();
            assert_eq!((is_good().await, is_told), (!dies, !dies), "{path} in {asked_in:?} of a token of {of:?}");
        }
    }
    let gone = world.ask(Verb::Write, "auth/token/revoke", json!({ "token": "hvs.nobody" })).await;
    assert_eq!(gone, Ok(Value::Null), "one that is not there is dead");

    // The same with the leases of tokens.
    created(&world, "", &world.root_token, "create", json!({ "policies": ["default"], "ttl": "1h" })).await.unwrap();
    let leases = world.ask(Verb::List, "sys/leases/lookup/auth/token/create", Value::Null).await.unwrap();
    for lease in leases["keys"].as_array().unwrap() {
        let lease = json!({ "lease_id": format!("auth/token/create/{}", lease.as_str().unwrap()) });
        let revoke = |namespace| world.ask_in(namespace, &world.root_token, Verb::Write, "sys/leases/revoke", lease.clone());
        assert!(matches!(revoke("team").await, Err(Error::Invalid(text)) if text.contains("was not revoked")));
        assert_eq!(revoke("").await, Ok(Value::Null));
        assert_eq!(revoke("team").await, Ok(Value::Null), "now it is dead");
    }
}
