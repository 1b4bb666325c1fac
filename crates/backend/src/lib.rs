//! The API of backends: secret engines, auth methods and `sys/`. A new backend is one folder and one line in the service's registry.
//!
//! A backend declares its routes ([`route::Route`]) and a typed request for each endpoint ([`request!`]). A request becomes an [`Operation`], which
//! reads its mount's records through a [`Context`] and returns an [`Outcome`]: what to write, and what to answer then. Why it is so:
//! `docs/adr/0037-one-backend-api.md`; how to add one: `docs/backends.md`.
//!
//! Knows nothing of HTTP, policies, audit or other mounts.

mod answer;
pub mod base64_input;
mod body;
pub mod cidr;
mod compute;
mod credential;
mod error;
mod event;
mod external_key;
mod managed;
mod memory;
mod mount;
mod one_time;
mod operation;
mod outbound;
mod paging;
mod places;
mod request;
pub mod route;
mod secret_records;
pub mod testing;
pub mod token_parameters;
pub mod tools;
pub mod ttl;
mod walk;
mod worker;

use std::collections::BTreeMap;

use barrier::Plan;
use proto::stored::{self, TokenParameters};
use types::capability::Verb;
use types::{Path, Timestamp};

pub use answer::{Answer, Auth, Download, Json, Lease, Pieces, Raw, Wrapped, json, shown_time};
pub use body::{Body, Fields, Given};
pub use compute::compute;
pub use credential::{Credential, Issuer, IssuerContext};
pub use error::Error;
pub use event::{ChangeEvent, WrittenRecord};
pub use external_key::{ExternalKeys, HsmKey, HsmRevisions, KeyAnswer, KeyUse, SignatureScheme};
pub use managed::{ManagedSecrets, Manager, Reader, SecretChange, SecretStatus, SecretStore, SecretWrite};
pub use memory::Memory;
pub use mount::MountSettings;
pub use operation::{
    ClientCertificates, Context, ContextType, Continuation, Host, Job, Login, LoginAttempt, MountContext, Operation, Outcome, Password,
    Renewal, Reply, planned, put, read,
};
pub use outbound::{
    ANSWER_BYTES_MAX, CALL_MAX, Call, CallAnswer, CallError, CommandAnswer, Connection, Datagrams, NO_TLS, NoOutbound, Outbound, Stream,
    TlsIdentity, TlsTrust, UNACKNOWLEDGED_MAX,
};
pub use paging::{PAGE_FIELDS, Page, SCAN_NAMES_MAX};
pub use places::PLACES_MAX;
pub use request::{
    BackendRequest, CidrBlocks, FromRequest, NAME, OptionalParameter, Parameter, ParameterGroup, PathParameter, Request, RoutedRequest,
    Seconds, Unavailable, count, documentation, join, parameter_name, path_parameter,
};
pub use secret_records::{SecretRecord, SecretRecords, SecretState};
pub use walk::walk;
pub use worker::Worker;

use route::{ResolveError, Route};

/// What a backend is for.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub enum Class {
    /// A secret engine, mounted by `sys/mounts`.
    Secret,
    /// An auth method, mounted by `sys/auth`.
    Auth,
    /// Mounted in every namespace, and by nobody.
    BuiltIn,
}

/// Where an auth method stores who can log in.
#[derive(Clone, Copy)]
pub struct Accounts {
    /// The folder below the mount, with a record for each account.
    pub folder: &'static str,
    /// Reads from such a record what the account's tokens are; `None`: it is malformed.
    pub parameters: fn(&[u8]) -> Option<TokenParameters>,
}

/// Finds the role that a login is to, before its credentials are checked; `None`: the request names none that exists.
pub type LoginRole = fn(&Context<'_>, &Fields<'_>) -> Result<Option<String>, Error>;

/// A kind of backend. Has no state: everything is in the records of its mounts.
#[async_trait::async_trait]
pub trait Backend: Send + Sync + 'static {
    /// Its type, as mounts name it.
    fn kind(&self) -> &'static str;

    /// What it is for.
    fn class(&self) -> Class;

    /// Its endpoints.
    fn routes(&self) -> &'static [Route];

    /// Whether it serves a mount of its kind with these options. For kinds with several versions.
    fn serves(&self, _options: &BTreeMap<String, String>) -> bool {
        true
    }

    /// How names in its paths are stored, if callers can write one in several ways: gives the stored spelling of a path's segment. Policies are then checked for
    /// both spellings.
    fn stored_spelling(&self) -> Option<fn(&str) -> String> {
        None
    }

    /// Of an auth method: whether people log in with it, and not programs. Alerts expect them to sleep and to travel.
    fn is_for_people(&self) -> bool {
        false
    }

    /// Handles a request that matches no route.
    ///
    /// # Errors
    /// `error`, unless the backend has something better to say.
    fn unresolved(&self, _verb: Verb, _path: &Path, error: ResolveError) -> Result<Box<dyn Operation>, Error> {
        Err(error.into())
    }

    /// Of an auth method: where its accounts are; `None`: it has none.
    fn accounts(&self) -> Option<Accounts> {
        None
    }

    /// Of an auth method: what the account of a token says of its renewal. The plan gets what this depends on. It can ask another system, and can be called
    /// several times for one renewal.
    ///
    /// # Errors
    /// The account does not exist any more, or has changed too much.
    async fn renew(&self, _context: &Context<'_>, _token: &stored::Token, _plan: &mut Plan) -> Result<Option<Renewal>, Error> {
        Ok(None)
    }

    /// Of an auth method whose path `login` is to roles: how to find the role, for quotas; `None`: it has none.
    fn login_role(&self) -> Option<LoginRole> {
        None
    }

    /// Of an auth method: whether it locks names whose logins fail too often ([`Host::login_failed`]).
    fn locks_names(&self) -> bool {
        false
    }

    /// Of an auth method: the spelling by which a name's failed logins are counted.
    fn login_name(&self, name: &str) -> String {
        name.to_owned()
    }

    /// Of an auth method: the alias that an earlier version gave to a caller, by [`Login::internal`]. It gets the present name at the next login.
    fn former_alias<'a>(&self, _internal: &'a std::collections::BTreeMap<String, String>) -> Option<&'a str> {
        None
    }

    /// Who creates and revokes what the backend issues outside the records; `None`: it issues nothing there.
    fn issuer(&self) -> Option<&'static dyn Issuer> {
        None
    }

    /// How the work of a record is going, in one word for metrics; `None`: the record plans no work.
    fn work_state(&self, _record: &WrittenRecord<'_>, _now: Timestamp) -> Option<&'static str> {
        None
    }

    /// Who does the work that the backend has planned; `None`: it plans none.
    fn worker(&self) -> Option<&'static dyn Worker> {
        None
    }

    /// What a record that was written means to who follows changes; `None`: nothing.
    fn event(&self, _record: &WrittenRecord<'_>) -> Option<ChangeEvent> {
        None
    }

    /// The secrets of other mounts that this mount manages, each to be released: for when the mount is disabled.
    ///
    /// # Errors
    /// They are too many for one commit.
    fn managed_secrets(&self, _context: &Context<'_>) -> Result<Vec<SecretWrite>, Error> {
        Ok(Vec::new())
    }

    /// Of a secret engine: how other backends keep its secrets up to date; `None`: they cannot.
    fn secret_store(&self) -> Option<&'static dyn SecretStore> {
        None
    }

    /// Of a secret engine: how its secrets are found by their values; `None`: they cannot be.
    fn secret_records(&self) -> Option<&'static dyn SecretRecords> {
        None
    }

    /// The accessor of the credential that an answer holds, so that a caller who passes the answer on wrapped can revoke it. Empty: there is none.
    fn accessor_in(&self, _answer: &Json) -> String {
        String::new()
    }
}
