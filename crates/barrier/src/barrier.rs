//! [`Barrier`]: starts and stops the parts, and lets the floors above read and write through the keys while they are open.
//!
//! Who the members are is [`Members`]' to say; shares come together in [`crate::ceremony`], keys come and go in [`crate::unseal`] and
//! [`crate::sealing`], and are changed in [`crate::key_operation`] and [`crate::rotation`].

use std::sync::Arc;
use std::time::Duration;

use crypto::{Quorum, Rng};
use proto::peer;
use raft::{ChangeError, HealthPolicy, MemberChange, MembersView, Raft, ReadError, watch};
use storage::TableView;
use storage::batch::EncodeError;
use tokio_util::sync::CancellationToken;
use tokio_util::task::TaskTracker;
use types::{Clock, ClusterId, FeatureLevel, Index, NodeId};

use crate::apply_observer::ApplyObserver;
use crate::catch_up::Challenges;
use crate::ceremony::driver::ShareError;
use crate::ceremony::{Event, Purpose};
use crate::journal::Entry;
use crate::key_operation::KeyOperationError;
use crate::keyring::Keyring;
use crate::keys::Keys;
use crate::level::{LevelStatus, RaiseError};
use crate::membership::Members;
use crate::peer_unseal::PeerUnseal;
use crate::peers::CeremonyPeers;
use crate::plan::Plan;
use crate::records::{self, RecordError, Records};
use crate::rotation::{EncryptionReserve, commit_error};
use crate::seal_health::HealthOfSeals;
use crate::seals::{ConfiguredSeals, Seals, Split};
use crate::share_last_verified::LastVerified;
use crate::view::View;

/// How long what is under way may take to come to its end when the node stops.
const ENDING_MAX: Duration = Duration::from_secs(10);

/// What a node tells of itself, besides what the barrier and Raft know.
#[derive(Debug, Clone)]
pub struct NodeFacts {
    /// Its id.
    pub node_id: NodeId,
    /// URL for clients.
    pub api_address: String,
    /// The software's version.
    pub version: String,
}

/// How a node opens itself, by its configuration.
#[derive(Default)]
pub struct Opening {
    /// Its seals.
    pub seals: ConfiguredSeals,
    /// Whether open peers open it, and it them; `None`: neither.
    pub rejoin: Option<PeerUnseal>,
}

/// What a barrier is made of.
pub struct Parts {
    /// A started Raft.
    pub raft: Raft,
    /// The observer that this Raft was started with.
    pub apply_observer: Arc<ApplyObserver>,
    /// The way to the other nodes.
    pub peers: Arc<dyn CeremonyPeers>,
    /// Draws keys and nonces.
    pub rng: Arc<dyn Rng>,
    /// Tells the time.
    pub clock: Arc<dyn Clock>,
    /// What this node tells of itself.
    pub facts: NodeFacts,
    /// How it opens itself.
    pub opening: Opening,
    /// In place of the rotation policy's count, and with no least value: for tests of rotation.
    pub operations_max: Option<u64>,
    /// How long every member must have known a higher feature level before the cluster is raised to it by itself; `None`: never.
    pub raise_after: Option<Duration>,
}

/// The parts of a barrier. What only one of them needs is private to it.
pub(crate) struct Inner {
    pub(crate) raft: Raft,
    /// Holds the keys while the node is open, the ceremonies and the journal.
    pub(crate) apply_observer: Arc<ApplyObserver>,
    pub(crate) members: Members,
    pub(crate) rng: Arc<dyn Rng>,
    pub(crate) clock: Arc<dyn Clock>,
    pub(crate) opening: Opening,
    pub(crate) health_of_seals: HealthOfSeals,
    pub(crate) encryption_reserve: EncryptionReserve,
    /// Held while this node sends its shares to the coordinator: one task at a time.
    pub(crate) submission_turn: tokio::sync::Mutex<()>,
    pub(crate) challenges: Challenges,
    /// Which shares were seen to be right.
    pub(crate) last_verified: LastVerified,
    /// Shares that are to undo a forced restore.
    pub(crate) undoing: crate::undo::Entered,
    raise_after: Option<Duration>,
    pub(crate) tasks: TaskTracker,
    pub(crate) stop: CancellationToken,
}

/// The barrier of this node. Cheap to clone; ends with [`Barrier::shutdown`].
#[derive(Clone)]
pub struct Barrier {
    pub(crate) inner: Arc<Inner>,
}

/// How the cluster is sealed, and how far the ceremony has come.
#[derive(Debug, Clone)]
pub struct SealStatus {
    /// Whether the cluster has keys.
    pub initialized: bool,
    /// Whether this node is sealed.
    pub sealed: bool,
    /// `None` before init.
    pub quorum: Option<Quorum>,
    /// Distinct shares entered so far, anywhere in the cluster.
    pub progress: u8,
    /// Their numbers.
    pub entered: Vec<u8>,
    /// Whether this node's configuration asks for other seals than there are.
    pub migration: bool,
    /// Names the attempt; empty while there is none.
    pub nonce: String,
    /// `None` before init.
    pub cluster: Option<(ClusterId, String)>,
    /// Told only in the answer to a share that was entered while this node is open: the other members that are sealed, or that the share may be
    /// for and that do not answer.
    pub sealed_members: Vec<NodeId>,
}

/// Why a view cannot be had.
#[derive(Debug, thiserror::Error)]
pub enum AccessError {
    /// The barrier is sealed.
    #[error("sealed")]
    Sealed,
    /// No linearizable read.
    #[error(transparent)]
    Read(#[from] ReadError),
}

/// Why a plan was not carried out, or why nobody can say whether it was.
#[derive(Debug, thiserror::Error)]
pub enum CommitError {
    /// The barrier is sealed; nothing was written.
    #[error("sealed")]
    Sealed,
    /// Something it was made from has changed; nothing was written. Make the plan again from a fresh view.
    #[error("conflict")]
    Conflict,
    /// It is larger than an entry may be; nothing was written.
    #[error("the write is too large")]
    TooLarge(#[from] EncodeError),
    /// The table cannot be read; nothing was written.
    #[error("read the table")]
    Table(#[from] storage::table::ReadError),
    /// No leader was found in time; nothing was written.
    #[error("no leader")]
    NoLeader,
    /// The disk of this node or of the leader is almost full; nothing was written.
    #[error("the disk is almost full")]
    DiskFull,
    /// It is written in a way that not every member reads yet; nothing was written.
    #[error(transparent)]
    FeatureLevel(raft::LevelTooLow),
    /// It may take effect, now or later.
    #[error("the fate of the write is unknown: {0}")]
    Indeterminate(String),
    /// Raft has ended; the process is about to.
    #[error("raft has stopped")]
    Stopped,
}

impl SealStatus {
    /// Shows the progress of the ceremony. The new shares of a rekey that come first are counted by their own quorum.
    pub(crate) fn take(&mut self, progress: peer::Progress, seals: Option<&Seals>) {
        if let Some(seals) = seals
            && seals.id_of(Split::Next).is_some_and(|id| id == progress.split)
        {
            self.quorum = seals.quorum_of(Split::Next);
        }
        self.entered = progress.shares.into_iter().filter_map(|number| u8::try_from(number).ok()).collect();
        self.progress = u8::try_from(self.entered.len()).unwrap_or(u8::MAX);
        self.nonce = progress.nonce;
    }
}

impl Barrier {
    /// A sealed barrier.
    pub fn start(parts: Parts) -> Barrier {
        let Parts { raft, apply_observer, peers, rng, clock, facts, opening, operations_max, raise_after } = parts;
        let keys = Arc::clone(&apply_observer.keys);
        let members = Members { raft: raft.clone(), peers, facts, clock: Arc::clone(&clock), keys };
        let inner = Inner {
            raft,
            apply_observer,
            members,
            rng,
            clock,
            opening,
            health_of_seals: HealthOfSeals::default(),
            encryption_reserve: EncryptionReserve::new(operations_max),
            submission_turn: tokio::sync::Mutex::default(),
            challenges: Challenges::default(),
            last_verified: LastVerified::default(),
            undoing: crate::undo::Entered::default(),
            raise_after,
            tasks: TaskTracker::new(),
            stop: CancellationToken::new(),
        };
        let barrier = Barrier { inner: Arc::new(inner) };
        barrier.look_for_restore();
        let spawn = |task: fn(Barrier) -> futures::future::BoxFuture<'static, ()>| barrier.inner.tasks.spawn(task(barrier.clone()));
        spawn(|barrier| Box::pin(async move { barrier.follow_the_coordinator().await }));
        spawn(|barrier| Box::pin(async move { barrier.lead_open_only().await }));
        spawn(|barrier| Box::pin(async move { barrier.catch_up().await }));
        spawn(|barrier| Box::pin(async move { barrier.rotate_in_time().await }));
        spawn(|barrier| Box::pin(async move { barrier.raise_level_in_time().await }));
        spawn(|barrier| Box::pin(async move { barrier.record_verified().await }));
        spawn(|barrier| Box::pin(async move { barrier.check_log_when_open().await }));
        spawn(|barrier| {
            Box::pin(async move {
                barrier.unseal_by_seals().await;
                barrier.watch_seals().await;
            })
        });
        spawn(|barrier| Box::pin(async move { barrier.mark_open().await }));
        spawn(|barrier| Box::pin(async move { barrier.unseal_by_peers().await }));
        spawn(|barrier| Box::pin(async move { barrier.forget_removed().await }));
        spawn(|barrier| Box::pin(async move { barrier.finish_restore().await }));
        spawn(|barrier| Box::pin(async move { barrier.remove_left_over().await }));
        spawn(|barrier| Box::pin(async move { barrier.reencrypt_when_asked().await }));
        barrier
    }

    async fn raise_level_in_time(&self) {
        if let Some(after) = self.inner.raise_after {
            self.inner.members.raise_in_time(after, &self.inner.stop).await;
        }
    }

    /// Wipes the keys, lets what is under way come to its end, and stops Raft: without a quorum, what waits for one would else wait for ever.
    pub async fn shutdown(&self) {
        self.inner.stop.cancel();
        self.keys().seal();
        self.feed(Event::Sealed);
        self.inner.tasks.close();
        if tokio::time::timeout(ENDING_MAX, self.inner.tasks.wait()).await.is_err() {
            tracing::warn!("stopping without waiting longer for what this node had yet to write: is there a quorum?");
        }
        self.inner.raft.shutdown().await;
        self.inner.tasks.wait().await;
    }

    /// Whether the barrier is open, and every change of that.
    pub fn watch_open(&self) -> watch::Receiver<bool> {
        self.keys().watch()
    }

    /// Whether this node is sealed.
    pub fn is_sealed(&self) -> bool {
        !self.keys().is_open()
    }

    /// How the cluster is sealed, as far as this node knows; the progress is the coordinator's if it answers.
    pub async fn status(&self) -> Result<SealStatus, RecordError> {
        let records = self.records_here()?;
        let sealed = self.is_sealed();
        let mut status = SealStatus {
            initialized: records.is_some(),
            sealed,
            quorum: records.as_ref().map(|records| records.seals.quorum),
            progress: 0,
            entered: Vec::new(),
            migration: records.as_ref().is_some_and(|records| self.inner.opening.seals.differ_from(&records.seals)),
            nonce: String::new(),
            cluster: records.as_ref().map(|records| (records.seals.cluster_id, records.seals.cluster_name.clone())),
            sealed_members: Vec::new(),
        };
        if sealed && let Some(records) = &records {
            status.take(self.progress().await, Some(&records.seals));
        }
        Ok(status)
    }

    /// How far opening has come: the coordinator's word, or this node's own if that does not answer.
    pub(crate) async fn progress(&self) -> peer::Progress {
        match self.inner.members.coordinator() {
            Some(coordinator) => self.inner.members.peers.progress(coordinator, Purpose::Unseal.message()).await.ok(),
            None => None,
        }
        .unwrap_or_else(|| self.peer_progress(Purpose::Unseal))
    }

    /// Whether the cluster has keys: asks the leader if there is one, else answers from what this node has. Keys that were
    /// seen once stay, so that a node which has them needs nobody to ask.
    pub async fn is_initialized(&self) -> Result<bool, RecordError> {
        Ok(self.records_here()?.is_some() || self.records().await?.is_some())
    }

    /// Every record, as of now: what was acknowledged anywhere before this call is seen.
    pub async fn view(&self) -> Result<View, AccessError> {
        if self.is_sealed() {
            return Err(AccessError::Sealed);
        }
        let table = self.inner.raft.read().await?;
        Ok(View::new(table, Arc::clone(self.keys())))
    }

    /// As [`Barrier::view`], after the leader has asked a quorum, whatever the configuration says.
    pub async fn view_by_quorum(&self) -> Result<View, AccessError> {
        if self.is_sealed() {
            return Err(AccessError::Sealed);
        }
        let table = self.inner.raft.read_by(raft::ReadConsistency::Quorum).await?;
        Ok(View::new(table, Arc::clone(self.keys())))
    }

    /// Every record, but what was acknowledged within `staleness_max` may be lacking; and how old the state can be. Asks no other node where
    /// that is not needed.
    pub async fn view_stale(&self, staleness_max: Duration) -> Result<(View, Duration), AccessError> {
        if self.is_sealed() {
            return Err(AccessError::Sealed);
        }
        let (table, age) = self.inner.raft.read_stale(staleness_max).await?;
        Ok((View::new(table, Arc::clone(self.keys())), age))
    }

    /// Every record as this node has it: it may lie in the past. For what must not wait for a quorum, and needs none.
    pub fn view_here(&self) -> Result<View, AccessError> {
        if self.is_sealed() {
            return Err(AccessError::Sealed);
        }
        Ok(View::new(self.inner.raft.local()?, Arc::clone(self.keys())))
    }

    /// Carries a plan out, all or nothing, if everything it expects still holds. `view` is what it was made from; when the
    /// cluster was sealed since, nothing is written.
    ///
    /// When the call is dropped half-way, the plan may still be carried out.
    pub async fn commit(&self, view: &View, plan: &Plan) -> Result<Index, CommitError> {
        let Some(epoch) = view.epoch_expectation()? else {
            self.wait_for_new_keys().await;
            return Err(CommitError::Conflict);
        };
        let mut batch = self.seal_counted(view, plan).await?;
        batch.expectations.push(epoch);
        self.inner.raft.propose(batch.encode()?).await.map_err(commit_error)
    }

    /// Every record and the records in clear, at one state from which something may be written.
    pub(crate) async fn view_and_records(&self) -> Result<(View, Records), KeyOperationError> {
        loop {
            if self.is_sealed() {
                return Err(AccessError::Sealed.into());
            }
            let table = self.inner.raft.read().await.map_err(AccessError::from)?;
            let records = records::read(&*table)?.ok_or(AccessError::Sealed)?;
            if !records.writes_wait {
                return Ok((View::new(table, Arc::clone(self.keys())), records));
            }
            self.wait_for_new_keys().await;
        }
    }

    /// Borrows the keyring for one call; `None` when sealed.
    pub fn with_keyring<T>(&self, act: impl FnOnce(&Keyring) -> T) -> Option<T> {
        self.keys().with(act)
    }

    /// Compares what all replicas hold at one entry.
    ///
    /// # Errors
    /// The check was not committed.
    pub async fn check_replicas(&self) -> Result<raft::Check, CommitError> {
        self.inner.raft.check().await.map_err(commit_error)
    }

    /// Writes an act down ([`ApplyObserver::record`]).
    pub(crate) fn journal(&self, entry: Entry) {
        self.inner.apply_observer.record(entry);
    }

    pub(crate) fn keys(&self) -> &Arc<Keys> {
        &self.inner.apply_observer.keys
    }

    /// The records in clear as this node has them.
    pub(crate) fn records_here(&self) -> Result<Option<Records>, RecordError> {
        records::read_here(&self.inner.raft)
    }

    /// The newest records, or this node's own when there is no leader to ask.
    pub(crate) async fn records(&self) -> Result<Option<Records>, RecordError> {
        Ok(self.look_up_records(self.inner.raft.read()).await?.0)
    }

    /// The records by which a share is recognised.
    ///
    /// A seal that had no quorum may still be in this node's log. It has to take effect first, or it would undo the ceremony that follows it.
    pub(crate) async fn records_for_share(&self) -> Result<Records, ShareError> {
        let (records, are_newest) = self.look_up_records(self.inner.raft.read_after_pending()).await?;
        records.ok_or(if are_newest { ShareError::NotInitialized } else { ShareError::NoRecordsYet })
    }

    /// As [`Barrier::records`], by `read`, and whether there can be no newer ones.
    async fn look_up_records(
        &self,
        read: impl Future<Output = Result<Arc<dyn TableView>, ReadError>>,
    ) -> Result<(Option<Records>, bool), RecordError> {
        let raft = &self.inner.raft;
        if raft.status().members.is_empty() {
            // There is nobody to ask: this node belongs to no cluster yet, or is still finding out what it has lost.
            return Ok((self.records_here()?, raft.takes_part()));
        }
        match read.await {
            Ok(table) => Ok((records::read(&*table)?, true)),
            Err(_) => Ok((self.records_here()?, false)),
        }
    }
}

/// The members. Each call is `Members`'s.
impl Barrier {
    /// Whether this node leads, as far as it knows: it may not have heard yet that another one does.
    pub fn leads(&self) -> bool {
        self.inner.members.leads()
    }

    /// What another node asks: what this one has to tell of itself.
    pub fn peer_status(&self) -> peer::MemberStatus {
        self.inner.members.own_status()
    }

    /// What each member tells of itself, in the order of their ids; `None` for one that does not answer.
    pub async fn members(&self) -> Vec<(raft::MemberInfo, Option<peer::MemberStatus>)> {
        self.inner.members.answers().await
    }

    /// As [`Barrier::members`], and by how many milliseconds each one's clock is ahead of this node's, to within the time that its answer took; `None`
    /// for one that does not tell.
    pub async fn members_and_clocks(&self) -> Vec<(raft::MemberInfo, Option<peer::MemberStatus>, Option<i64>)> {
        self.inner.members.answers_and_clocks().await
    }

    /// The URL of the first member's API, in the order of their ids. Every node knows the same one.
    pub fn api_address(&self) -> String {
        let members = self.inner.raft.status().members;
        members.into_iter().min_by(|one, other| one.id.cmp(&other.id)).map(|info| info.member.api_address).unwrap_or_default()
    }

    /// Brings a change of the members about, wherever the leader is; should another lead, rather an open one.
    ///
    /// Dropped half-way, the change may be made in part or whole; asking again goes on.
    ///
    /// A node that is to be added and says that its release does not fit the cluster's feature level is refused. One that does not answer finds
    /// that out by itself, before it has changed anything.
    pub async fn change_members(&self, change: MemberChange, force: bool) -> Result<MembersView, ChangeError> {
        self.inner.members.change(change, force).await
    }

    /// The members as the leader sees them.
    pub async fn members_view(&self) -> Result<MembersView, ChangeError> {
        self.inner.raft.members().await
    }

    /// The members as this node sees them; `None` unless it leads.
    pub fn members_here(&self) -> Option<MembersView> {
        self.inner.raft.members_here()
    }

    /// By which rule members are healthy, while this node leads.
    pub fn set_health_policy(&self, policy: HealthPolicy) {
        self.inner.raft.set_health_policy(policy);
    }

    /// If this node leads, has another voter lead, rather an open one. Answers once another does.
    pub async fn step_down(&self) -> Result<(), ChangeError> {
        self.inner.members.step_down().await
    }

    /// Where the cluster stands, and what each member knows: asks all of them.
    pub async fn level_status(&self) -> LevelStatus {
        self.inner.members.level_status().await
    }

    /// Raises the cluster to `to`, or to the highest level that every member knows; returns the new level. A raise that changes nothing is an error only if older
    /// members block it.
    ///
    /// It takes an open node. From then on an older release starts on no member's data folder, and joins no more. When the call is dropped half-way, the level
    /// may be raised all the same.
    pub async fn raise_level(&self, to: Option<FeatureLevel>) -> Result<FeatureLevel, RaiseError> {
        self.inner.members.raise_level(to).await
    }
}
