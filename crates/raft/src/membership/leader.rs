//! [`MemberChanger`]: makes changes of the members and hands leadership over, while this node leads.
//!
//! Always: one change at a time; each step names the membership that it was planned from. The steps are planned in [`super::steps`].

use std::collections::{BTreeMap, BTreeSet};
use std::sync::atomic::{AtomicUsize, Ordering};
use std::sync::{Arc, Mutex, MutexGuard, PoisonError};
use std::time::Duration;

use futures::future::join_all;
use openraft::errors::{ChangeMembershipError, ClientWriteError, RaftError};
use openraft::raft::Precondition;
use openraft::{ChangeMembers, EntryPayload, Instant as _, ServerState};
use tokio::time::Instant;
use types::{Clock, Index, NodeId, Position, Term, Timestamp};

use super::health::HealthRecord;
use super::steps::{self, Known, Step};
use super::{
    CHANGE_MAX, CHANGES_WAITING_MAX, ChangeOptions, Health, HealthPolicy, Heirs, MemberChange, MemberFacts, MembersView, PROMOTION_LAG_MAX,
    REACHABLE_WITHIN, Refusal, RefusalKind,
};
use crate::cluster_view::{ClusterView, MemberInfo};
use crate::codec;
use crate::config::{LogId, Membership, TypeConfig};
use crate::handle::OpenRaft;
use crate::inbound;
use crate::lease::LeaderLease;
use crate::participation::Participation;
use crate::transport::Peer;

/// A voter that lacks more entries than this is not asked to take over: the cluster would take no writes until it has them.
const HEIR_LAG_MAX: u64 = 2_000;
/// How long a voter may take to lead before another one is asked to.
const HAND_OVER_MAX: Duration = Duration::from_secs(1);
/// When all were asked, so many election timeouts are waited for one of them: where timers are slow, so is an election.
const HAND_OVER_ELECTIONS: u32 = 3;
/// Voters that are asked to take over, at most.
const HEIRS_MAX: usize = 3;
/// Pause between two checks of a condition that a change waits for.
const CHECK_PAUSE: Duration = Duration::from_millis(20);
/// Pause between two requests to a learner that asks whether it would vote.
const QUESTION_PAUSE: Duration = Duration::from_millis(200);

/// A change as it comes to the leader.
pub(super) struct ChangeRequest {
    pub(super) change: MemberChange,
    pub(super) options: ChangeOptions,
    /// Whether a part of it may have been made already.
    pub(super) resumed: bool,
}

/// Why the leader stopped working at a change.
pub(super) enum Halt {
    /// It no longer leads. The new leader, if it knows.
    NotLeader(Option<NodeId>),
    Refused(Refusal),
    Unfinished(String),
    Stopped,
}

impl From<Refusal> for Halt {
    fn from(refusal: Refusal) -> Halt {
        Halt::Refused(refusal)
    }
}

/// Openraft's state at one moment, while this node leads.
struct LeaderMetrics {
    term: u64,
    last: Option<LogId>,
    effective: Arc<crate::config::StoredMembership>,
    /// Whether the effective membership is committed.
    is_settled: bool,
    contacts: BTreeMap<NodeId, Option<Duration>>,
    matched: BTreeMap<NodeId, Option<LogId>>,
}

impl LeaderMetrics {
    fn voters(&self) -> BTreeSet<NodeId> {
        self.effective.membership().voter_ids().collect()
    }

    fn lag(&self, id: &NodeId) -> u64 {
        let next = |position: Option<&LogId>| position.map_or(0, |position| position.index() + 1);
        next(self.last.as_ref()).saturating_sub(next(self.matched.get(id).and_then(Option::as_ref)))
    }

    fn is_reachable(&self, id: &NodeId) -> bool {
        self.contacts.get(id).copied().flatten().is_some_and(|contact| contact <= REACHABLE_WITHIN)
    }
}

/// Makes changes, one at a time, while this node leads.
pub(crate) struct MemberChanger {
    cluster: ClusterView,
    raft: OpenRaft,
    lease: LeaderLease,
    participation: Arc<Participation>,
    clock: Arc<dyn Clock>,
    /// Held by the change that is being made.
    turn: tokio::sync::Mutex<()>,
    /// Changes that wait for `turn`.
    waiting: AtomicUsize,
    health: Mutex<HealthRecord>,
}

impl MemberChanger {
    pub(crate) fn new(
        cluster: ClusterView,
        raft: OpenRaft,
        lease: LeaderLease,
        participation: Arc<Participation>,
        clock: Arc<dyn Clock>,
    ) -> MemberChanger {
        let (turn, waiting, health) = (tokio::sync::Mutex::default(), AtomicUsize::default(), Mutex::default());
        MemberChanger { cluster, raft, lease, participation, clock, turn, waiting, health }
    }

    fn health(&self) -> MutexGuard<'_, HealthRecord> {
        self.health.lock().unwrap_or_else(PoisonError::into_inner)
    }

    pub(super) fn set_health_policy(&self, policy: HealthPolicy) {
        self.health().policy = policy;
    }

    /// Judges the members' health again, if this node leads.
    pub(super) fn check_health(&self) {
        if self.view().is_none() {
            self.health().forget();
        }
    }

    /// `None` unless this node leads.
    fn leader_metrics(&self) -> Option<LeaderMetrics> {
        let metrics = self.cluster.metrics();
        if metrics.state != ServerState::Leader {
            return None;
        }
        let (heartbeat, replication) = (metrics.heartbeat.as_ref()?, metrics.replication.as_ref()?);
        // A leader's last entry is of its own term: it begins by writing one.
        let last = metrics.last_log_index.map(|index| codec::log_id_of(Position { term: Term(metrics.current_term), index: Index(index) }));
        let mut contacts: BTreeMap<_, _> = heartbeat.iter().map(|(id, at)| (id.clone(), at.map(|at| at.elapsed()))).collect();
        let mut matched = replication.clone();
        contacts.insert(self.cluster.node_id().clone(), Some(Duration::ZERO));
        matched.insert(self.cluster.node_id().clone(), last);
        Some(LeaderMetrics {
            term: metrics.current_term,
            last,
            is_settled: metrics.membership_config.log_id() == metrics.committed_membership_config.log_id(),
            effective: Arc::clone(&metrics.membership_config),
            contacts,
            matched,
        })
    }

    /// The members, if this node leads.
    pub(super) fn view(&self) -> Option<MembersView> {
        let metrics = self.leader_metrics()?;
        let voters = metrics.voters();
        let mut members: Vec<MemberFacts> = Vec::new();
        for (id, member) in metrics.effective.membership().nodes() {
            members.push(MemberFacts {
                info: MemberInfo { id: id.clone(), member: member.clone(), voter: voters.contains(id) },
                last_contact: metrics.contacts.get(id).copied().flatten(),
                matched: metrics.matched.get(id).and_then(Option::as_ref).map(codec::position_of),
                lag: metrics.lag(id),
                health: Health { healthy: false, since: Timestamp(0) },
            });
        }
        let mut view = MembersView {
            leader: self.cluster.node_id().clone(),
            term: Term(metrics.term),
            last: metrics.last.as_ref().map(codec::position_of),
            configured: metrics.effective.log_id().as_ref().map(codec::position_of),
            members,
        };
        self.health().judge(&mut view, self.clock.now());
        Some(view)
    }

    /// Makes a change.
    pub(super) async fn change(&self, request: &ChangeRequest) -> Result<(), Halt> {
        let deadline = Instant::now() + CHANGE_MAX;
        let _turn = self.take_turn(deadline).await?;
        let mut resumed = request.resumed;
        loop {
            let (metrics, known) = self.settled(deadline).await?;
            match steps::next(&request.change, &known, self.cluster.node_id(), resumed)? {
                Step::Done => return Ok(()),
                Step::HandOver { to } => {
                    let heirs = match to {
                        Some(to) => Heirs { prefer: vec![to], no_others: true },
                        None => Heirs { prefer: request.options.prefer.clone(), no_others: false },
                    };
                    // Force applies only to a voter that the operator has named.
                    self.hand_over(&heirs, request.options.force && heirs.no_others).await?;
                    return Err(Halt::NotLeader(self.cluster.leader()));
                }
                Step::Describe { id, member } => {
                    let change = ChangeMembers::SetNodes(BTreeMap::from([(id, member)]));
                    let written = self.raft.change_membership_if(change, true, [planned_from(&metrics)]);
                    written_in_time(written, deadline).await?;
                }
                Step::Append { mut voters, mut members } => {
                    let new = voters.difference(&known.voters).next().cloned();
                    if let Some(new) = new
                        && let Some(silent) = self.await_promotion(&new, request.options.force, deadline).await?
                    {
                        // The new voter need not wait for the one that it replaces: that one is removed first.
                        let MemberChange::Replace { old, .. } = &request.change else { return Err(abstains(&new, &silent).into()) };
                        if silent != [old.clone()] {
                            return Err(abstains(&new, &silent).into());
                        }
                        (voters, members) = (known.voters.clone(), known.members.clone());
                        voters.remove(old);
                        members.remove(old);
                    }
                    if !request.options.force && voters != known.voters {
                        self.await_quorum(&voters).await?;
                    }
                    let membership =
                        Membership::new(vec![voters], members).map_err(|error| Refusal::new(RefusalKind::Other, error.to_string()))?;
                    let written = self.raft.append_membership(membership, EntryPayload::Blank, [planned_from(&metrics)]);
                    written_in_time(written, deadline).await?;
                }
            }
            resumed = true;
        }
    }

    /// Waits until the changes before this one are done. Refuses if too many are waiting.
    async fn take_turn(&self, deadline: Instant) -> Result<tokio::sync::MutexGuard<'_, ()>, Halt> {
        struct Waiting<'a>(&'a AtomicUsize);
        impl Drop for Waiting<'_> {
            fn drop(&mut self) {
                self.0.fetch_sub(1, Ordering::AcqRel);
            }
        }
        let before = self.waiting.fetch_add(1, Ordering::AcqRel);
        let _waiting = Waiting(&self.waiting);
        if before >= CHANGES_WAITING_MAX {
            return Err(Refusal::new(RefusalKind::Busy, "too many changes of the members are waiting: try again later").into());
        }
        tokio::time::timeout_at(deadline, self.turn.lock()).await.map_err(|_| {
            Refusal::new(RefusalKind::Busy, "another change of the members is still being made: check the members, then try again").into()
        })
    }

    /// The membership, once it is committed and not joint.
    async fn settled(&self, deadline: Instant) -> Result<(LeaderMetrics, Known), Halt> {
        loop {
            let Some(metrics) = self.leader_metrics() else { return Err(Halt::NotLeader(self.cluster.leader())) };
            let membership = metrics.effective.membership();
            match (metrics.is_settled, membership.get_joint_config().as_slice()) {
                (true, [voters]) => {
                    let members = membership.nodes().map(|(id, member)| (id.clone(), member.clone())).collect();
                    let known = Known { voters: voters.clone(), members };
                    return Ok((metrics, known));
                }
                // An earlier leader began a joint change and did not complete it.
                (true, _) => {
                    let flat = ChangeMembers::AddVoterIds(BTreeSet::new());
                    let written = self.raft.change_membership_if(flat, true, [planned_from(&metrics)]);
                    written_in_time(written, deadline).await?;
                }
                (false, _) if Instant::now() >= deadline => {
                    return Err(Halt::Unfinished("the membership before this one is not committed: is there a quorum?".into()));
                }
                (false, _) => tokio::time::sleep(CHECK_PAUSE).await,
            }
        }
    }

    /// Refuses a set of voters of which too few can be reached. A new leader has not heard from them yet, and so checks for a while.
    async fn await_quorum(&self, voters: &BTreeSet<NodeId>) -> Result<(), Halt> {
        let patience = Instant::now() + REACHABLE_WITHIN;
        loop {
            let Some(metrics) = self.leader_metrics() else { return Err(Halt::NotLeader(self.cluster.leader())) };
            match steps::check_quorum(voters, &|id| metrics.is_reachable(id)) {
                Ok(()) => return Ok(()),
                Err(refusal) if Instant::now() >= patience => return Err(refusal.into()),
                Err(_) => tokio::time::sleep(CHECK_PAUSE).await,
            }
        }
    }

    /// Waits until a learner has caught up, and would vote. If the learner does not vote because it waits for answers of voters that cannot be reached,
    /// returns those voters: without them it would be a voter that answers no candidate.
    async fn await_promotion(&self, id: &NodeId, force: bool, deadline: Instant) -> Result<Option<Vec<NodeId>>, Halt> {
        // As in `await_quorum`.
        let patience = Instant::now() + REACHABLE_WITHIN;
        loop {
            let Some(metrics) = self.leader_metrics() else { return Err(Halt::NotLeader(self.cluster.leader())) };
            if force {
                return Ok(None);
            }
            let (lag, is_reachable) = (metrics.lag(id), metrics.is_reachable(id));
            let has_caught_up = is_reachable && lag <= PROMOTION_LAG_MAX;
            if has_caught_up {
                if self.would_lead(&metrics, id).await {
                    return Ok(None);
                }
                let silent: Vec<NodeId> = metrics.voters().into_iter().filter(|voter| !metrics.is_reachable(voter)).collect();
                if !silent.is_empty() && Instant::now() >= patience {
                    return Ok(Some(silent));
                }
            }
            let pause = if has_caught_up { QUESTION_PAUSE } else { CHECK_PAUSE };
            if Instant::now() + pause >= deadline {
                let text = match (is_reachable, has_caught_up) {
                    (_, true) => format!("{id} does not vote yet: it began with an empty folder, and asks every voter first (try again)"),
                    (true, false) => {
                        format!("{id} is catching up: it lacks {lag} entries, and may vote at {PROMOTION_LAG_MAX} (wait, and try again)")
                    }
                    (false, false) => {
                        format!("{id} cannot be reached: it lacks {lag} entries, and may vote at {PROMOTION_LAG_MAX} (wait, and try again)")
                    }
                };
                return Err(Refusal::new(RefusalKind::Behind, text).into());
            }
            tokio::time::sleep(pause).await;
        }
    }

    /// Whether a member can take leadership over, as it says itself.
    async fn would_lead(&self, metrics: &LeaderMetrics, id: &NodeId) -> bool {
        let Some(member) = metrics.effective.membership().get_node(id) else { return false };
        self.participation.would_lead(Arc::new(Peer { id: id.clone(), member: member.clone() })).await
    }

    /// Hands leadership over to the best-placed voter. Returns once this node knows that another one leads.
    pub(super) async fn hand_over(&self, heirs: &Heirs, force: bool) -> Result<(), Halt> {
        let Some(metrics) = self.leader_metrics() else { return Err(Halt::NotLeader(self.cluster.leader())) };
        let others: Vec<NodeId> = metrics.voters().into_iter().filter(|id| id != self.cluster.node_id()).collect();
        if others.is_empty() {
            let text = format!("{} is the only voter: add and promote another member first", self.cluster.node_id());
            return Err(Refusal::new(RefusalKind::LastVoter, text).into());
        }
        let is_heir = |id: &NodeId| !heirs.no_others || heirs.prefer.contains(id);
        let mut able: Vec<NodeId> = others.into_iter().filter(|id| is_heir(id) && (force || can_lead(&metrics, id))).collect();
        if !force {
            // One that does not vote ignores the request, and this node takes no writes from then on until another leads.
            let answers = join_all(able.iter().map(|id| self.would_lead(&metrics, id))).await;
            able = able.into_iter().zip(answers).filter_map(|(id, would_lead)| would_lead.then_some(id)).collect();
        }
        // Best first: preferred ones, then by how far they have come, then by their last answer.
        able.sort_by_key(|id| (!heirs.prefer.contains(id), metrics.lag(id), metrics.contacts.get(id).copied().flatten()));
        if able.is_empty() {
            let text = match (heirs.no_others, heirs.prefer.as_slice()) {
                (true, [only]) => {
                    format!("{only} cannot be reached, is far behind, or does not vote yet: start it, or wait until it has caught up")
                }
                _ => "no other voter can be reached and has come far enough to lead: start one, or wait until it has caught up".into(),
            };
            return Err(Refusal::new(RefusalKind::NoHeir, text).into());
        }
        for heir in able.into_iter().take(HEIRS_MAX) {
            tracing::info!(to = %heir, "handing leadership over");
            self.lease.transfer_to(heir.clone()).await.map_err(|_| Halt::Stopped)?;
            if tokio::time::timeout(HAND_OVER_MAX, self.until_other_leads()).await.is_ok() {
                return Ok(());
            }
            tracing::warn!(to = %heir, "did not take the leadership over in time");
        }
        let limit = Duration::from_millis(self.raft.config().election_timeout_max) * HAND_OVER_ELECTIONS;
        let taken = tokio::time::timeout(limit, self.until_other_leads()).await;
        taken.map_err(|_| Halt::Unfinished("nobody has taken the leadership over yet".into()))
    }

    async fn until_other_leads(&self) {
        let mut changes = self.cluster.changes();
        loop {
            if changes.borrow().current_leader.as_ref().is_some_and(|leader| leader != self.cluster.node_id()) {
                return;
            }
            if changes.changed().await.is_err() {
                return;
            }
        }
    }
}

fn planned_from(metrics: &LeaderMetrics) -> Precondition<TypeConfig> {
    Precondition::LastMembershipLogId { last_membership_log_id: *metrics.effective.log_id() }
}

/// Waits until a membership entry is committed. If it only came at the wrong moment, returns without an error, and the caller plans again.
async fn written_in_time<T>(
    written: impl Future<Output = Result<T, RaftError<TypeConfig, ClientWriteError<TypeConfig>>>>,
    deadline: Instant,
) -> Result<(), Halt> {
    let Ok(written) = tokio::time::timeout_at(deadline, written).await else {
        return Err(Halt::Unfinished("no quorum has confirmed it in time".into()));
    };
    match written.map_err(inbound::api_error) {
        Ok(_) => Ok(()),
        Err(None) => Err(Halt::Stopped),
        Err(Some(ClientWriteError::ForwardToLeader(forward))) => Err(Halt::NotLeader(forward.leader_id)),
        Err(Some(ClientWriteError::LogEntryDiscarded(_))) => Err(Halt::NotLeader(None)),
        Err(Some(
            ClientWriteError::PreconditionFailed(_)
            | ClientWriteError::ChangeMembershipError(ChangeMembershipError::InProgress(_) | ChangeMembershipError::UncommittedLeaderLog(_)),
        )) => {
            tokio::time::sleep(CHECK_PAUSE).await;
            if Instant::now() < deadline { Ok(()) } else { Err(Halt::Unfinished("the members kept changing".into())) }
        }
        Err(Some(ClientWriteError::ChangeMembershipError(error))) => Err(Refusal::new(RefusalKind::Other, error.to_string()).into()),
    }
}

/// The refusal of a voter that would answer no candidate until `silent` have answered it.
fn abstains(id: &NodeId, silent: &[NodeId]) -> Refusal {
    let silent = silent.iter().map(NodeId::as_str).collect::<Vec<_>>().join(", ");
    let text = format!("{id} began with an empty folder, and does not vote until {silent} has answered it: start {silent}, or remove it");
    Refusal::new(RefusalKind::Behind, text)
}

fn can_lead(metrics: &LeaderMetrics, id: &NodeId) -> bool {
    metrics.is_reachable(id) && metrics.lag(id) <= HEIR_LAG_MAX
}
