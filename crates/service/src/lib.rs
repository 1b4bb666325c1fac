//! The service: who asks, whether they may, what it comes to, and the record of it.
//!
//! Knows nothing of sockets or status codes. [`Service::handle`] is the one way of a request.

mod access;
mod alerts;
mod audit;
mod audited;
mod auth;
mod autopilot;
mod background;
mod calls;
mod clocks;
mod control_groups;
mod denials;
mod events;
mod external_keys;
#[cfg(test)]
mod golden;
mod help;
#[cfg(test)]
mod hostile;
mod identity;
mod job_queue;
mod jobs;
mod journal;
mod leaks;
mod lease;
mod managed;
mod mount;
mod namespace;
#[cfg(test)]
mod newer_release;
mod node;
mod outcome;
mod parameters;
mod permit;
mod pipeline;
pub mod policy;
mod purge;
mod quotas;
mod records;
mod refused_shares;
mod registry;
mod request;
#[cfg(test)]
mod rotations;
mod shares;
mod snapshots;
mod store;
mod sys;
pub mod testing;
mod token;
mod unreadable;
mod usage;
mod usage_counts;
mod wrapping;

use barrier::{Keyring, Plan};
use crypto::{Rng, Zeroizing};
use types::Timestamp;

pub use audit::{
    AuditFailures, AuditSpools, AuditTable, DEVICES_MAX, DeclaredDevice, DeviceConfig, HEADERS_MAX, RECORD_DURATION_MAX, SinkLag,
};
pub use backend::cidr::AddressBlocks;
pub use clocks::MemberClock;
pub use detection::Location;
pub use jobs::JobCounts;
pub use mount::{MOUNTS_MAX, Mount, MountTable};
pub use node::{Counted, Node, Software, TraceFormat, TraceLevel, Verdict, WitnessIdentity};
pub use outcome::Settings;
pub use permit::Permit;
pub use pipeline::{ATTEMPTS_MAX, Service};
pub use quotas::{QuotaKind, QuotaRefusals};
pub use refused_shares::{REFUSED_SHARES_MAX, RefusedShares, ShareTextError, TooManyShares, WINDOW_MS as REFUSED_SHARES_WINDOW_MS};
pub use request::{HeaderList, Headers, Reading, Request, RequestQuota, Response};
pub use shares::{ShareOrder, ShareRequest, ShareRequestError, ShownShares, encrypt_text};
pub use snapshots::schedule::SnapshotFigures;
pub use snapshots::{takes_long, takes_upload};
pub use store::Store;
pub use sys::{Cors, UiHeaders, is_share_refused, shown_split, takes_share_in_delete};
pub use token::Caller;
pub use unreadable::UnreadableRequest;
pub use usage_counts::UsageCounts;

/// The first records of a new cluster, and its root token, which nobody can tell again.
pub fn found(keyring: &Keyring, now: Timestamp, rng: &dyn Rng) -> (Plan, Zeroizing<String>) {
    let mut plan = Plan::new();
    MountTable::found(rng).store(namespace::Namespace::ROOT_ID, &mut plan);
    let root_token = token::found(keyring, now, rng, &mut plan);
    (plan, root_token)
}
