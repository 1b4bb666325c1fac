//! Two releases share one cluster while it is upgraded: what the newer one writes into a record, the older one keeps when it changes that record.
//!
//! The newer release is played by fields that this one does not know, in every record and in every message inside of it.

use std::collections::{BTreeMap, BTreeSet};

use barrier::{Name, Plan};
use crypto::SecretBytes;
use prost::Message;
use prost::bytes::{Buf, BufMut};
use prost::encoding::{WireType, decode_key, decode_varint, encode_key, encode_varint};
use proto::stored;
use protox::prost_reflect::{DescriptorPool, Kind, MessageDescriptor};
use serde_json::{Value, json};
use types::Verb;

use crate::lease;
use crate::node::Software;
use crate::records::Records;
use crate::testing::World;

/// Which message a record is, by its name. `*` is one segment, `**` at the end at least one. A new kind of record must be added here.
const RECORDS: &[(&str, &str)] = &[
    ("core/alert-baseline/*", "AlertBaselines"),
    ("core/alert-mute/*", "AlertMute"),
    ("core/alert/*", "Alert"),
    ("core/audit", "AuditTable"),
    ("core/audit-tree/*", "AuditTrees"),
    ("core/config/control-group", "ControlGroupSettings"),
    ("core/config/cors", "Cors"),
    ("core/config/ui-headers", "UiHeaders"),
    ("core/decoy/*", "Decoy"),
    ("core/due/**", "Chore"),
    ("core/failing/*", "Chore"),
    ("core/leaks/index/*", "LeakIndex"),
    ("core/leaks/key", "LeakKey"),
    ("core/leaks/progress", "LeakProgress"),
    ("core/namespace-id/*", "NamespacePath"),
    ("core/namespace/**", "Namespace"),
    ("core/quotas", "Quotas"),
    ("core/raft/autopilot", "Autopilot"),
    ("core/snapshot-auto/config/*", "SnapshotSchedule"),
    ("core/usage-tracking", "UsageTracking"),
    ("core/usage/*", "UsagePart"),
    ("core/versions", "Versions"),
    ("core/webhook-progress/*/*", "WebhookProgress"),
    ("core/webhook/*/*", "Webhook"),
    ("mount/*/accessor/*/*", "AppRoleAccessor"),
    ("mount/*/cert-config", "CertConfig"),
    ("mount/*/cert-crl/*", "RevocationList"),
    ("mount/*/cert-role/*", "CertRole"),
    ("mount/*/config", "KvConfig"),
    ("mount/*/data/**", ""),
    ("mount/*/external/*", "TransitKeyOwner"),
    ("mount/*/github-config", "GithubConfig"),
    ("mount/*/github-team/*", "GithubMapping"),
    ("mount/*/github-user/*", "GithubMapping"),
    ("mount/*/jwt-config", "JwtConfig"),
    ("mount/*/jwt-login/*", "OidcLogin"),
    ("mount/*/jwt-role/*", "JwtRole"),
    ("mount/*/key/*", "TotpKey"),
    ("mount/*/keys/*", "TransitKey"),
    ("mount/*/kubernetes-config", "KubernetesConfig"),
    ("mount/*/kubernetes-role/*", "KubernetesRole"),
    ("mount/*/ldap-config", "LdapConfig"),
    ("mount/*/ldap-group/*", "LdapGroup"),
    ("mount/*/ldap-user/*", "LdapUser"),
    ("mount/*/leaks/*/at/*/*", "LeakPlace"),
    ("mount/*/leaks/*/of/*", "LeakRecord"),
    ("mount/*/meta/**", "KvMetadata"),
    ("mount/*/power-bi/*", "PowerBiReports"),
    ("mount/*/provider/*", "RotationProvider"),
    ("mount/*/radius-config", "RadiusConfig"),
    ("mount/*/radius-user/*", "RadiusUser"),
    ("mount/*/reader/*/*", "SecretReader"),
    ("mount/*/role-id/*", "AppRoleName"),
    ("mount/*/role/*", "AppRole"),
    ("mount/*/secret-id/*/*", "AppRoleSecretId"),
    ("mount/*/secret/*", "RotatedSecret"),
    ("mount/*/settings", "TransitSettings"),
    ("mount/*/unlock/*", "Unlock"),
    ("mount/*/user/*", "UserpassUser"),
    ("mount/*/versions/*/*", "TransitKeyVersion"),
    ("mount/*/webauthn-config", "RelyingParty"),
    ("mount/*/webauthn-user-id/*", "WebauthnUserName"),
    ("mount/*/webauthn-user/*", "WebauthnUser"),
    ("mount/*/wrapping-key", "TransitKeyVersion"),
    ("ns/*/access-asked/*/*", ""),
    ("ns/*/access-request/*", "AccessRequest"),
    ("ns/*/access-settings", "AccessSettings"),
    ("ns/*/accessor/*", "TokenAccessor"),
    ("ns/*/child/**", ""),
    ("ns/*/cubbyhole/*/response", "WrappedAnswer"),
    ("ns/*/external-key-config/*", "ExternalKeyConfig"),
    ("ns/*/external-key/*/*", "ExternalKey"),
    ("ns/*/identity/entity-alias/*", "IdentityReference"),
    ("ns/*/identity/entity-groups/*/*", ""),
    ("ns/*/identity/entity-login/*/*", "IdentityReference"),
    ("ns/*/identity/entity-members/*/*", ""),
    ("ns/*/identity/entity-name/*", "IdentityReference"),
    ("ns/*/identity/entity/*", "Entity"),
    ("ns/*/identity/group-alias/*", "IdentityReference"),
    ("ns/*/identity/group-groups/*/*", ""),
    ("ns/*/identity/group-login/*/*", "IdentityReference"),
    ("ns/*/identity/group-members/*/*", ""),
    ("ns/*/identity/group-name/*", "IdentityReference"),
    ("ns/*/identity/group/*", "Group"),
    ("ns/*/identity/groups-changed", ""),
    ("ns/*/identity/merged/*", "IdentityReference"),
    ("ns/*/identity/oidc-assignment/*", "OidcAssignment"),
    ("ns/*/identity/oidc-client-id/*", "OidcClientId"),
    ("ns/*/identity/oidc-client/*", "OidcClient"),
    ("ns/*/identity/oidc-code/*/*", "OidcCode"),
    ("ns/*/identity/mfa", "MfaRules"),
    ("ns/*/identity/mfa-factors/*", "MfaFactors"),
    ("ns/*/identity/mfa-recovery/*", "RecoveryCodes"),
    ("ns/*/identity/oidc-config", "OidcConfig"),
    ("ns/*/identity/oidc-key/*", "OidcKey"),
    ("ns/*/identity/oidc-provider/*", "OidcProvider"),
    ("ns/*/identity/oidc-role/*", "OidcRole"),
    ("ns/*/identity/oidc-scope/*", "OidcScope"),
    ("ns/*/lease/**", "Lease"),
    ("ns/*/managed-key/*", "ManagedKey"),
    ("ns/*/mounts", "MountTable"),
    ("ns/*/moves", "Moves"),
    ("ns/*/password-policy/*", "PasswordPolicy"),
    ("ns/*/policy/*", "Policy"),
    ("ns/*/role/*", "TokenRole"),
    ("ns/*/token-lease/**", ""),
    ("ns/*/token/*", "Token"),
];

/// Messages that are written once and then only read or deleted, or that are replaced as a whole by what they are about.
const WRITTEN_ONCE: &[&str] = &[
    "AppRoleAccessor",
    "AppRoleName",
    "Authority",
    "Blank",
    "CancelledAttempt",
    "CompletedLogin",
    "DeviceSeal",
    "EncryptedShare",
    "Entry",
    "FactorState",
    "GenerateRootDetails",
    "IdentityReference",
    "KvUpgrade",
    "LeakPlace",
    "LoginTicket",
    "Membership",
    "NamespacePath",
    "OidcClientId",
    "OidcLogin",
    "OidcLoginState",
    "OtherSeal",
    "PeerIdentity",
    "Proposal",
    "RecordVersion",
    "RekeyDetails",
    "Restored",
    "RestoredCluster",
    "SealChange",
    "SealEpoch",
    "ShareRecipient",
    "SharesBackup",
    "Staging",
    "Texts",
    "TokenAccessor",
    "Voters",
    "WebauthnUserName",
    "WebhookProgress",
    "WrappedAuth",
    "WrappedLeased",
    // A reference to a key in an HSM is claimed once.
    "TransitKeyOwner",
];

/// Messages that the floors below change, by a copy of what was read or by `View::replace`: see the tests of the same name in `barrier` and `raft`.
const BELOW: &[&str] = &[
    "Attempt",
    "Encryptions",
    "JoinToken",
    "JoinTokenUse",
    "KeyVersion",
    "Keyring",
    "Member",
    "NextSeals",
    "Reencryption",
    "Rejoin",
    "RetiredSplit",
    "Rotation",
    "Seals",
    "ShamirSeal",
    "ShareHolder",
    "ShareVerified",
    "SharesVerified",
    "StaticSeal",
];

/// Field and text that no release has.
const MARK: (u32, &[u8]) = (200, b"written by a newer release");

fn pool() -> DescriptorPool {
    let mut compiler = protox::Compiler::new([concat!(env!("CARGO_MANIFEST_DIR"), "/../../proto")]).unwrap();
    compiler.open_file("conclave/stored/v1/stored.proto").unwrap();
    compiler.descriptor_pool()
}

/// Copies an encoded message, and hands each message in it to `visit`, the inner ones first, with what was copied of it.
fn copy(message: &MessageDescriptor, mut bytes: &[u8], visit: &mut dyn FnMut(&MessageDescriptor, &mut Vec<u8>)) -> Vec<u8> {
    let mut out = Vec::new();
    while bytes.has_remaining() {
        let (number, wire_type) = decode_key(&mut bytes).unwrap();
        encode_key(number, wire_type, &mut out);
        let length = match wire_type {
            WireType::Varint => {
                encode_varint(decode_varint(&mut bytes).unwrap(), &mut out);
                continue;
            }
            WireType::LengthDelimited => usize::try_from(decode_varint(&mut bytes).unwrap()).unwrap(),
            other => panic!("no stored message has a field of {other:?}"),
        };
        let (value, rest) = bytes.split_at(length);
        bytes = rest;
        let inner = message.get_field(number).filter(|field| !field.is_map()).map(|field| field.kind());
        let value = if let Some(Kind::Message(inner)) = inner { copy(&inner, value, visit) } else { value.to_vec() };
        encode_varint(value.len() as u64, &mut out);
        out.put_slice(&value);
    }
    visit(message, &mut out);
    out
}

fn mark(out: &mut Vec<u8>) {
    encode_key(MARK.0, WireType::LengthDelimited, out);
    encode_varint(MARK.1.len() as u64, out);
    out.put_slice(MARK.1);
}

/// How many messages of each name have the mark.
fn marks(message: &MessageDescriptor, bytes: &[u8]) -> BTreeMap<String, usize> {
    let mut found = BTreeMap::new();
    copy(message, bytes, &mut |message, copied| {
        *found.entry(message.name().to_owned()).or_default() += usize::from(has_field(copied, MARK.0));
    });
    found
}

fn has_field(mut bytes: &[u8], wanted: u32) -> bool {
    while bytes.has_remaining() {
        let (number, wire_type) = decode_key(&mut bytes).unwrap();
        if number == wanted {
            return true;
        }
        let length = decode_varint(&mut bytes).unwrap();
        if wire_type == WireType::LengthDelimited {
            bytes.advance(usize::try_from(length).unwrap());
        }
    }
    false
}

fn is_named(name: &str, pattern: &str) -> bool {
    let (mut segments, mut wanted) = (name.split('/'), pattern.split('/'));
    loop {
        match (segments.next(), wanted.next()) {
            (None, None) => return true,
            (Some(_), Some("**")) => return true,
            (Some(_), Some("*")) => {}
            (Some(segment), Some(wanted)) if segment == wanted => {}
            _ => return false,
        }
    }
}

/// A cluster in which a newer release has written into every record.
struct Shared {
    world: World,
    pool: DescriptorPool,
    /// Messages that this release has changed, and whose other fields it kept.
    kept: BTreeSet<String>,
}

impl Shared {
    fn message(&self, record: &str) -> Option<MessageDescriptor> {
        let known = RECORDS.iter().find(|(pattern, _)| is_named(record, pattern));
        let (_, message) = known.unwrap_or_else(|| panic!("{record} is a record of an unknown kind: add it to RECORDS"));
        (!message.is_empty()).then(|| self.pool.get_message_by_name(&format!("conclave.stored.v1.{message}")).unwrap())
    }

    fn read(&self, record: &str) -> Option<Vec<u8>> {
        self.world.barrier.view().read(&Name::new(record)).unwrap().value.map(|value| value.expose().to_vec())
    }

    /// The newer release writes into each record; then this one does `act`.
    async fn step<T>(&mut self, act: impl AsyncFnOnce(&World) -> T) -> T {
        let mut plan = Plan::new();
        for record in self.world.records().into_keys() {
            let Some(message) = self.message(&record) else { continue };
            let written = copy(&message, &self.read(&record).unwrap(), &mut |_, copied| {
                if !has_field(copied, MARK.0) {
                    mark(copied);
                }
            });
            plan.put(Name::new(&record), SecretBytes::from(written));
        }
        assert!(self.world.barrier.commit(&self.world.barrier.view(), &plan));
        let before: BTreeMap<_, _> =
            self.world.records().into_iter().map(|(record, revision)| (record.clone(), (revision, self.read(&record)))).collect();
        let done = act(&self.world).await;
        for (record, revision) in self.world.records() {
            let (Some(message), Some((old_revision, Some(old)))) = (self.message(&record), before.get(&record)) else { continue };
            if revision == *old_revision {
                continue;
            }
            let (old, new) = (marks(&message, old), marks(&message, &self.read(&record).unwrap()));
            for (message, count) in old {
                assert!(new.get(&message).is_some_and(|kept| *kept >= count), "{record}: {message} has lost what a newer release wrote");
                self.kept.insert(message);
            }
        }
        done
    }

    async fn ask(&mut self, verb: Verb, path: &str, body: Value) -> Value {
        // Boxed: a debug build keeps room on the stack for each call of a test.
        let ask = self.step(async |world| world.ask(verb, path, body).await.unwrap_or_else(|refusal| panic!("{path}: {refusal:?}")));
        Box::pin(ask).await
    }

    /// Writes twice: the second time there is something to keep.
    async fn write(&mut self, path: &str, first: Value, second: Value) {
        self.ask(Verb::Write, path, first).await;
        self.ask(Verb::Write, path, second).await;
    }
}

#[tokio::test]
async fn no_field_of_a_newer_release_is_lost_when_this_one_changes_a_record() {
    let folder = tempfile::tempdir().unwrap();
    let world = World::connected(50, std::sync::Arc::new(crate::external_keys::tests::Hsm::default()));
    let mut shared = Shared { world, pool: pool(), kept: BTreeSet::new() };
    let log = folder.path().join("audit.log");
    shared.ask(Verb::Write, "sys/audit/file", json!({ "type": "file", "options": { "file_path": log } })).await;
    shared.write("sys/config/auditing/request-headers/x-a", json!({ "hmac": true }), json!({ "hmac": false })).await;
    shared.write("sys/policies/acl/p", json!({ "policy": "path \"a\" {}" }), json!({ "policy": "path \"b\" {}" })).await;
    let charset = |length| json!({ "policy": format!("length = {length}\nrule \"charset\" {{ charset = \"abc\" }}") });
    shared.write("sys/policies/password/p", charset(20), charset(30)).await;
    shared.write("sys/namespaces/a", Value::Null, json!({ "custom_metadata": { "a": "b" } })).await;
    shared.write("sys/config/cors", json!({ "allowed_origins": "https://a" }), json!({ "allowed_origins": "https://b" })).await;
    shared.write("sys/quotas/rate-limit/a", json!({ "rate": 1_000 }), json!({ "rate": 2_000 })).await;
    shared.write("sys/quotas/lease-count/a", json!({ "max_leases": 1_000 }), json!({ "max_leases": 2_000 })).await;
    shared.write("sys/quotas/config", json!({ "rate_limit_exempt_paths": "a" }), json!({ "rate_limit_exempt_paths": "b" })).await;
    shared.write("sys/config/ui/headers/x-a", json!({ "values": "a" }), json!({ "values": "b" })).await;
    shared.ask(Verb::Write, "sys/config/ui/headers/x-b", json!({ "values": "b" })).await;
    let schedule = |retain| json!({ "interval": "1h", "retain": retain, "storage_type": "local", "path_prefix": "/backups", "local_max_space": 1_000_000 });
    shared.write("sys/storage/raft/snapshot-auto/config/daily", schedule(1), schedule(2)).await;
    shared
        .write("sys/storage/raft/autopilot/configuration", json!({ "max_trailing_logs": 500 }), json!({ "max_trailing_logs": 600 }))
        .await;

    shared.ask(Verb::Write, "sys/mounts/kv", json!({ "type": "kv", "options": { "version": "2" } })).await;
    shared.write("sys/mounts/kv/tune", json!({ "description": "a" }), json!({ "description": "b" })).await;
    shared.write("kv/config", json!({ "max_versions": 5 }), json!({ "max_versions": 6 })).await;
    shared.write("kv/data/x", json!({ "data": { "n": 1 } }), json!({ "data": { "n": 2 } })).await;
    shared.write("kv/metadata/x", json!({ "max_versions": 5 }), json!({ "max_versions": 6 })).await;
    shared.ask(Verb::Write, "sys/leaks/mounts/kv", json!({})).await;
    shared.ask(Verb::Write, "sys/leaks/rotate", json!({})).await;
    shared.ask(Verb::Write, "kv/delete/x", json!({ "versions": [1] })).await;
    shared.ask(Verb::Write, "sys/remount", json!({ "from": "kv", "to": "moved" })).await;
    shared.ask(Verb::Write, "sys/remount", json!({ "from": "moved", "to": "kv" })).await;

    shared.ask(Verb::Write, "sys/auth/cert", json!({ "type": "cert" })).await;
    shared.write("auth/cert/config", json!({ "disable_binding": true }), json!({ "disable_binding": false })).await;
    let (certificate, list) = crate::auth::certificates::samples();
    let role = |name: &str| json!({ "certificate": certificate, "display_name": name });
    shared.write("auth/cert/certs/r", role("a"), role("b")).await;
    shared.write("auth/cert/crls/c", json!({ "crl": list }), json!({ "crl": list })).await;
    shared.ask(Verb::Write, "sys/auth/jwt", json!({ "type": "jwt" })).await;
    let key = include_str!("../../../tests/golden/workload/issuer.pem");
    let issuer = |name: &str| json!({ "jwt_validation_pubkeys": [key], "bound_issuer": name });
    shared.write("auth/jwt/config", issuer("a"), issuer("b")).await;
    let role = |subject: &str| json!({ "role_type": "jwt", "user_claim": "sub", "bound_subject": subject, "bound_claims": { "a": "b" } });
    shared.write("auth/jwt/role/r", role("a"), role("b")).await;
    shared.ask(Verb::Write, "sys/auth/kubernetes", json!({ "type": "kubernetes" })).await;
    let host = |url: &str| json!({ "kubernetes_host": url });
    shared.write("auth/kubernetes/config", host("https://a"), host("https://b")).await;
    let role = |name: &str| json!({ "bound_service_account_names": name, "bound_service_account_namespaces": "n" });
    shared.write("auth/kubernetes/role/r", role("a"), role("b")).await;
    shared.ask(Verb::Write, "sys/auth/ldap", json!({ "type": "ldap" })).await;
    shared.write("auth/ldap/config", json!({ "userdn": "a" }), json!({ "userdn": "b" })).await;
    shared.write("auth/ldap/groups/g", json!({ "policies": "a" }), json!({ "policies": "b" })).await;
    shared.write("auth/ldap/users/u", json!({ "policies": "a" }), json!({ "policies": "b" })).await;
    shared.ask(Verb::Write, "sys/auth/github", json!({ "type": "github" })).await;
    let organization = |id: u64| json!({ "organization": "a", "organization_id": id });
    shared.write("auth/github/config", organization(1), organization(2)).await;
    shared.write("auth/github/map/teams/t", json!({ "value": "a" }), json!({ "value": "b" })).await;
    shared.ask(Verb::Write, "sys/auth/radius", json!({ "type": "radius" })).await;
    let server = |host: &str| json!({ "host": host, "secret": "0123456789abcdef" });
    shared.write("auth/radius/config", server("a"), server("b")).await;
    shared.write("auth/radius/users/u", json!({ "policies": "a" }), json!({ "policies": "b" })).await;

    shared.ask(Verb::Write, "sys/auth/webauthn", json!({ "type": "webauthn" })).await;
    let party = |name: &str| json!({ "rp_id": "a.example", "rp_name": name, "origins": "https://a.example" });
    shared.write("auth/webauthn/config", party("a"), party("b")).await;
    shared.write("auth/webauthn/users/ann", json!({ "token_policies": "a" }), json!({ "token_policies": "b" })).await;
    // A code is deleted when it is used, and the next one replaces nothing.
    let ask = async |path: &str, body: Value| shared.world.ask(Verb::Write, &format!("auth/webauthn/{path}"), body).await.unwrap();
    let code = ask("users/ann/registration-code", json!({})).await["code"].clone();
    let options = ask("register/start", json!({ "code": code })).await;
    let (mut passkey, credential) = passkey::testing::SoftPasskey::create("https://a.example", &options["public_key"]);
    ask("register/finish", json!({ "code": code, "credential": credential })).await;
    ask("users/ann/registration-code", json!({})).await;
    for _ in 0..2 {
        let options = shared.ask(Verb::Write, "auth/webauthn/login/start", json!({})).await;
        shared.ask(Verb::Write, "auth/webauthn/login/finish", json!({ "credential": passkey.log_in(&options["public_key"]) })).await;
    }

    let accessor = shared.ask(Verb::Read, "sys/auth", Value::Null).await["jwt/"]["accessor"].clone();
    shared.write("identity/entity", json!({ "name": "e", "policies": "a" }), json!({ "name": "e", "policies": "b" })).await;
    let alias = |metadata: &str| json!({ "name": "a", "mount_accessor": accessor, "custom_metadata": { "a": metadata } });
    shared.write("identity/entity-alias", alias("a"), alias("b")).await;
    let group = |policy: &str| json!({ "name": "g", "type": "external", "policies": policy });
    shared.write("identity/group", group("a"), group("b")).await;
    let entity = shared.ask(Verb::Read, "identity/entity/name/e", Value::Null).await["id"].clone();
    for name in ["m", "n"] {
        let method = |issuer: &str| json!({ "issuer": issuer, "method_name": name });
        shared.write("identity/mfa/method/totp", method("a"), method("b")).await;
        let domain = |name: &str| json!({ "method_name": "key", "rp_id": "a.example", "rp_name": name, "origins": "https://a.example" });
        shared.write("identity/mfa/method/webauthn", domain("a"), domain("b")).await;
        let id = shared.ask(Verb::Write, "identity/mfa/method/totp", method("c")).await["method_id"].clone();
        shared.ask(Verb::Write, "identity/mfa/method/totp/admin-generate", json!({ "method_id": id, "entity_id": entity })).await;
        let enforcement = |kind: &str| json!({ "mfa_method_ids": [id], "auth_method_types": [kind] });
        shared.write("identity/mfa/login-enforcement/e", enforcement("ldap"), enforcement("github")).await;
    }
    let codes = json!({ "entity_id": entity });
    shared.write("identity/mfa/recovery-codes/admin-generate", codes.clone(), codes).await;
    let issuer = |url: &str| json!({ "issuer": url });
    shared.write("identity/oidc/config", issuer("https://a"), issuer("https://b")).await;
    let key = |period: &str| json!({ "algorithm": "ES256", "rotation_period": period });
    shared.write("identity/oidc/key/k", key("24h"), key("25h")).await;
    shared.write("identity/oidc/role/r", json!({ "key": "k", "ttl": "1h" }), json!({ "key": "k", "ttl": "2h" })).await;
    let entity = |id: &str| json!({ "entity_ids": id });
    shared.write("identity/oidc/assignment/a", entity("a"), entity("b")).await;
    shared.write("identity/oidc/scope/s", json!({ "description": "a" }), json!({ "description": "b" })).await;
    shared.write("identity/oidc/provider/p", json!({ "scopes_supported": "s" }), json!({ "scopes_supported": [] })).await;
    shared.write("identity/oidc/key/k", json!({ "allowed_client_ids": [] }), json!({ "allowed_client_ids": "*" })).await;
    let client = |assignment: &str| json!({ "key": "k", "assignments": assignment, "redirect_uris": "https://a" });
    shared.write("identity/oidc/client/c", client("a"), client("allow_all")).await;
    shared.ask(Verb::Write, "sys/auth/people", json!({ "type": "userpass" })).await;
    shared.ask(Verb::Write, "auth/people/users/bob", json!({ "password": "x" })).await;
    let auth = shared.ask(Verb::Write, "auth/people/login/bob", json!({ "password": "x" })).await;
    let bob = auth["auth"]["client_token"].as_str().unwrap().to_owned();
    let client = shared.ask(Verb::Read, "identity/oidc/client/c", Value::Null).await;
    let (provider, id) = ("identity/oidc/provider/default", client["client_id"].clone());
    let asked = json!({ "client_id": id, "redirect_uri": "https://a", "scope": "openid", "response_type": "code" });
    let found = shared.step(async |world| world.ask_as(&bob, Verb::Write, &format!("{provider}/authorize"), asked).await.unwrap()).await;
    let code = serde_json::from_str::<Value>(found["raw"].as_str().unwrap()).unwrap()["code"].clone();
    let secret = client["client_secret"].clone();
    let exchange =
        json!({ "client_id": id, "client_secret": secret, "code": code, "redirect_uri": "https://a", "grant_type": "authorization_code" });
    shared.ask(Verb::Write, &format!("{provider}/token"), exchange).await;
    let alias = shared.ask(Verb::Write, "identity/group-alias", json!({ "name": "a", "mount_accessor": accessor })).await["id"].clone();
    shared.ask(Verb::Write, "identity/group-alias", json!({ "id": alias, "name": "b", "mount_accessor": accessor })).await;

    shared.ask(Verb::Write, "sys/mounts/totp", json!({ "type": "totp" })).await;
    shared.ask(Verb::Write, "totp/keys/a", json!({ "generate": true, "issuer": "i", "account_name": "a" })).await;
    shared.ask(Verb::Write, "totp/code/a", json!({ "code": "000000" })).await;

    shared.ask(Verb::Write, "sys/mounts/transit", json!({ "type": "transit" })).await;
    let config = |serial: &str| json!({ "lib": "l", "serial": serial, "verify": false });
    shared.write("sys/external-keys/configs/hsm", config("1"), config("2")).await;
    let key = |label: &str| json!({ "label": label, "verify": false });
    shared.write("sys/external-keys/configs/hsm/keys/k", key("a"), key("b")).await;
    shared.ask(Verb::Write, "sys/external-keys/configs/hsm/keys/k/grants/transit", json!({})).await;
    let managed = |pin: &str| json!({ "library": "l", "token_label": "t", "key_label": "k", "pin": pin });
    shared.write("sys/managed-keys/pkcs11/m", managed("1"), managed("2")).await;
    shared.ask(Verb::Write, "transit/keys/hsm", json!({ "type": "external-key", "external_key_ref": "hsm:k" })).await;
    shared.ask(Verb::Write, "sys/external-keys/configs/hsm/keys/next", key("c")).await;
    shared.ask(Verb::Write, "sys/external-keys/configs/hsm/keys/next/grants/transit", json!({})).await;
    shared.ask(Verb::Write, "transit/keys/hsm/rotate", json!({ "external_key_ref": "hsm:next" })).await;
    shared.write("transit/config/keys", json!({ "disable_upsert": true }), json!({ "disable_upsert": false })).await;
    shared.ask(Verb::Write, "transit/keys/k", json!({})).await;
    shared.ask(Verb::Write, "transit/keys/k/config", json!({ "deletion_allowed": true })).await;
    // So often that the version's record counts it.
    let texts = vec![json!({ "plaintext": "" }); 1 << 16];
    shared.ask(Verb::Write, "transit/encrypt/k", json!({ "batch_input": texts })).await;

    shared.ask(Verb::Write, "sys/mounts/rotation", json!({ "type": "rotation" })).await;
    let provider = |secret: &str| json!({ "type": "vonage", "api_key": "a", "api_secret": secret });
    shared.write("rotation/providers/p", provider("1"), provider("2")).await;
    let entra = json!({ "type": "entra", "tenant_id": "t", "client_id": "c", "client_secret": "s" });
    shared.ask(Verb::Write, "rotation/providers/entra", entra).await;
    let reports = |id: &str| json!({ "provider": "entra", "reports": [id] });
    shared.write("rotation/power-bi/r", reports("1"), reports("2")).await;
    let webhook = |url: &str| json!({ "url": url });
    shared.write("sys/events/webhooks/w", webhook("https://one.example"), webhook("https://two.example")).await;
    let rotated = |period: &str| json!({ "provider": "p", "target": "kv/rotated", "rotation_period": period });
    shared.write("rotation/secrets/s", rotated("1h"), rotated("2h")).await;

    shared.ask(Verb::Write, "sys/auth/up", json!({ "type": "userpass" })).await;
    let lockout = |threshold: &str| json!({ "user_lockout_config": { "lockout_threshold": threshold } });
    shared.write("sys/auth/up/tune", lockout("3"), lockout("4")).await;
    let user = |policy: &str| json!({ "password": "pw123456", "token_policies": [policy] });
    shared.write("auth/up/users/bob", user("p"), user("q")).await;
    let auth = shared.ask(Verb::Write, "auth/up/login/bob", json!({ "password": "pw123456" })).await["auth"].clone();
    shared.ask(Verb::Write, "auth/token/renew", json!({ "token": auth["client_token"], "increment": "2h" })).await;
    let accessor = shared.world.ask(Verb::Read, "sys/auth", Value::Null).await.unwrap()["up/"]["accessor"].as_str().unwrap().to_owned();
    shared.write(&format!("sys/locked-users/{accessor}/unlock/bob"), Value::Null, Value::Null).await;

    shared.ask(Verb::Write, "sys/auth/ar", json!({ "type": "approle" })).await;
    shared.write("auth/ar/role/r", json!({ "token_policies": ["p"] }), json!({ "token_policies": ["q"] })).await;
    let role_id = shared.ask(Verb::Read, "auth/ar/role/r/role-id", Value::Null).await["role_id"].clone();
    let secret_id = shared.ask(Verb::Write, "auth/ar/role/r/secret-id", json!({ "num_uses": 3 })).await["secret_id"].clone();
    shared.ask(Verb::Write, "auth/ar/login", json!({ "role_id": role_id, "secret_id": secret_id })).await;

    shared.write("sys/access/config", json!({ "approvals": 2 }), json!({ "approvals": 3 })).await;
    shared.write("sys/config/control-group", json!({ "max_ttl": "2h" }), json!({ "max_ttl": "3h" })).await;
    let rules = r#"path "kv/*" { capabilities = ["read"] control_group = { factor "f" { identity { group_names = ["deciders"] approvals = 3 } } } }
                   path "sys/*" { capabilities = ["create", "read", "update"] }
                   path "other/*" { capabilities = ["read"] }"#;
    shared.ask(Verb::Write, "sys/mounts/other", json!({ "type": "kv" })).await;
    shared.ask(Verb::Write, "sys/policies/acl/decider", json!({ "policy": rules })).await;
    let mut people = Vec::new();
    for name in ["ann", "one", "two", "three"] {
        shared.ask(Verb::Write, &format!("auth/up/users/{name}"), json!({ "password": "pw123456", "token_policies": ["decider"] })).await;
        people.push(shared.ask(Verb::Write, &format!("auth/up/login/{name}"), json!({ "password": "pw123456" })).await["auth"].clone());
    }
    let ids: Vec<&Value> = people.iter().map(|person| &person["entity_id"]).collect();
    shared.ask(Verb::Write, "identity/group", json!({ "name": "deciders", "member_entity_ids": ids })).await;
    let token = |person: &Value| person["client_token"].as_str().unwrap().to_owned();
    let wanted = json!({ "paths": ["other/x"], "capabilities": ["read"], "reason": "r" });
    let ann = token(&people[0]);
    let asked = shared.step(async |world| world.ask_as(&ann, Verb::Write, "sys/access/request", wanted.clone()).await.unwrap()).await;
    let waiting = shared.step(async |world| world.ask_as(&ann, Verb::Read, "kv/data/x", Value::Null).await.unwrap()).await;
    let (access, waiting) = (asked["id"].as_str().unwrap().to_owned(), json!({ "accessor": waiting["wrap_info"]["accessor"] }));
    for person in &people[1..] {
        let (token, path) = (token(person), format!("sys/access/request/{access}/approve"));
        shared.step(async |world| world.ask_as(&token, Verb::Write, &path, json!({})).await.unwrap()).await;
        shared.step(async |world| world.ask_as(&token, Verb::Write, "sys/control-group/authorize", waiting.clone()).await.unwrap()).await;
    }
    // An entity with access is changed, too.
    shared.ask(Verb::Write, &format!("identity/entity/id/{}", ids[0].as_str().unwrap()), json!({ "metadata": { "a": "b" } })).await;

    shared.write("sys/decoys/d", json!({ "path": "kv/admin" }), json!({ "path": "kv/root" })).await;
    let mute = |reason: &str| json!({ "rule": "mass-read", "ttl": "1h", "reason": reason });
    shared.write("sys/alerts/mutes/m", mute("a"), mute("b")).await;
    shared.write("auth/token/roles/r", json!({ "orphan": true }), json!({ "orphan": false })).await;
    let made = shared.ask(Verb::Write, "auth/token/create", json!({ "ttl": "1h", "num_uses": 5, "policies": ["default"] })).await;
    let token = made["auth"]["client_token"].as_str().unwrap().to_owned();
    shared.step(async |world| world.ask_as(&token, Verb::Read, "auth/token/lookup-self", Value::Null).await.unwrap()).await;
    shared.ask(Verb::Write, "auth/token/renew", json!({ "token": token, "increment": "2h" })).await;

    let reference = stored::LeaseReference { namespace_id: "root".into(), lease_id: "db/creds/a/1".into(), ..Default::default() };
    let now = shared.world.now().0;
    let secret = stored::SecretLease {
        mount_accessor: accessor,
        kind: "test".into(),
        created_ms: now,
        expires_ms: now + 60_000,
        renewable: true,
        token: Some(stored::TokenParent { namespace_id: "root".into(), tag: vec![7; 32], unknown_fields: None }),
        ..Default::default()
    };
    let mut plan = Plan::new();
    lease::store(&reference, secret, &mut plan);
    assert!(shared.world.barrier.commit(&shared.world.barrier.view(), &plan));
    shared.ask(Verb::Write, "sys/leases/renew", json!({ "lease_id": "db/creds/a/1", "increment": "2h" })).await;

    for version in ["1.0.0", "1.1.0"] {
        let software = Software { version: version.into(), source_date: String::new() };
        let note = async |world: &World| {
            let records = Records::new(world.barrier.view(), Default::default());
            let plan = crate::sys::versions::note(&records, &software, world.now()).unwrap().expect("it has never led");
            assert!(world.barrier.commit(&records.view, &plan));
        };
        shared.step(note).await;
    }

    for _ in 0..2 {
        shared.ask(Verb::Write, "auth/up/login/bob", json!({ "password": "pw123456" })).await;
        shared.step(async |world| crate::usage::merge(&world.service).await.unwrap()).await;
        shared.world.pass(24 * 3600);
    }

    let jobs = ["BackendWork", "Chore", "EraseRecords", "GoneMount", "LeaseReference", "MountReference"];
    // Written by background jobs.
    let alerts = ["Alert", "AlertBaseline", "AlertBaselines", "AlertPace", "AlertPeaks", "AlertPlaces"];
    let status = [
        "AuditTree",
        "AuditTrees",
        "JournalJoined",
        "LeakIndex",
        "LeakProgress",
        "LeakRecord",
        "RetiringCredential",
        "RotatedCredential",
        "RotationAttempt",
        "SecretReader",
        "SnapshotScheduleStatus",
    ];
    let others = WRITTEN_ONCE.iter().chain(BELOW).chain(&jobs).chain(&alerts).chain(&status).map(ToString::to_string);
    let known: BTreeSet<String> = shared.kept.iter().cloned().chain(others).collect();
    let all: BTreeSet<String> =
        shared.pool.all_messages().filter(|message| !message.is_map_entry()).map(|message| message.name().into()).collect();
    assert_eq!(all.difference(&known).collect::<Vec<_>>(), [""; 0], "stored messages of which no test shows that they keep unknown fields");
}

/// Jobs that are due at `second`, as the releases of later kinds write them: the task in a field that this release does not know.
fn newer_jobs(count: usize, second: u64) -> Plan {
    let mut plan = Plan::new();
    for number in 0..count {
        let mut job = stored::Chore::default().encode_to_vec();
        mark(&mut job);
        let name = format!("core/due/{:06}/{:02}/00/00/newer-{number:03}", second / 86_400, second / 3600 % 24);
        plan.put(Name::new(&name), SecretBytes::from(job));
    }
    plan
}

#[tokio::test]
async fn jobs_of_a_newer_release_wait_for_it_and_hold_nobody_up() {
    let world = World::new(51);
    assert!(world.barrier.commit(&world.barrier.view(), &newer_jobs(300, world.now().0 / 1000 - 86_400)));
    let made = world.ask(Verb::Write, "auth/token/create", json!({ "ttl": "60s", "policies": ["default"] })).await.unwrap();
    let accessor = made["auth"]["accessor"].as_str().unwrap();
    let jobs = || -> Vec<String> { world.records().into_keys().filter(|record| record.starts_with("core/due/")).collect() };
    for _ in 0..10 {
        world.pass(60);
        world.do_chores().await;
    }
    assert!(!world.records().contains_key(&format!("ns/root/accessor/{accessor}")), "the token has ended, though older jobs wait");
    assert_eq!(jobs().len(), 300);
    for record in jobs() {
        let job = world.barrier.view().read(&Name::new(&record)).unwrap().value.unwrap();
        assert!(has_field(job.expose(), MARK.0), "{record}");
    }
    let failing = crate::job_queue::failing(&world.barrier.view(), 1).unwrap();
    assert!(failing[0].last_error.contains("a newer release"), "{}", failing[0].last_error);
    // A node of the newer release that leads from now on finds them within a minute.
    world.pass(60);
    assert_eq!(
        crate::job_queue::Search::new(crate::job_queue::JobKind::Records, 999).run(&world.barrier.view(), world.now()).unwrap().len(),
        300
    );
}
