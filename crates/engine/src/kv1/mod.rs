//! KV, version 1: secrets without versions, as Vault's clients know them. The [`cubbyhole`](crate::cubbyhole) is the same for one token.
//!
//! Always: a secret is the very text that was written, never read as numbers or sorted. A write replaces the whole. Of two racing
//! writes one is planned again, so that who may only create never replaces. Knows nothing of who asks; the view of a cubbyhole is
//! rooted at its token's own folder.
//!
//! # Paths
//!
//! | path | verbs | |
//! |---|---|---|
//! | `<path>` | read, write, delete, list and scan (`?after`, `?limit`) | a secret: an object with a member at least |
//!
//! `<path>` does not end in a slash, but to list. A write is a *create* when there is no such secret, else an *update*.
//!
//! # How long an answer holds
//!
//! The answer to a read says how long to take it for current (`lease_duration`): as the secret's member `ttl` says, or its member
//! `lease`: a duration, as a number of seconds or a text. Without one, or if it is none: as long as the mount's leases. There is no
//! lease behind it. A cubbyhole's answers do not say.
//!
//! # Records below the mount (KV v1 and cubbyhole)
//!
//! | name | value |
//! |---|---|
//! | `v1/<path>` | the secret as JSON text: an object |
//! | `upgrade` | protobuf `conclave.stored.v1.KvUpgrade`: the mount becomes one of version 2 (see [`kv::upgrade`](crate::kv::upgrade)) |
//!
//! JSON text begins with `{`; any other first byte is free for a later format. Once there is a record `upgrade`, nothing of version 1 is
//! served any more.
//!
//! # Where OpenBao is not followed
//!
//! - Numbers keep their spelling.
//! - Deleting a path that ends in a slash is refused; OpenBao answers 204 and deletes nothing.
//! - Lists and scans heed `after` and `limit`; a scan is sorted by the bytes of the whole names, and 404 when it finds nothing.
//! - A negative `ttl` is none; OpenBao answers a negative `lease_duration`.
//! - A cubbyhole can be scanned, and answers 400 to a body without members and to a write or deletion without a path; OpenBao answers 405 and 500.

mod search;
mod secret;

#[cfg(test)]
mod model;

use std::collections::BTreeMap;

use backend::route::{Field, FieldKind, ResolveError, Route, delete, list, read, scan, write};
use backend::{Answer, Backend, ChangeEvent, Class, Error, Operation, Outcome, SecretRecords, WrittenRecord, planned};
use barrier::Name;
use types::Path;
use types::capability::Verb;

pub(crate) use secret::{Delete, List, Read, Scan, Write, read_secret};

use crate::kv::Version;

/// KV, version 1.
#[derive(Debug, Clone, Copy, Default)]
pub struct Kv1;

pub(crate) const PATH: &[Field] = &[Field::required("path", FieldKind::Text, "The secret's path; for lists: the folder.")];

static ROUTES: &[Route] = &[
    Route::new("", "The names of all secrets.", &[], &[list::<List>(), scan::<Scan>()]),
    Route::new(
        "{path...}",
        "A secret: an object of any content, stored as it is written, without versions.",
        PATH,
        &[read::<Read>(), write::<Write>(), delete::<Delete>(), list::<List>(), scan::<Scan>()],
    )
    .with_large_body(),
];

impl Backend for Kv1 {
    fn kind(&self) -> &'static str {
        "kv"
    }

    fn class(&self) -> Class {
        Class::Secret
    }

    fn routes(&self) -> &'static [Route] {
        ROUTES
    }

    fn serves(&self, options: &BTreeMap<String, String>) -> bool {
        Version::of(options) == Ok(Version::One)
    }

    fn secret_records(&self) -> Option<&'static dyn SecretRecords> {
        Some(&Kv1)
    }

    fn event(&self, record: &WrittenRecord<'_>) -> Option<ChangeEvent> {
        let path = Path::parse(record.name.as_str().strip_prefix("v1/")?).ok()?;
        let kind = if (record.value)().is_some() { "kv-v1/write" } else { "kv-v1/delete" };
        Some(crate::kv::event::event(kind, (path.clone(), path), None, BTreeMap::new()))
    }

    fn unresolved(&self, verb: Verb, path: &Path, error: ResolveError) -> Result<Box<dyn Operation>, Error> {
        unresolved(verb, path, error)
    }
}

/// Answers a request that no route takes: to a path that cannot name a secret.
pub(crate) fn unresolved(verb: Verb, path: &Path, error: ResolveError) -> Result<Box<dyn Operation>, Error> {
    let invalid = |text: &str| Err(Error::Invalid(text.to_owned()));
    match verb {
        Verb::Write | Verb::Delete if path.is_root() => invalid("missing path (name the secret)"),
        Verb::Write => invalid("cannot write to a path ending in '/'"),
        Verb::Delete => invalid("cannot delete a path ending in '/' (leave the slash out)"),
        // A folder holds no data of its own.
        Verb::Read => Ok(planned(|_| Ok(Outcome::answer(Answer::NotFound)))),
        Verb::Patch | Verb::List | Verb::Scan => Err(error.into()),
    }
}

/// The folder of all secrets.
pub(crate) fn secrets_folder() -> Name {
    Name::new("v1")
}

/// The record of a secret.
pub(crate) fn secret_name(path: &Path) -> Name {
    secrets_folder().join(path.as_str())
}

#[cfg(test)]
mod tests {
    #[test]
    fn the_table_is_well_formed() {
        assert_eq!(backend::route::check(super::ROUTES), Vec::<String>::new());
    }
}
