//! The barrier: plaintext above it, ciphertext below. Seals and opens the cluster, encrypts names and values, turns plans
//! into batches.
//!
//! Knows nothing of mounts, tokens or HTTP.

mod apply_observer;
mod auto_unseal;
mod backup;
mod barrier;
mod cache;
mod catch_up;
mod ceremony;
mod changes;
#[cfg(test)]
mod commitment;
mod drill;
mod folders;
#[cfg(test)]
mod golden;
pub mod identity;
mod initialization;
pub mod journal;
mod key;
mod key_operation;
mod keyring;
mod keys;
mod left_out;
mod level;
mod membership;
mod name;
mod peer_unseal;
mod peers;
mod plan;
mod proposals;
mod records;
mod reencryption;
mod restore;
mod rotation;
mod seal_health;
mod sealed_members;
mod sealing;
mod seals;
mod share_last_verified;
pub mod testing;
mod undo;
mod unseal;
mod view;

pub use apply_observer::ApplyObserver;
pub use backup::{Backup, BackupError};
pub use barrier::{AccessError, Barrier, CommitError, NodeFacts, Opening, Parts, SealStatus};
pub use cache::{Cache, Cached};
pub use ceremony::driver::ShareError;
pub use changes::{Change, ChangedRecord};
pub use drill::{DrillError, Drilled, Past};
pub use initialization::{InitError, Initialized};
pub use journal::{FileJournal, Journal, JournalError, JournalLine, MemoryJournal};
pub use key::{AREA_CLEAR, AREA_SEALED};
pub use key_operation::{
    Attempt, AttemptStatus, CancelledAttempt, DETAILS_BYTES_MAX, KeyOperation as Act, KeyOperationError as ActError, KnownShare, NewShares,
    Proof, SealsStatus, Step, Verified,
};
pub use keyring::{
    BATCH_TOKEN_FORMAT, BATCH_TOKEN_OVERHEAD_BYTES, KeyStatus, Keyring, KeyringError, VALUE_FORMAT, ValueError, batch_token_version,
};
pub use level::{LevelStatus, MemberLevels, RaiseError, levels_of};
pub use name::{Name, hex_segment};
pub use peer_unseal::{PeerUnseal as Rejoin, REJOIN_COUNT_MAX, REJOIN_COUNT_PERIOD, REJOIN_WITHIN_MAX, REJOIN_WITHIN_MIN};
pub use peers::{CeremonyPeers, CeremonyService, GrpcCeremonyPeers, PeerCallError};
pub use plan::{Plan, SealedKey};
pub use raft::Check as ReplicaCheck;
pub use records::RecordError;
pub use reencryption::{Reencryption, ReencryptionState};
pub use restore::{Fork, RestoreError, RestoreProgress, Restored};
pub use rotation::{INTERVAL_MIN, NewestKey, OPERATIONS_MAX, OPERATIONS_MIN, PolicyError, RotateError, RotationPolicy};
pub use seal_health::SealHealth;
pub use sealing::{OrderRefused, SealedNode, SealedState};
pub use seals::{
    ConfiguredSeals, HOLDER_NAME_BYTES_MAX, Holder, HolderStatus, KeySource, NewSplit, OtherSealStatus, SEAL_CALL_MAX,
    SEALS_OF_ONE_KIND_MAX, Seal, SealError, SplitError, SplitStatus, StaticSeal, StaticSealStatus, UnsealError, WrappedKey,
};
pub use storage::folder::NAMES_MAX as LISTED_NAMES_MAX;
pub use undo::UndoError;
pub use unseal::{HandOverError, KeyRefusal};
pub use view::{CHILDREN_MAX, Child, Count, Found, View, ViewError};
