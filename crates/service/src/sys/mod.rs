//! `sys/…` for callers with a token: mounts, audit devices, members, sealing. What works while sealed is not here.

mod access;
mod audit;
mod capabilities;
mod check;
mod control_group;
mod cors;
mod explain;
mod join;
pub(crate) mod keys;
mod leases;
pub(crate) mod mounts;
pub(crate) mod namespaces;
pub(crate) mod node;
pub(crate) mod plugins;
pub(crate) mod policies;
mod quotas;
mod raft;
mod remount;
mod tools;
mod transaction;
pub(crate) mod transfer;
mod ui_headers;
mod upgrade;
pub(crate) mod versions;
mod who_can;
pub(crate) mod wrapping;

use std::sync::LazyLock;

use backend::route::Access;
use backend::{Error, Operation, Outcome, request};
use types::Path;

use crate::outcome::{Scope, ServiceContext, SystemRoute, read};

pub use cors::Cors;
pub use keys::{is_share_refused, shown_split};
pub use ui_headers::UiHeaders;

use crate::auth::locked_users;

/// The routes below `sys/`, of all files.
pub(crate) static ROUTES: LazyLock<Vec<SystemRoute>> =
    LazyLock::new(|| [[TABLES, keys::TABLES].concat().concat().as_slice(), &crate::events::ROUTES, &crate::alerts::ROUTES].concat());

const TABLES: &[&[SystemRoute]] = &[
    MEMBERS,
    mounts::ROUTES,
    remount::ROUTES,
    namespaces::ROUTES,
    wrapping::ROUTES,
    access::ROUTES,
    audit::ROUTES,
    crate::audit::trees::ROUTES,
    policies::ROUTES,
    quotas::ROUTES,
    raft::ROUTES,
    crate::snapshots::ROUTES,
    crate::snapshots::schedule::ROUTES,
    capabilities::ROUTES,
    control_group::ROUTES,
    cors::ROUTES,
    explain::ROUTES,
    crate::external_keys::ROUTES,
    crate::external_keys::managed::ROUTES,
    join::ROUTES,
    crate::leaks::ROUTES,
    leases::ROUTES,
    crate::identity::mfa::SYS_ROUTES,
    locked_users::ROUTES,
    node::ROUTES,
    plugins::ROUTES,
    tools::ROUTES,
    transaction::ROUTES,
    transfer::ROUTES,
    ui_headers::ROUTES,
    upgrade::ROUTES,
    crate::usage::ROUTES,
    check::ROUTES,
    versions::ROUTES,
    who_can::ROUTES,
];

/// What is of the whole cluster, and so only in the root namespace: by how its paths begin, segment by segment.
const ROOT_ONLY: &[&str] = &[
    "alerts",
    "audit",
    "audit-checkpoints",
    "audit-hash",
    "config",
    "decoys",
    "generate-root",
    "generate-root-token",
    "ha-status",
    "health",
    "host-info",
    "in-flight-req",
    "init",
    "internal/inspect",
    "key-status",
    "leaks/rotate",
    "loggers",
    "metrics",
    "monitor",
    "pprof",
    "quotas",
    "raw",
    "rekey",
    "rekey-recovery-key",
    "replication",
    "rotate",
    "seal",
    "seals",
    "step-down",
    "storage",
    "unseal",
    "verify-share",
];

/// Where shares are given and made, and what is made with them: by how these paths begin, so that a mistyped end makes no difference.
const CEREMONIES: &[&str] = &[
    "decode-token",
    "generate-recovery-token",
    "generate-root",
    "generate-root-token",
    "init",
    "rekey",
    "rekey-recovery-key",
    "rotate",
    "seals",
    "unseal",
    "verify-share",
];

/// Whether shares may be in what is asked at a path of `sys/`, or in the answer.
pub(crate) fn is_ceremony(rest: &Path) -> bool {
    CEREMONIES.iter().any(|known| rest.starts_with([*known]))
}

/// Whether a path of `sys/` is not there in the namespaces below the root.
pub(crate) fn is_root_only(rest: &Path) -> bool {
    ROOT_ONLY.iter().any(|known| rest.starts_with(known.split('/')))
}

/// Whether a `DELETE` there may bring a share in its body, in place of a token.
pub fn takes_share_in_delete(path: &Path) -> bool {
    let sys = Path::parse("sys").expect("a plain segment is a path");
    let route = path.strip_prefix(&sys).and_then(|rest| backend::route::find(&ROUTES, &rest).map(|(route, _)| route.access));
    route == Some(Access::SudoOrShare)
}

request! {
    /// Reads the state of each member.
    struct ReadMembers {}
}

const MEMBERS: &[SystemRoute] = &[SystemRoute::new("ha-status", "The members of the cluster.", &[], &[read::<ReadMembers>()])];

#[boxed::boxed]
impl Operation<ServiceContext> for ReadMembers {
    async fn plan(&self, scope: &Scope<'_>) -> Result<Outcome, Error> {
        Ok(Outcome::data(&scope.store.members(scope.now).await))
    }
}

#[cfg(test)]
mod tests {
    use types::capability::Verb;

    use super::*;

    #[test]
    fn the_table_is_well_formed() {
        assert_eq!(backend::route::check(&ROUTES), Vec::<String>::new());
    }

    #[test]
    fn every_route_that_takes_a_share_is_a_ceremonys() {
        let takes_share = |route: &&SystemRoute| {
            route
                .methods
                .iter()
                .flat_map(|method| method.fields)
                .any(|field| matches!(field.name, "share" | "key") && field.about.contains("share"))
        };
        let routes: Vec<&str> = ROUTES.iter().filter(takes_share).map(|route| route.pattern).collect();
        assert!(routes.len() > 10, "{routes:?}");
        for pattern in routes {
            assert!(is_ceremony(&Path::parse(pattern).unwrap()), "{pattern}");
        }
    }

    #[test]
    fn nothing_is_mounted_or_recorded_at_no_path() {
        let bodies = [("mounts", r#"{"type":"kv-v2"}"#), ("audit", r#"{"type":"file","options":{"file_path":"/var/log/audit.log"}}"#)];
        for (area, body) in bodies {
            let parsed = |path: String| crate::registry::parse_system(Verb::Write, &path, body);
            assert!(parsed(format!("{area}/some")).is_ok(), "{area}");
            for path in [area.to_owned(), format!("{area}/")] {
                assert!(matches!(parsed(path), Err(Error::UnsupportedOperation)), "{area}");
            }
        }
    }

    #[tokio::test]
    async fn what_is_of_the_cluster_is_there_in_the_root_namespace_only() {
        use serde_json::Value;

        use crate::testing::World;
        let world = World::new(1);
        world.ask(Verb::Write, "sys/namespaces/team", Value::Null).await.unwrap();
        for (verb, path) in [(Verb::Read, "sys/ha-status"), (Verb::Read, "sys/key-status"), (Verb::Write, "sys/seal")] {
            let asked = world.ask_in("team", &world.root_token, verb, path, Value::Null).await;
            assert_eq!(asked, Err(backend::Error::Invalid("operation unavailable in namespaces".into())), "{path}");
        }
        assert_eq!(world.ask(Verb::Read, "sys/key-status", Value::Null).await.unwrap()["term"], 1);
        assert!(world.ask(Verb::Read, "sys/ha-status", Value::Null).await.is_ok());
    }
}
