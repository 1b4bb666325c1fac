//! Key operations: what takes a quorum of shares while the cluster is open. A rekey, a root token, other seals. Each is an *attempt* that somebody
//! started, recorded in the barrier, so that every node knows it and it outlives any of them.
//!
//! Always: of each operation at most one attempt is under way; the shares for it are in memory only, where they were entered and at the
//! coordinator, until the attempt has come to its end; what an operation changes, it changes in one batch that expects the attempt, the seals and the
//! keyring as they were read. A rekey never leaves the cluster without shares that open it: the new ones take the place of the old once a
//! quorum of them has come back, and until then both open it.

use std::sync::Arc;
use std::time::Duration;

use bytes::Bytes;
use crypto::rng::generate_bytes;
use crypto::{RootKey, SecretBytes, Share, ShareDigest, ShareParseError};
use prost::Message;
use proto::peer::purpose;
use proto::stored;
use raft::ProposeError;
use storage::{Expectation, Write};
use types::{Revision, Timestamp};
use uuid::Uuid;

use crate::barrier::{AccessError, Barrier, CommitError};
use crate::ceremony::driver::{ShareError, UnsealOptions, Wanted};
use crate::ceremony::{Event, Purpose};
use crate::journal::{self, Entry};
use crate::keyring::{Keyring, KeyringError};
use crate::name::Name;
use crate::plan::Plan;
use crate::records::{self, RecordError, Records};
use crate::seals::{
    NewSplit, NextError, Opened, OtherSealStatus, SEALS_OF_ONE_KIND_MAX, Seal, SealError, Seals, Split, SplitStatus, StaticSealStatus,
    UnsealError,
};
use crate::share_last_verified::Times;
use crate::view::{View, ViewError};

/// What the details of an attempt may take, in bytes.
pub const DETAILS_BYTES_MAX: usize = 512 * 1024;
/// An attempt that was started so soon after another one was cancelled may be mistaken for that.
const MISTAKEN_WITHIN: Duration = Duration::from_secs(24 * 60 * 60);
/// How long an act waits for the keys of a rekey that another node has just finished.
const NEWEST_KEYS_MAX: Duration = Duration::from_secs(5);
/// Retries when the start of an attempt conflicts with a change of the keys.
const STARTS_MAX: u32 = 8;

/// What a quorum of shares is asked for, besides opening the cluster.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub enum KeyOperation {
    /// New shares, of a new seal key and a new root key.
    Rekey,
    /// A new root token.
    GenerateRoot,
    /// Other seals.
    Seals,
}

impl KeyOperation {
    fn name(self) -> Name {
        Name::new(match self {
            KeyOperation::Rekey => "core/ceremony/rekey",
            KeyOperation::GenerateRoot => "core/ceremony/generate-root",
            KeyOperation::Seals => "core/ceremony/seals",
        })
    }

    /// Of the newest attempt that was cancelled.
    fn cancelled_name(self) -> Name {
        Name::new(match self {
            KeyOperation::Rekey => "core/cancelled-attempt/rekey",
            KeyOperation::GenerateRoot => "core/cancelled-attempt/generate-root",
            KeyOperation::Seals => "core/cancelled-attempt/seals",
        })
    }

    fn purpose(self, nonce: Uuid) -> Purpose {
        let act = match self {
            KeyOperation::Rekey => purpose::Act::Rekey,
            KeyOperation::GenerateRoot => purpose::Act::GenerateRoot,
            KeyOperation::Seals => purpose::Act::Seals,
        };
        Purpose::Operation(act, nonce)
    }

    fn journalled(self) -> journal::Attempt {
        match self {
            KeyOperation::Rekey => journal::Attempt::Rekey,
            KeyOperation::GenerateRoot => journal::Attempt::GenerateRoot,
            KeyOperation::Seals => journal::Attempt::SealChange,
        }
    }
}

/// An attempt that is under way.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct Attempt {
    /// What it is for.
    pub act: KeyOperation,
    /// Names it.
    pub nonce: Uuid,
    /// When it was started.
    pub started: Timestamp,
    /// Who started it.
    pub started_by: String,
    /// What the upper floor needs to know.
    pub details: Vec<u8>,
    /// Of a rekey, once it has given out new shares: names their way back.
    pub verification_nonce: Option<Uuid>,
    /// Of a rekey: once the new shares are in force, every record is put under new keys.
    pub reencrypts: bool,
    revision: Revision,
    unknown_fields: Option<proto::UnknownFields>,
}

impl Attempt {
    /// What shares are entered for now.
    fn purpose(&self) -> Purpose {
        match self.verification_nonce {
            Some(nonce) => Purpose::Operation(purpose::Act::Verify, nonce),
            None => self.act.purpose(self.nonce),
        }
    }
}

/// An attempt that was cancelled. Shares that were meant for it must not be given to the next one by mistake.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct CancelledAttempt {
    /// Named it.
    pub nonce: Uuid,
    /// Who had started it.
    pub started_by: String,
    /// When it was cancelled.
    pub cancelled: Timestamp,
    /// Who cancelled it.
    pub cancelled_by: String,
}

/// An attempt, and how far it has come.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct AttemptStatus {
    /// Which.
    pub attempt: Attempt,
    /// The one before it, if that was cancelled not long before.
    pub cancelled_before: Option<CancelledAttempt>,
    /// The numbers of the shares that have come: the old ones, or, once there is a verification nonce, the new ones.
    pub entered: Vec<u8>,
    /// How many are needed.
    pub needed: u8,
    /// The split of which they are.
    pub split: SplitStatus,
    /// The new split, once there is one.
    pub next: Option<SplitStatus>,
}

impl AttemptStatus {
    /// Whether enough shares have come. If that lasts, the caller who would have been told the result was lost: any share, entered again, brings
    /// it about.
    pub fn has_quorum(&self) -> bool {
        self.entered.len() >= usize::from(self.needed)
    }
}

/// A quorum has come: the root key, for one act of one attempt. Wiped on drop.
pub struct Proof {
    attempt: Attempt,
    root: RootKey,
}

impl Proof {
    /// Which attempt.
    pub fn attempt(&self) -> &Attempt {
        &self.attempt
    }

    /// Ends the attempt in the transaction of `plan`, which is carried out once at most, and only while the attempt is under way. Its names
    /// are those of a view of everything.
    pub fn spend(&self, plan: &mut Plan) {
        plan.expect(self.attempt.act.name(), self.attempt.revision);
        plan.delete(self.attempt.act.name());
    }
}

impl Barrier {
    /// Writes down that the attempt of `proof` has reached its end, and has its shares wiped.
    pub fn note_completed(&self, proof: &Proof) {
        self.wipe_shares(proof.attempt.purpose());
        let entry = Entry::new(journal::Act::AttemptCompleted { attempt: proof.attempt.act.journalled() });
        self.journal(entry.nonce(&proof.attempt.nonce.to_string()));
    }

    /// Has the shares of an act that is done wiped, wherever they were entered. The answer to the last one does not wait for that.
    fn wipe_shares(&self, purpose: Purpose) {
        self.feed(Event::Ended { purpose });
        let barrier = self.clone();
        self.inner.tasks.spawn(async move { barrier.reset_everywhere(purpose).await });
    }
}

/// What a share that was entered for an act has brought.
pub enum Step {
    /// More are needed.
    Waiting(Box<AttemptStatus>),
    /// A quorum has come.
    Proven(Proof),
    /// The share was taken, and another one that was entered at the same time was the last that was needed: its holder is told the result.
    Finished,
}

/// What a new share that has come back has brought.
pub enum Verified {
    /// More are needed.
    Waiting(Box<AttemptStatus>),
    /// The new shares are in force, and the old ones open nothing any more.
    InForce,
}

/// What a rekey gives, once and never again.
pub struct NewShares {
    /// All shares, numbered from 1.
    pub shares: Vec<Share>,
    /// Names their way back.
    pub verification_nonce: Uuid,
}

/// A share that is one of this cluster's.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct KnownShare {
    /// Its number.
    pub number: u8,
    /// Whose it is; may be empty.
    pub holder: String,
    /// Whether it is one of the new shares of a rekey that is under way.
    pub is_next: bool,
    /// Its public digest.
    pub digest: [u8; 32],
}

/// The seals, as operators see them.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct SealsStatus {
    /// The shares in force.
    pub shamir: SplitStatus,
    /// The shares of a rekey that have not come back yet.
    pub next: Option<SplitStatus>,
    /// The keys by which nodes open themselves.
    pub static_seals: Vec<StaticSealStatus>,
    /// Seals of other kinds, whether this release knows them or not.
    pub other_seals: Vec<OtherSealStatus>,
    /// Seals that were removed since the last rekey: who has the key of one and an old copy of the data still has the root key. A rekey ends that.
    pub removed: Vec<String>,
}

/// Why a key operation was not carried out. Nothing was changed, unless it says so.
#[derive(Debug, thiserror::Error)]
pub enum KeyOperationError {
    /// Another attempt is under way.
    #[error("{} is under way already, started by {} (cancel it first)", operation_text(*.act), .started_by)]
    UnderWay {
        /// At what.
        act: KeyOperation,
        /// By whom.
        started_by: String,
    },
    /// None is.
    #[error("no {} is under way", operation_text(*.act))]
    NotUnderWay {
        /// At what.
        act: KeyOperation,
    },
    /// It is another attempt, or a later one.
    #[error("this is not the nonce of the attempt that is under way")]
    OtherNonce,
    /// It was ended before there were enough shares.
    #[error("this attempt was cancelled meanwhile, by {by}: the share was thrown away")]
    Cancelled {
        /// By whom.
        by: String,
    },
    /// Another node has finished a rekey.
    #[error("this node has not got the newest keys from the other nodes yet: try again, or ask another node")]
    KeysNotHere,
    /// The new shares are out: the old ones have done their part.
    #[error("the new shares are given out and have to come back now (verify them, or cancel)")]
    Verifying,
    /// There are none to verify.
    #[error("no new shares were given out yet")]
    NotVerifying,
    /// The share was not taken.
    #[error(transparent)]
    Share(#[from] ShareError),
    /// The root key is not the one in force any more.
    #[error("the keys were changed by somebody else meanwhile: start again")]
    Stale(#[from] UnsealError),
    /// A seal that would have to be made anew needs its key.
    #[error("this node has no key for the static seal {key_id:?}: do it at a node that has, or remove the seal first")]
    NoStaticKey {
        /// Which.
        key_id: String,
    },
    /// A seal that is not in this node's configuration.
    #[error("this node's configuration has no seal {key_id:?}")]
    UnknownStaticKey {
        /// Which.
        key_id: String,
    },
    /// As [`KeyOperationError::NoStaticKey`], of another kind. Only a newer release may know it.
    #[error("this node's configuration has no {kind} seal {id:?}: do it at a node that has, or remove the seal first")]
    UnknownKind {
        /// Which.
        id: String,
        /// What it is.
        kind: String,
    },
    /// A seal did not wrap the root key.
    #[error(transparent)]
    Seal(#[from] SealError),
    /// There are too many.
    #[error("there are {SEALS_OF_ONE_KIND_MAX} {kind} seals already (remove one first)")]
    TooManySeals {
        /// Of which kind.
        kind: &'static str,
    },
    /// The details are larger than [`DETAILS_BYTES_MAX`].
    #[error("the attempt's details are larger than {DETAILS_BYTES_MAX} bytes")]
    DetailsTooLarge,
    /// The keyring cannot be changed.
    #[error("change the keyring")]
    Keyring(#[from] KeyringError),
    /// No view.
    #[error(transparent)]
    Access(#[from] AccessError),
    /// A record cannot be read.
    #[error(transparent)]
    View(#[from] ViewError),
    /// The records in clear cannot be read.
    #[error("read the seal records")]
    Record(#[from] RecordError),
    /// The keys, or the attempt, were changed by somebody else meanwhile.
    #[error("somebody else changed the keys or the attempt meanwhile: look at its state, and try again")]
    Conflict,
    /// No leader was found in time.
    #[error("no leader")]
    NoLeader,
    /// The disk of this node or of the leader is almost full.
    #[error("the disk is almost full")]
    DiskFull,
    /// It is written in a way that not every member reads yet: nothing was written.
    #[error(transparent)]
    FeatureLevel(raft::LevelTooLow),
    /// It may take effect, now or later.
    #[error("whether it was done is unknown (look at its state): {0}")]
    Indeterminate(String),
}

fn operation_text(act: KeyOperation) -> &'static str {
    match act {
        KeyOperation::Rekey => "a rekey",
        KeyOperation::GenerateRoot => "the generation of a root token",
        KeyOperation::Seals => "a change of the seals",
    }
}

impl From<CommitError> for KeyOperationError {
    fn from(error: CommitError) -> KeyOperationError {
        match error {
            CommitError::Sealed => KeyOperationError::Access(AccessError::Sealed),
            CommitError::Conflict => KeyOperationError::Conflict,
            CommitError::TooLarge(_) => KeyOperationError::DetailsTooLarge,
            CommitError::Table(error) => KeyOperationError::View(ViewError::Table(error)),
            CommitError::NoLeader => KeyOperationError::NoLeader,
            CommitError::DiskFull => KeyOperationError::DiskFull,
            CommitError::FeatureLevel(error) => KeyOperationError::FeatureLevel(error),
            CommitError::Indeterminate(why) => KeyOperationError::Indeterminate(why),
            CommitError::Stopped => KeyOperationError::Indeterminate("the node is stopping".into()),
        }
    }
}

impl From<NextError> for KeyOperationError {
    fn from(error: NextError) -> KeyOperationError {
        match error {
            NextError::NoStaticKey(key_id) => KeyOperationError::NoStaticKey { key_id },
            NextError::UnknownKind(seal) => KeyOperationError::UnknownKind { id: seal.id, kind: seal.kind },
            NextError::Seal(error) => KeyOperationError::Seal(error),
        }
    }
}

impl From<ProposeError> for KeyOperationError {
    fn from(error: ProposeError) -> KeyOperationError {
        crate::rotation::commit_error(error).into()
    }
}

/// Everything that a key operation goes by, at one applied state.
struct AppliedState {
    view: View,
    records: Records,
}

impl Barrier {
    /// The attempt at `act` that is under way, if any.
    pub async fn attempt(&self, act: KeyOperation) -> Result<Option<AttemptStatus>, KeyOperationError> {
        let state = self.state().await?;
        match read_attempt(&state.view, act)? {
            Some(attempt) => self.status_of(attempt, &state).await.map(Some),
            None => Ok(None),
        }
    }

    /// Starts one. Who may do so is for the caller to check.
    pub async fn start_attempt(&self, act: KeyOperation, details: Vec<u8>, started_by: &str) -> Result<AttemptStatus, KeyOperationError> {
        self.begin_attempt(act, &details, false, started_by).await
    }

    /// As [`Barrier::start_attempt`], of a rekey after which every record is put under new keys ([`Barrier::request_reencryption`]).
    pub async fn start_rekey_and_reencryption(&self, details: Vec<u8>, started_by: &str) -> Result<AttemptStatus, KeyOperationError> {
        self.require_reencryption_level().map_err(KeyOperationError::FeatureLevel)?;
        self.begin_attempt(KeyOperation::Rekey, &details, true, started_by).await
    }

    /// Retried when it conflicts with a change of the keys. The retry finds an attempt that another caller has started meanwhile.
    async fn begin_attempt(
        &self,
        act: KeyOperation,
        details: &[u8],
        reencrypts: bool,
        started_by: &str,
    ) -> Result<AttemptStatus, KeyOperationError> {
        for _ in 1..STARTS_MAX {
            match self.begin_attempt_once(act, details.to_vec(), reencrypts, started_by).await {
                Err(KeyOperationError::Conflict) => {}
                begun => return begun,
            }
        }
        self.begin_attempt_once(act, details.to_vec(), reencrypts, started_by).await
    }

    async fn begin_attempt_once(
        &self,
        act: KeyOperation,
        details: Vec<u8>,
        reencrypts: bool,
        started_by: &str,
    ) -> Result<AttemptStatus, KeyOperationError> {
        if details.len() > DETAILS_BYTES_MAX {
            return Err(KeyOperationError::DetailsTooLarge);
        }
        let state = self.state().await?;
        if let Some(attempt) = read_attempt(&state.view, act)? {
            return Err(KeyOperationError::UnderWay { act, started_by: attempt.started_by });
        }
        let mut attempt = Attempt {
            act,
            nonce: uuid::Builder::from_random_bytes(generate_bytes(&*self.inner.rng)).into_uuid(),
            started: self.inner.clock.now(),
            started_by: started_by.to_owned(),
            details,
            verification_nonce: None,
            reencrypts,
            revision: Revision::ABSENT,
            unknown_fields: None,
        };
        let mut plan = Plan::new();
        attempt.plan(&mut plan);
        attempt.revision = self.change(&state, &plan, Vec::new(), Vec::new()).await?;
        let entry = Entry::new(journal::Act::AttemptStarted { attempt: act.journalled() });
        self.journal(entry.nonce(&attempt.nonce.to_string()).actor(started_by));
        self.status_of(attempt, &state).await
    }

    /// Ends an attempt and throws its shares away; new shares that were given out open nothing any more. Without a nonce, whichever it is.
    /// Who may do so is for the caller to check.
    pub async fn cancel_attempt(&self, act: KeyOperation, nonce: Option<Uuid>, by: &str) -> Result<(), KeyOperationError> {
        let state = self.state().await?;
        let Some(attempt) = read_attempt(&state.view, act)? else { return Ok(()) };
        if nonce.is_some_and(|nonce| nonce != attempt.nonce) {
            return Err(KeyOperationError::OtherNonce);
        }
        let mut plan = Plan::new();
        plan.expect(act.name(), attempt.revision);
        plan.delete(act.name());
        let cancelled = stored::CancelledAttempt {
            unknown_fields: None,
            nonce: attempt.nonce.as_bytes().to_vec(),
            started_by: attempt.started_by.clone(),
            cancelled_ms: self.inner.clock.now().0,
            cancelled_by: by.to_owned(),
        };
        plan.put(act.cancelled_name(), SecretBytes::from(cancelled.encode_to_vec()));
        let mut writes = Vec::new();
        let mut expectations = Vec::new();
        if act == KeyOperation::Rekey && state.records.seals.has_next() {
            let seals = self.keys().with_all(|held| state.records.seals.without_next(held.keyring_key)).ok_or(AccessError::Sealed)?;
            writes.push(seals_write(&seals));
            expectations = state.records.expectations();
        }
        self.change(&state, &plan, expectations, writes).await?;
        self.reset_everywhere(act.purpose(attempt.nonce)).await;
        if let Some(nonce) = attempt.verification_nonce {
            self.reset_everywhere(Purpose::Operation(purpose::Act::Verify, nonce)).await;
        }
        let entry = Entry::new(journal::Act::AttemptCancelled { attempt: act.journalled() });
        self.journal(entry.nonce(&attempt.nonce.to_string()).actor(by));
        Ok(())
    }

    /// Takes a share for an attempt.
    pub async fn enter_share_for(&self, act: KeyOperation, nonce: Uuid, share: Share) -> Result<Step, KeyOperationError> {
        let state = self.state().await?;
        let attempt = read_attempt(&state.view, act)?.ok_or(KeyOperationError::NotUnderWay { act })?;
        if attempt.nonce != nonce {
            return Err(KeyOperationError::OtherNonce);
        }
        if attempt.verification_nonce.is_some() {
            return Err(KeyOperationError::Verifying);
        }
        let entered = self.enter(act.purpose(nonce), share, &UnsealOptions::default()).await?;
        match entered.root {
            Some(root) => Ok(Step::Proven(Proof { attempt, root })),
            None if entered.has_ended => self.check_finished(act, nonce).await.map(|()| Step::Finished),
            None => Ok(Step::Waiting(Box::new(self.status_of(attempt, &state).await?))),
        }
    }

    /// Of an attempt that has ended: an error if it was cancelled.
    async fn check_finished(&self, act: KeyOperation, nonce: Uuid) -> Result<(), KeyOperationError> {
        match read_cancelled(&self.state().await?.view, act)? {
            Some(cancelled) if cancelled.nonce == nonce => Err(KeyOperationError::Cancelled { by: cancelled.cancelled_by }),
            _ => Ok(()),
        }
    }

    /// Draws a new seal key and a new root key, and splits the former. The new shares open the cluster from now on, beside the old ones; they
    /// are in force when a quorum of them has come back ([`Barrier::verify_share_of_rekey`], or an unseal).
    ///
    /// When the call is dropped half-way, or its answer is lost, cancel the attempt: the old shares stay in force.
    pub async fn rekey(&self, proof: &Proof, split: &NewSplit) -> Result<NewShares, KeyOperationError> {
        self.rekey_with(proof, split, |_| Plan::new()).await
    }

    /// As [`Barrier::rekey`], and what `keep` plans for the new shares is written with them, all or nothing: the same shares encrypted to
    /// their holders, say. Its names are those of a view of everything.
    pub async fn rekey_with(
        &self,
        proof: &Proof,
        split: &NewSplit,
        keep: impl FnOnce(&[Share]) -> Plan + Send,
    ) -> Result<NewShares, KeyOperationError> {
        let state = self.state().await?;
        let (rng, configured) = (&*self.inner.rng, &self.inner.opening.seals);
        let (seals, shares) = state.records.seals.with_next(&proof.root, split, configured, self.inner.clock.now(), rng).await?;
        seals.check(&proof.root.derive_keyring_key())?;
        self.vouched(&state.records)?;
        let verification_nonce = uuid::Builder::from_random_bytes(generate_bytes(rng)).into_uuid();
        let attempt = Attempt { verification_nonce: Some(verification_nonce), ..proof.attempt.clone() };
        let mut plan = keep(&shares);
        attempt.plan(&mut plan);
        self.change(&state, &plan, state.records.expectations(), vec![seals_write(&seals)]).await?;
        self.wipe_shares(proof.attempt.purpose());
        let (shares_count, threshold) = (split.quorum().shares(), split.quorum().threshold());
        let entry = Entry::new(journal::Act::AttemptStarted { attempt: journal::Attempt::RekeyVerification });
        let entry = entry.nonce(&verification_nonce.to_string());
        self.journal(entry.outcome(format!("{shares_count} new shares, of which {threshold} have to come back, were given out")));
        Ok(NewShares { shares, verification_nonce })
    }

    /// Takes a new share that comes back. With the last one that is needed the new shares are in force, and the old ones open nothing.
    pub async fn verify_share_of_rekey(&self, verification_nonce: Uuid, share: Share) -> Result<Verified, KeyOperationError> {
        let state = self.state().await?;
        let attempt = read_attempt(&state.view, KeyOperation::Rekey)?.ok_or(KeyOperationError::NotUnderWay { act: KeyOperation::Rekey })?;
        match attempt.verification_nonce {
            None => return Err(KeyOperationError::NotVerifying),
            Some(nonce) if nonce != verification_nonce => return Err(KeyOperationError::OtherNonce),
            Some(_) => {}
        }
        let entered = self.enter(Purpose::Operation(purpose::Act::Verify, verification_nonce), share, &UnsealOptions::default()).await?;
        match entered.root {
            Some(next_root) => {
                self.promote(&next_root).await?;
                Ok(Verified::InForce)
            }
            None if entered.has_ended => {
                self.check_finished(KeyOperation::Rekey, attempt.nonce).await?;
                // Under way still, it asks for all new shares again.
                match read_attempt(&self.state().await?.view, KeyOperation::Rekey)? {
                    Some(now) if now.nonce == attempt.nonce => Err(KeyOperationError::OtherNonce),
                    _ => Ok(Verified::InForce),
                }
            }
            None => Ok(Verified::Waiting(Box::new(self.status_of(attempt, &state).await?))),
        }
    }

    /// Throws the new shares that have come back away, and asks for all of them again under a new nonce.
    pub async fn restart_verification(&self, verification_nonce: Option<Uuid>, by: &str) -> Result<AttemptStatus, KeyOperationError> {
        let state = self.state().await?;
        let attempt = read_attempt(&state.view, KeyOperation::Rekey)?.ok_or(KeyOperationError::NotUnderWay { act: KeyOperation::Rekey })?;
        let known = attempt.verification_nonce.ok_or(KeyOperationError::NotVerifying)?;
        if verification_nonce.is_some_and(|nonce| nonce != known) {
            return Err(KeyOperationError::OtherNonce);
        }
        let nonce = uuid::Builder::from_random_bytes(generate_bytes(&*self.inner.rng)).into_uuid();
        let mut attempt = Attempt { verification_nonce: Some(nonce), ..attempt };
        let mut plan = Plan::new();
        attempt.plan(&mut plan);
        attempt.revision = self.change(&state, &plan, Vec::new(), Vec::new()).await?;
        self.reset_everywhere(Purpose::Operation(purpose::Act::Verify, known)).await;
        let entry = Entry::new(journal::Act::AttemptStarted { attempt: journal::Attempt::RekeyVerification }).nonce(&nonce.to_string());
        self.journal(entry.actor(by).outcome("begun anew: the new shares that had come back were thrown away"));
        self.status_of(attempt, &state).await
    }

    /// Whether shares are asked for to this purpose.
    pub(crate) async fn wants(&self, purpose: Purpose) -> Wanted {
        let act = match purpose {
            Purpose::Unseal | Purpose::Operation(purpose::Act::Unseal, _) => return Wanted::Yes,
            Purpose::Operation(purpose::Act::Rekey | purpose::Act::Verify, _) => KeyOperation::Rekey,
            Purpose::Operation(purpose::Act::GenerateRoot, _) => KeyOperation::GenerateRoot,
            Purpose::Operation(purpose::Act::Seals, _) => KeyOperation::Seals,
        };
        let Ok(view) = self.view().await else { return Wanted::Unknown };
        match read_attempt(&view, act) {
            Ok(Some(attempt)) if attempt.purpose() == purpose => Wanted::Yes,
            Ok(_) => Wanted::No,
            Err(_) => Wanted::Unknown,
        }
    }

    /// Puts the next seals, whose shares have come back, in force, and a new value key with them: who had the old shares and reads a later copy of the
    /// data finds what is written from now on closed. Done already is done.
    pub(crate) async fn promote(&self, next_root: &RootKey) -> Result<(), KeyOperationError> {
        loop {
            let state = self.state().await?;
            let Some(seals) = state.records.seals.promoted(next_root) else { return Ok(()) };
            let (cluster, next) = (state.records.seals.cluster_id, next_root.derive_keyring_key());
            seals.check(&next)?;
            let (now, rng) = (self.inner.clock.now(), &*self.inner.rng);
            let resealed = |held: crate::keys::Held<'_>| Keyring::resealed(held.keyring_key, &next, cluster, &state.records.keyring, rng);
            let keyring = self.keys().with_all(resealed).ok_or(AccessError::Sealed)??;
            let keyring = Keyring::rotated(&next, cluster, &keyring, now, rng)?;
            let proof_key = self.proof_key_of(&next, cluster, &keyring, state.view.table())?;
            let mut plan = Plan::new();
            let attempt = read_attempt(&state.view, KeyOperation::Rekey)?;
            if let Some(attempt) = &attempt {
                plan.expect(KeyOperation::Rekey.name(), attempt.revision);
                plan.delete(KeyOperation::Rekey.name());
                if attempt.reencrypts {
                    self.plan_reencryption(&state.view, &mut plan, &attempt.started_by)?;
                }
            }
            self.keys().expect_key(next_root.derive_keyring_key());
            let mut writes = vec![seals_write(&seals), Write { key: records::keyring_key(), value: Some(keyring.into()) }];
            writes.extend(proof_key);
            match self.change(&state, &plan, state.records.expectations(), writes).await {
                Ok(_) => {
                    attempt.iter().for_each(|attempt| self.wipe_shares(attempt.purpose()));
                    break;
                }
                Err(KeyOperationError::Conflict) => {}
                Err(error) => return Err(error),
            }
        }
        tracing::info!("the new shares are in force; the old ones open nothing any more");
        self.journal(Entry::new(journal::Act::AttemptCompleted { attempt: journal::Attempt::Rekey }));
        Ok(())
    }

    /// Has a seal in this node's configuration wrap the root key, for the first time or again.
    pub async fn add_seal(&self, proof: &Proof, id: &str) -> Result<(), KeyOperationError> {
        let state = self.state().await?;
        let mut plan = Plan::new();
        proof.spend(&mut plan);
        self.vouched(&state.records)?;
        let seal = self.inner.opening.seals.find(id).ok_or_else(|| KeyOperationError::UnknownStaticKey { key_id: id.to_owned() })?;
        let seals = self.with_seal(&state.records.seals, &proof.root, seal).await?;
        self.change(&state, &plan, state.records.expectations(), vec![seals_write(&seals)]).await?;
        self.wipe_shares(proof.attempt.purpose());
        self.journal(Entry::new(journal::Act::SealAdded { name: id.to_owned() }));
        Ok(())
    }

    /// Removes a seal, be it of a static key or of a kind that this release does not know; one that is not there stays so.
    pub async fn remove_seal(&self, proof: &Proof, key_id: &str) -> Result<(), KeyOperationError> {
        let state = self.state().await?;
        let mut plan = Plan::new();
        proof.spend(&mut plan);
        self.vouched(&state.records)?;
        let seals = state.records.seals.without(&proof.root.derive_keyring_key(), key_id);
        self.change(&state, &plan, state.records.expectations(), vec![seals_write(&seals)]).await?;
        self.wipe_shares(proof.attempt.purpose());
        self.journal(Entry::new(journal::Act::SealRemoved { name: key_id.to_owned() }));
        Ok(())
    }

    /// The seals with the root key wrapped by `seal`, if there is room for it.
    async fn with_seal(&self, seals: &Seals, root: &RootKey, seal: &dyn Seal) -> Result<Seals, KeyOperationError> {
        if seals.count_others(seal) >= SEALS_OF_ONE_KIND_MAX {
            return Err(KeyOperationError::TooManySeals { kind: seal.kind() });
        }
        Ok(seals.with_seal(root, seal, self.inner.clock.now(), &*self.inner.rng).await?)
    }

    /// Makes the seals those of this node's configuration: adds the current ones, removes what it says is disabled.
    pub(crate) async fn migrate(&self, root: &RootKey) -> Result<(), KeyOperationError> {
        let configured = &self.inner.opening.seals;
        self.change_seals(root, &configured.current, &configured.disabled).await
    }

    /// Wraps the root key with the key that follows the one by which `seal` has unsealed this node. Any other seal needs a quorum of shares.
    pub(crate) async fn add_successor(&self, root: &RootKey, seal: &dyn Seal) -> Result<(), KeyOperationError> {
        loop {
            let missing = self.inner.opening.seals.successors_missing_in(&self.state().await?.records.seals, seal);
            if missing.is_empty() {
                return Ok(());
            }
            // Another node that has restarted may do the same.
            match self.change_seals(root, &missing, &[]).await {
                Err(KeyOperationError::Conflict) => {}
                done => return done,
            }
        }
    }

    /// Sees to it that only the shares bring nodes in: in seals of earlier releases static keys do as well.
    pub(crate) async fn renew_join_key(&self, opened: &Opened) -> Result<(), KeyOperationError> {
        let state = self.state().await?;
        let Some(seals) = state.records.seals.with_join_key(opened) else { return Ok(()) };
        self.vouched(&state.records)?;
        self.change(&state, &Plan::new(), state.records.expectations(), vec![seals_write(&seals)]).await.map(drop)
    }

    /// Has `wanted` wrap the root key, and removes the seals of the ids `unwanted`, all or nothing.
    async fn change_seals(&self, root: &RootKey, wanted: &[Arc<dyn Seal>], unwanted: &[String]) -> Result<(), KeyOperationError> {
        let state = self.state().await?;
        self.vouched(&state.records)?;
        let mut seals = state.records.seals.clone();
        for seal in wanted {
            let wrapped = self.with_seal(&seals, root, &**seal).await;
            match &wrapped {
                Ok(_) => self.keep_health(&**seal, None),
                Err(KeyOperationError::Seal(error)) => self.keep_health(&**seal, Some(error.is_temporary())),
                Err(_) => {}
            }
            seals = wrapped?;
        }
        for id in unwanted {
            seals = seals.without(&root.derive_keyring_key(), id);
        }
        self.change(&state, &Plan::new(), state.records.expectations(), vec![seals_write(&seals)]).await?;
        tracing::info!(added = ?wanted.iter().map(|seal| seal.id()).collect::<Vec<_>>(), removed = ?unwanted, "the seals are changed");
        for seal in wanted {
            self.journal(Entry::new(journal::Act::SealAdded { name: seal.id().to_owned() }).outcome("done, by a migration"));
        }
        for name in unwanted.iter().cloned() {
            self.journal(Entry::new(journal::Act::SealRemoved { name }).outcome("done, by a migration"));
        }
        Ok(())
    }

    /// The seals as they are.
    pub async fn seals(&self) -> Result<SealsStatus, KeyOperationError> {
        let records = self.records().await?.ok_or(AccessError::Sealed)?;
        let (seals, times) = (&records.seals, self.times().await);
        let shamir = seals.status_of(Split::InForce).expect("parsed seals have shares").with_times(&times);
        let next = seals.status_of(Split::Next).map(|next| next.with_times(&times));
        Ok(SealsStatus {
            shamir,
            next,
            static_seals: seals.static_seals(),
            other_seals: seals.other_seals(),
            removed: seals.removed().to_vec(),
        })
    }

    /// When which share was last seen; nothing while the node is sealed.
    async fn times(&self) -> Times {
        match self.view().await {
            Ok(view) => crate::share_last_verified::read(&view).map(|(_, times)| times).unwrap_or_default(),
            Err(_) => Times::new(),
        }
    }

    /// Which share it is, if it is one of this cluster's. It is kept nowhere.
    pub async fn know_share(&self, share: &Share) -> Result<KnownShare, ShareError> {
        let records = self.records_for_share().await?;
        let number = share.number();
        let recognised =
            records.seals.recognise(share).map_err(|unrecognised| unrecognised.of_share(share, &records.seals)).inspect_err(|error| {
                self.journal(Entry::new(journal::Act::ShareRefused { reason: error.to_string() }).share(number, None));
            })?;
        self.note_verified(&records.seals, &recognised);
        let entry = Entry::new(journal::Act::ShareVerified).share(number, Some(&ShareDigest(recognised.digest)));
        self.journal(entry.holder(&recognised.holder));
        Ok(KnownShare { number, holder: recognised.holder, is_next: recognised.split == Split::Next, digest: recognised.digest })
    }

    /// Whether a share is none of this cluster's, as far as this node knows by itself. Asks nobody, and writes nothing down; before there are
    /// seals every share may be one.
    pub fn is_foreign(&self, share: &Share) -> bool {
        matches!(self.records_here(), Ok(Some(records)) if records.seals.recognise(share).is_err())
    }

    /// Writes down that somebody has entered as a share what is none: a slip of the hand, most likely.
    pub fn note_mistyped(&self, error: &ShareParseError) {
        self.journal(Entry::new(journal::Act::ShareRefused { reason: error.to_string() }));
    }

    async fn state(&self) -> Result<AppliedState, KeyOperationError> {
        let (view, records) = self.view_and_newest_keys().await?;
        Ok(AppliedState { view, records })
    }

    /// As [`Barrier::view_and_records`], once this node has the keys of these records. After a rekey that another node has finished it waits for
    /// them first: what is written to the keyring or the seals is encrypted and authenticated by the newest key.
    pub(crate) async fn view_and_newest_keys(&self) -> Result<(View, Records), KeyOperationError> {
        let deadline = tokio::time::Instant::now() + NEWEST_KEYS_MAX;
        loop {
            let found = self.view_and_records().await?;
            // A keyring is announced before anybody can read it.
            if !self.keys().is_behind() {
                return Ok(found);
            }
            let mut behind = self.keys().watch_behind();
            if tokio::time::timeout_at(deadline, behind.wait_for(|behind| !*behind)).await.is_err() {
                return Err(KeyOperationError::KeysNotHere);
            }
        }
    }

    /// The seals must be what an open node wrote before anything is built on them.
    fn vouched(&self, records: &Records) -> Result<(), KeyOperationError> {
        Ok(self.keys().with_all(|held| records.seals.check(held.keyring_key)).ok_or(AccessError::Sealed)??)
    }

    /// Carries a plan and writes in clear out as one. The revision of what was written.
    async fn change(
        &self,
        state: &AppliedState,
        plan: &Plan,
        mut expectations: Vec<Expectation>,
        writes: Vec<Write>,
    ) -> Result<Revision, KeyOperationError> {
        let mut batch = self.seal_counted(&state.view, plan).await?;
        if expectations.is_empty() {
            expectations.push(Expectation { key: records::epoch_key(), revision: state.records.epoch_revision });
        }
        batch.expectations.append(&mut expectations);
        batch.writes.extend(writes);
        let encoded: Bytes = batch.encode().map_err(|_| KeyOperationError::DetailsTooLarge)?;
        Ok(Revision::at(self.inner.raft.propose(encoded).await?))
    }

    async fn status_of(&self, attempt: Attempt, state: &AppliedState) -> Result<AttemptStatus, KeyOperationError> {
        let seals = &state.records.seals;
        let is_close = |cancelled: &CancelledAttempt| {
            let pause = attempt.started.0.saturating_sub(cancelled.cancelled.0);
            u128::from(pause) <= MISTAKEN_WITHIN.as_millis()
        };
        let cancelled_before = read_cancelled(&state.view, attempt.act)?.filter(is_close);
        let split = if attempt.verification_nonce.is_some() { Split::Next } else { Split::InForce };
        let purpose = attempt.purpose();
        let progress = match self.inner.members.coordinator() {
            Some(coordinator) => self.inner.members.peers.progress(coordinator, purpose.message()).await.unwrap_or_default(),
            None => self.peer_progress(purpose),
        };
        let quorum = seals.quorum_of(split).or(seals.quorum_of(Split::InForce)).expect("parsed seals have shares");
        Ok(AttemptStatus {
            attempt,
            cancelled_before,
            entered: progress.shares.into_iter().filter_map(|number| u8::try_from(number).ok()).collect(),
            needed: quorum.threshold(),
            split: seals.status_of(Split::InForce).expect("parsed seals have shares"),
            next: seals.status_of(Split::Next),
        })
    }
}

fn seals_write(seals: &Seals) -> Write {
    Write { key: records::seals_key(), value: Some(seals.encode()) }
}

impl Attempt {
    /// Writes its record, in place of the one that was read.
    fn plan(&self, plan: &mut Plan) {
        let record = stored::Attempt {
            nonce: self.nonce.as_bytes().to_vec(),
            started_ms: self.started.0,
            started_by: self.started_by.clone(),
            details: self.details.clone(),
            verification_nonce: self.verification_nonce.map(|nonce| nonce.as_bytes().to_vec()).unwrap_or_default(),
            reencrypts: self.reencrypts,
            unknown_fields: self.unknown_fields.clone(),
        };
        plan.expect(self.act.name(), self.revision);
        plan.put(self.act.name(), SecretBytes::from(record.encode_to_vec()));
    }
}

fn read_cancelled(view: &View, act: KeyOperation) -> Result<Option<CancelledAttempt>, ViewError> {
    let Some(value) = view.read(&act.cancelled_name())?.value else { return Ok(None) };
    // EXPOSE: the record is decoded.
    let record = stored::CancelledAttempt::decode(value.expose()).map_err(|_| ViewError::Malformed)?;
    Ok(Some(CancelledAttempt {
        nonce: Uuid::from_slice(&record.nonce).map_err(|_| ViewError::Malformed)?,
        started_by: record.started_by,
        cancelled: Timestamp(record.cancelled_ms),
        cancelled_by: record.cancelled_by,
    }))
}

fn read_attempt(view: &View, act: KeyOperation) -> Result<Option<Attempt>, ViewError> {
    let found = view.read(&act.name())?;
    let Some(value) = found.value else { return Ok(None) };
    // EXPOSE: the record is decoded.
    let record = stored::Attempt::decode(value.expose()).map_err(|_| ViewError::Malformed)?;
    let nonce = |bytes: &[u8]| Uuid::from_slice(bytes).map_err(|_| ViewError::Malformed);
    Ok(Some(Attempt {
        act,
        nonce: nonce(&record.nonce)?,
        started: Timestamp(record.started_ms),
        started_by: record.started_by,
        details: record.details,
        verification_nonce: if record.verification_nonce.is_empty() { None } else { Some(nonce(&record.verification_nonce)?) },
        reencrypts: record.reencrypts,
        revision: found.revision,
        unknown_fields: record.unknown_fields,
    }))
}
