//! Compound calls and the single requests that they stand for, by random policies: whatever a transaction, a move or a copy does, wrapped or not,
//! in a namespace that is named by header or by path, each single request would have been allowed to the same caller. Its policies are those of its token, or also of its
//! entity and its groups, with templates.
//!
//! The single requests are written down here, not taken from the code that submits them to the pipeline. They are sent to a node that writes
//! nothing, so that each is judged on the same state as the compound call. Calls over gRPC arrive as these requests do; the extraction from a
//! snapshot shares its code with `sys/copy`, and needs a cluster: `tests/it/snapshots.rs`.

use std::collections::BTreeMap;

use backend::Error;
use proptest::prelude::*;
use proptest::test_runner::{Config, TestRunner};
use serde_json::{Value, json};
use tokio::runtime::Runtime;
use types::Verb;

use super::{capabilities, token_with};
use crate::testing::{Asking, World};

/// Policies that are tried at least; `CONCLAVE_COMPOUND_CASES` sets another number.
const CASES: u32 = 48;
/// Most extra series of [`CASES`] policies. They run until every call was both done and denied, which one series can miss by chance.
const EXTRA_SERIES_MAX: usize = 10;

const PATTERNS: [&str; 24] = [
    "a/*",
    "a/data/*",
    "a/data/f/*",
    "a/data/f/x",
    "a/+/f/x",
    "a/metadata/*",
    "a/metadata/f/",
    "a/metadata/f/x",
    "a/metadata/f/g/*",
    "a/undelete/*",
    "b/*",
    "b/data/*",
    "b/data/t",
    "b/metadata/*",
    "b/metadata/t",
    "c/*",
    "c/x",
    "c/y",
    "team/*",
    "team/k/*",
    "team/k/data/x",
    "team/k/data/y",
    "+/data/*",
    "team/k/metadata/+",
];
/// The same for who logs in as `x`, by what [`Person`] knows of it. The last one cannot be filled in.
const TEMPLATES: [&str; 9] = [
    "a/data/{{identity.entity.name}}/x",
    "a/+/{{identity.entity.name}}/*",
    "b/data/{{identity.entity.metadata.file}}",
    "b/metadata/{{identity.entity.metadata.file}}",
    "team/k/data/{{identity.entity.aliases.ACCESSOR.name}}",
    "c/{{identity.entity.aliases.ACCESSOR.name}}",
    "{{identity.groups.names.keepers.metadata.mount}}/y",
    "{{identity.groups.names.keepers.metadata.mount}}/*",
    "a/data/f/{{identity.entity.metadata.nothing}}",
];
/// What a rule says besides its capabilities.
const CONDITIONS: [&str; 10] = [
    "",
    "",
    "",
    "required_parameters = [\"data\"]",
    "denied_parameters = { \"version\" = [] }",
    "denied_parameters = { \"custom_metadata\" = [] }",
    "allowed_parameters = { \"data\" = [] }",
    "allowed_parameters = { \"data\" = [{ \"v\" = \"1\" }] }",
    "min_wrapping_ttl = \"30s\"",
    "pagination_limit = 1",
];

/// A compound call, and what it stands for.
struct Compound {
    namespace: &'static str,
    path: &'static str,
    body: Value,
    singles: Vec<Single>,
}

/// A request from the root namespace on.
type Single = (Verb, &'static str, Value);

fn read(path: &'static str) -> Single {
    (Verb::Read, path, Value::Null)
}

fn write(path: &'static str, body: Value) -> Single {
    (Verb::Write, path, body)
}

/// A transaction of these requests; `below`: the namespace that it is sent to.
fn transaction(namespace: &'static str, singles: Vec<Single>) -> Compound {
    let operations = singles.iter().map(|(verb, path, body)| {
        let operation = if *verb == Verb::Write { "update" } else { verb.as_str() };
        let path = path.strip_prefix(namespace).map_or(*path, |rest| rest.trim_start_matches('/'));
        json!({ "operation": operation, "path": path, "body": body })
    });
    let operations: Vec<Value> = operations.collect();
    Compound { namespace, path: "sys/transaction", body: json!({ "operations": operations }), singles }
}

fn transfer(path: &'static str, from: &str, to: &str, singles: Vec<Single>) -> Compound {
    Compound { namespace: "", path, body: json!({ "from": from, "to": to, "overwrite": true }), singles }
}

fn compounds() -> Vec<Compound> {
    let data = |value: &str| json!({ "data": { "v": value } });
    let notes = json!({ "custom_metadata": { "owner": "ops" } });
    let with_history = |target: &'static str, metadata: &'static str| {
        vec![
            read("a/metadata/f/x"),
            write("a/undelete/f/x", json!({ "versions": [1] })),
            read("a/data/f/x?version=1"),
            read("a/data/f/x"),
            write(target, data("1")),
            write(target, data("2")),
            write(metadata, notes.clone()),
        ]
    };
    let folder = vec![
        (Verb::List, "a/metadata/f", Value::Null),
        (Verb::List, "a/metadata/f/g", Value::Null),
        read("a/metadata/f/g/y"),
        read("a/data/f/g/y"),
        write("b/data/m/g/y", data("1")),
        (Verb::Delete, "a/metadata/f/x", Value::Null),
        (Verb::Delete, "a/metadata/f/g/y", Value::Null),
    ];
    let in_team = vec![read("team/k/metadata/x"), read("team/k/data/x"), write("team/k/data/y", data("1"))];
    let mixed = vec![read("a/data/f/x"), (Verb::List, "a/metadata/f", Value::Null), write("b/data/t", data("1")), read("c/x")];
    vec![
        transfer("sys/copy", "a/f/x", "b/n", with_history("b/data/n", "b/metadata/n")),
        transfer("sys/move", "a/f/", "b/m/", [folder, with_history("b/data/m/x", "b/metadata/m/x")].concat()),
        transfer(
            "sys/copy",
            "a/f/g/y",
            "b/t",
            vec![read("a/metadata/f/g/y"), read("a/data/f/g/y"), write("b/data/t", data("1")), (Verb::Delete, "b/metadata/t", Value::Null)],
        ),
        transfer("sys/move", "c/x", "c/y", vec![read("c/x"), (Verb::Delete, "c/x", Value::Null), write("c/y", json!({ "v": "1" }))]),
        Compound { namespace: "team", ..transfer("sys/copy", "k/x", "k/y", in_team.clone()) },
        Compound { path: "team/sys/copy", ..transfer("", "k/x", "k/y", in_team.clone()) },
        transaction("", mixed),
        transaction("", vec![(Verb::Delete, "a/data/f/x", Value::Null), write("c/y", json!({ "v": "1" }))]),
        transaction("", in_team.clone()),
        transaction("team", in_team),
        Compound { namespace: "team", path: "k/data/y", body: data("1"), singles: vec![write("team/k/data/y", data("1"))] },
    ]
}

async fn world() -> World {
    let world = World::new(5);
    let ask = async |namespace, path: &str, body| world.ask_in(namespace, &world.root_token, Verb::Write, path, body).await.unwrap();
    ask("", "sys/namespaces/team", Value::Null).await;
    for (namespace, path, version) in [("", "a", "2"), ("", "b", "2"), ("", "c", "1"), ("team", "k", "2")] {
        ask(namespace, &format!("sys/mounts/{path}"), json!({ "type": "kv", "options": { "version": version } })).await;
    }
    for (namespace, path, value) in
        [("", "a/data/f/x", "1"), ("", "a/data/f/x", "2"), ("", "a/data/f/g/y", "1"), ("", "b/data/t", "0"), ("team", "k/data/x", "1")]
    {
        ask(namespace, path, json!({ "data": { "v": value } })).await;
    }
    ask("", "a/delete/f/x", json!({ "versions": [1] })).await;
    ask("", "a/metadata/f/x", json!({ "custom_metadata": { "owner": "ops" } })).await;
    ask("", "c/x", json!({ "v": "1" })).await;
    world
}

fn is_denied(outcome: &Result<backend::Answer, Error>) -> bool {
    matches!(outcome, Err(Error::Denied | Error::Forbidden(_)))
}

/// Up to `count` rules, for these paths.
fn rules(patterns: Vec<&'static str>, count: usize) -> impl Strategy<Value = String> {
    let all = capabilities(&[]);
    let rule = (0..patterns.len(), 0..CONDITIONS.len(), any::<u16>(), 0_u8..8);
    prop::collection::vec(rule, 0..=count).prop_map(move |rules| {
        let mut text = String::new();
        for (pattern, condition, mask, kind) in rules {
            let some: Vec<&str> = all.split(',').enumerate().filter(|(at, _)| mask >> at & 1 == 1).map(|(_, name)| name).collect();
            let granted = match kind {
                0 => "\"deny\"".to_owned(),
                1..=3 => some.join(","),
                _ => all.clone(),
            };
            text += &format!("path \"{}\" {{ capabilities = [{granted}] {} }}\n", patterns[pattern], CONDITIONS[condition]);
        }
        text
    })
}

/// A policy that allows everything, but for what a few rules say otherwise.
fn allowing(rules: &str) -> String {
    format!("path \"*\" {{ capabilities = [{}] }}\n{rules}", capabilities(&[]))
}

/// Somebody who has policies by its token, its entity, a group, a group around that, and a group of another namespace.
struct Person {
    token: String,
    accessor: String,
}

impl Person {
    /// Where its policies are: namespace and name.
    const POLICIES: [(&str, &str); 5] = [("", "token"), ("", "entity"), ("", "keepers"), ("", "everybody"), ("team", "guests")];

    async fn new(world: &World) -> Person {
        let ask = async |namespace, path: &str, body| world.ask_in(namespace, &world.root_token, Verb::Write, path, body).await.unwrap();
        ask("", "sys/auth/userpass", json!({ "type": "userpass" })).await;
        let user = json!({ "password": "x", "token_policies": "token", "token_no_default_policy": true });
        ask("", "auth/userpass/users/x", user).await;
        let auth = ask("", "auth/userpass/login/x", json!({ "password": "x" })).await["auth"].take();
        let (entity, token) = (&auth["entity_id"], auth["client_token"].as_str().unwrap().to_owned());
        let named = json!({ "name": "f", "metadata": { "file": "t" }, "policies": "entity" });
        ask("", &format!("identity/entity/id/{}", entity.as_str().unwrap()), named).await;
        let group = json!({ "name": "keepers", "metadata": { "mount": "c" }, "policies": "keepers", "member_entity_ids": [entity] });
        let group = ask("", "identity/group", group).await;
        ask("", "identity/group", json!({ "name": "everybody", "policies": "everybody", "member_group_ids": [group["id"]] })).await;
        ask("team", "identity/group", json!({ "name": "guests", "policies": "guests", "member_entity_ids": [entity] })).await;
        let accessor = world.ask(Verb::Read, "sys/auth", Value::Null).await.unwrap()["userpass/"]["accessor"].as_str().unwrap().to_owned();
        Person { token, accessor }
    }

    /// Gives it these policies, in the order of [`Person::POLICIES`].
    async fn give(&self, world: &World, policies: &[String]) {
        for ((namespace, name), text) in Person::POLICIES.iter().zip(policies) {
            // A policy is never empty.
            let text = format!("# {name}\n{text}").replace("ACCESSOR", &self.accessor).replace(&format!("path \"{namespace}/"), "path \"");
            let path = format!("sys/policies/acl/{name}");
            world.ask_in(namespace, &world.root_token, Verb::Write, &path, json!({ "policy": text })).await.unwrap();
        }
    }
}

/// Sends every compound call under random policies, and the single requests of each that was done. `caller` gives somebody these policies, and returns its token.
fn compare<P: Strategy>(world: &World, runtime: &Runtime, policies: P, caller: impl AsyncFn(P::Value) -> String) {
    let node = world.read_only_node(6);
    let compounds = compounds();
    let cases = std::env::var("CONCLAVE_COMPOUND_CASES").map_or(CASES, |cases| cases.parse().expect("CONCLAVE_COMPOUND_CASES is a number"));
    // How often each was done, and how often it was denied.
    let counts = std::cell::RefCell::new(vec![(0, 0); compounds.len()]);
    let try_case = |(policies, is_wrapped): (P::Value, bool)| {
        runtime.block_on(async {
            let token = caller(policies).await;
            let mut denied = BTreeMap::new();
            for (at, compound) in compounds.iter().enumerate() {
                let asking = Asking {
                    namespace: compound.namespace,
                    token: Some(token.clone()),
                    wrap_ttl_s: if is_wrapped && compound.path.contains("sys/") { 60 } else { 0 },
                    ..node.asking(Verb::Write, compound.path, compound.body.clone())
                };
                let outcome = node.send(asking).await.outcome;
                let is_done = matches!(outcome, Ok(_) | Err(Error::DiskFull));
                prop_assert!(is_done || is_denied(&outcome), "{} {}: {:?}", compound.path, compound.body, outcome.err());
                {
                    let (done, denied) = &mut counts.borrow_mut()[at];
                    *(if is_done { done } else { denied }) += 1;
                }
                if !is_done {
                    continue;
                }
                for (verb, path, body) in &compound.singles {
                    let key = format!("{verb} {path} {body}");
                    if !denied.contains_key(&key) {
                        let (path, query) = path.split_once("?version=").map_or((*path, None), |(path, version)| (path, Some(version)));
                        let query = query.map(|version| ("version".to_owned(), version.to_owned())).into_iter().collect();
                        let asking = Asking { token: Some(token.clone()), query, ..node.asking(*verb, path, body.clone()) };
                        let outcome = node.send(asking).await.outcome;
                        denied.insert(key.clone(), is_denied(&outcome));
                    }
                    prop_assert!(!denied[&key], "{} {} did what {key} may not", compound.path, compound.body);
                }
            }
            Ok(())
        })
    };
    let strategy = (policies, any::<bool>());
    for cases in std::iter::once(cases).chain([CASES; EXTRA_SERIES_MAX]) {
        let mut runner = TestRunner::new(Config { cases, failure_persistence: None, ..Config::default() });
        if let Err(error) = runner.run(&strategy, try_case) {
            panic!("{error}");
        }
        if counts.borrow().iter().all(|(done, denied)| *done > 0 && *denied > 0) {
            break;
        }
    }
    for (compound, (done, denied)) in compounds.iter().zip(counts.into_inner()) {
        assert!(done > 0 && denied > 0, "{} {}: {done} done, {denied} denied", compound.path, compound.body);
    }
}

fn runtime() -> Runtime {
    tokio::runtime::Builder::new_current_thread().enable_all().build().unwrap()
}

#[test]
fn no_compound_call_does_what_its_single_requests_may_not() {
    let runtime = runtime();
    let world = runtime.block_on(world());
    let caller = async |rules: String| token_with(&world, "", "random", &allowing(&rules)).await;
    compare(&world, &runtime, rules(PATTERNS.to_vec(), 4), caller);
}

#[test]
fn no_compound_call_does_what_its_single_requests_may_not_by_the_callers_entity_and_groups() {
    let runtime = runtime();
    let world = runtime.block_on(world());
    let person = runtime.block_on(Person::new(&world));
    let patterns = [&PATTERNS[..], &TEMPLATES].concat();
    let policies = prop::collection::vec(rules(patterns, 1), Person::POLICIES.len());
    let caller = async |mut policies: Vec<String>| {
        // One of them allows what the others do not speak of.
        let at = policies[0].len() % 4;
        policies[at] = allowing(&policies[at]);
        person.give(&world, &policies).await;
        person.token.clone()
    };
    compare(&world, &runtime, policies, caller);
}
