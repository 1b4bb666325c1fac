//! The replicated log: openraft over `storage` and a [`Transport`]. Proposes with group commit, reads linearizably on
//! every node, changes membership, sends snapshots.
//!
//! Does not know what a batch contains.

mod addresses;
mod check;
mod check_quorum;
mod cluster_view;
mod codec;
mod commit_notices;
mod config;
mod data_folder;
mod early_election;
mod forward;
mod gauges;
mod group_commit;
pub mod grpc;
mod handle;
mod inbound;
mod known;
mod leaderless;
mod lease;
mod level;
mod log_store;
mod log_throttle;
mod machine;
pub mod membership;
mod network;
mod participation;
mod peer_progress;
mod proofs;
mod propose;
mod quorum_acks;
mod raft_runtime;
mod read_index;
mod rejoin;
mod removal_detector;
mod replica;
mod runtime;
mod scratch;
mod start;
#[cfg(test)]
mod suite;
mod survivor;
mod tasks;
mod termination;
mod transport;
pub mod watch;

pub use check::{Check, MemberCheck, Totals, disagreeing};
pub use cluster_view::{MemberInfo, Role, Status};
pub use codec::CodecError;
pub use config::{KeyPin, Member};
pub use data_folder::DISK_RESERVE_BYTES;
pub use gauges::{Follower, Gauges};
pub use handle::{BootstrapError, LEADER_WAIT_MAX, MembershipError, Raft};
pub use inbound::{Inbound, InboundError};
pub use level::{LevelTooLow, raising};
pub use machine::Observer;
pub use membership::{
    ChangeError, ChangeOptions, Health, HealthPolicy, Heirs, MEMBERS_MAX, MemberChange, MemberFacts, MembersView, Refusal, RefusalKind,
};
pub use proofs::{NoKeys, ProposalKeys, Verdict};
pub use propose::ProposeError;
pub use raft_runtime::{RaftRuntime, build_runtime};
pub use read_index::{ReadConsistency, ReadError};
pub use rejoin::BeginError;
pub use replica::compaction::{self, Compaction, Sizes};
pub use replica::scrub::{Fault, Scrub, Scrubbed, Symptom};
pub use runtime::dangerous_seed_election_jitter;
pub use scratch::{Scratch, ScratchTable};
pub use start::{Flushing, Parts, StartError, Timing};
pub use survivor::{Plan as SurvivorPlan, SurvivorError};
pub use transport::{AppendStream, Peer, Transport, TransportError};
