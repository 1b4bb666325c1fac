//! How a node starts to take part in a cluster ([`Raft::begin`]). With an empty folder it forms a new cluster with the others, or rejoins one that has
//! gone on without it. It also rejoins if its state is older than the others have seen it (a disk image, a copy). It ends if another process runs in its
//! name.
//!
//! Always: a node that may have lost data answers no candidate, and stands for no election, until it has again everything that it may have acknowledged,
//! and every other voter has reported its term. (A voter that forgets allows two leaders in one term, or a leader that lacks acknowledged writes.) It
//! answers a leader only after that leader has agreed to send the log from the beginning: another leader takes a log that goes back for a broken
//! invariant, and ends. The data folder notes that the node rejoins before the first entry is taken, so that a restart half-way changes nothing.
//! Knows nothing of entries' content. For reasons and limits see `docs/adr/0018-lost-folders-and-quarantine.md`.

use std::collections::{BTreeMap, BTreeSet};
use std::fmt;
use std::io;
use std::sync::Arc;
use std::time::Duration;

use proto::peer;
use storage::datadir::{note_joining, note_rejoining};
use tokio::time::Instant;
use types::{Index, NodeId, Position, Term};

use crate::config::{KeyPin, Member};
use crate::handle::{BootstrapError, Core, Raft};
use crate::participation::{Part, Past};
use crate::peer_progress::Memory;

/// Pause between two rounds of asking.
const PAUSE: Duration = Duration::from_millis(100);
/// After so long without getting further, the leader is asked again to append something.
const NUDGE_INTERVAL: Duration = Duration::from_secs(5);
/// How long a node with state waits for a majority and the leader before it goes on with what it has: all whom it knows may have been replaced meanwhile.
const MAJORITY_WAIT_MAX: Duration = Duration::from_secs(30);
/// How often the traces say what is waited for.
const REPORT_INTERVAL: Duration = Duration::from_secs(10);

/// Why a node takes no part in the cluster. It abstains until it is started again.
#[derive(Debug, thiserror::Error)]
pub enum BeginError {
    /// The first membership was not written.
    #[error(transparent)]
    Bootstrap(#[from] BootstrapError),
    /// The data folder could not be marked: this node rejoins, or has caught up.
    #[error("note in the data folder that this node rejoins")]
    Note(#[source] io::Error),
    /// Another process answers at this node's address, by its certificate. This one has ended its Raft.
    #[error("another process runs in the name of {0}")]
    Twin(NodeId),
}

/// What a member answered.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
struct Answer {
    past: Past,
    term: Term,
}

/// What the answers so far say of the cluster.
#[derive(Debug, PartialEq, Eq)]
enum Verdict {
    /// Not enough have answered.
    Unknown,
    /// The cluster is new: nobody has had a leader.
    New,
    /// The cluster lives.
    Lives,
}

fn position(of: peer::Position) -> Position {
    Position { term: Term(of.term), index: Index(of.index) }
}

fn judge(answers: &BTreeMap<NodeId, Answer>, voters: usize) -> Verdict {
    if answers.values().any(|answer| matches!(answer.past, Past::Led | Past::Rejoining)) {
        Verdict::Lives
    } else if 2 * (answers.len() + 1) > voters {
        Verdict::New
    } else {
        Verdict::Unknown
    }
}

/// A leader's consent, and how far its log reached then: everything that was committed before.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
struct Grant {
    term: Term,
    last: Index,
}

/// What a node that rejoins waits for.
#[derive(Debug, Clone, PartialEq, Eq)]
enum Lacks {
    Grant,
    Answers(Vec<NodeId>),
    /// So many of so many voters have lost their folders: what only they had acknowledged is gone.
    Majority {
        lost: usize,
        voters: usize,
    },
    NewerLeader(Term),
    Entries {
        applied: Option<Index>,
        wanted: Index,
    },
}

impl fmt::Display for Lacks {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        match self {
            Lacks::Grant => f.write_str("no leader answers"),
            Lacks::Answers(from) => {
                f.write_str("no answer yet from ")?;
                from.iter().enumerate().try_for_each(|(at, id)| write!(f, "{}{id}", if at == 0 { "" } else { ", " }))
            }
            Lacks::Majority { lost, voters } => write!(
                f,
                "{lost} of {voters} voters have lost their folders: writes may be lost that were acknowledged, and no election is safe \
                 (bring a lost folder back, or restore a snapshot into a new cluster)"
            ),
            Lacks::NewerLeader(term) => write!(f, "a member knows of term {}, and its leader has not answered", term.0),
            Lacks::Entries { applied, wanted } => {
                write!(f, "applied {} of {wanted}", applied.map_or_else(|| "nothing".to_owned(), |applied| applied.to_string()))
            }
        }
    }
}

/// Whether a node that rejoins may vote again: all that it may have acknowledged before is here again or with those it hears,
/// and it follows a leader of a term in which, and before which, it cannot have voted for another.
fn lacks(
    answers: &BTreeMap<NodeId, Answer>,
    others: &BTreeSet<NodeId>,
    grant: Option<Grant>,
    term: Term,
    applied: Option<Index>,
) -> Option<Lacks> {
    let missing: Vec<NodeId> = others.iter().filter(|id| !answers.contains_key(*id)).cloned().collect();
    if !missing.is_empty() {
        return Some(Lacks::Answers(missing));
    }
    let heard = || others.iter().filter_map(|id| answers.get(id));
    let voters = others.len() + 1;
    let lost = 1 + heard().filter(|answer| matches!(answer.past, Past::Empty | Past::Rejoining)).count();
    // Every quorum that committed something must have a member that remembers it.
    if lost > voters / 2 {
        return Some(Lacks::Majority { lost, voters });
    }
    let Some(grant) = grant else { return Some(Lacks::Grant) };
    let newest = heard().map(|answer| answer.term).max().unwrap_or(Term(0));
    if newest > grant.term || term < grant.term {
        return Some(Lacks::NewerLeader(newest.max(grant.term)));
    }
    (applied < Some(grant.last)).then_some(Lacks::Entries { applied, wanted: grant.last })
}

impl Core {
    /// Waits until a committed membership names this node by `key`.
    async fn await_own_membership(&self, key: KeyPin) -> Result<(), BeginError> {
        let is_named = || {
            let metrics = self.cluster.metrics();
            metrics.committed_membership_config.get_node(self.cluster.node_id()).is_some_and(|member| member.key == Some(key))
        };
        while !is_named() {
            if !self.tasks.sleep(PAUSE).await {
                return Err(BeginError::Bootstrap(BootstrapError::Stopped));
            }
        }
        self.data_folder.run(|disk, folder| note_joining(disk, folder, None)).await.map_err(BeginError::Note)
    }

    async fn note_rejoining(&self, rejoining: bool) -> Result<(), BeginError> {
        self.data_folder.run(move |disk, folder| note_rejoining(disk, folder, rejoining)).await.map_err(BeginError::Note)
    }
}

impl Raft {
    /// Takes part in the cluster that this node knows or, if it has no state, in that of `members`, the first ones, this node among them. If there are
    /// none, the cluster is founded or joined later.
    ///
    /// A node with state asks the others whether they have seen a newer one; if not, it goes on. A node without state asks too: if none of the others has
    /// ever had a leader, they form the cluster. Otherwise the leader sends it the log from the beginning, and it does not vote until it has caught up.
    /// That takes as long as any other voter is away. The future ends when this node takes part in everything. A node that has to ask answers nobody from
    /// the call on, even before the future is first polled, and also after the future is dropped.
    pub fn begin(&self, members: BTreeMap<NodeId, Member>) -> impl Future<Output = Result<(), BeginError>> + Send + use<> {
        let raft = self.clone();
        let core = &self.core;
        if core.participation.part() == Part::Whole && !core.cluster.other_voters(&members).is_empty() {
            core.participation.set(Part::Waiting);
        }
        async move {
            let core = &raft.core;
            let has_lost = match core.participation.part() {
                Part::Whole => false,
                Part::Waiting if core.participation.is_pristine() => raft.find_out(&members).await != Verdict::New,
                Part::Waiting => raft.was_set_back().await?,
                Part::Rejoining { .. } => true,
                Part::Joining { key } => {
                    core.await_own_membership(key).await?;
                    false
                }
            };
            if has_lost {
                return raft.rejoin(&members).await;
            }
            core.participation.set(Part::Whole);
            if !members.is_empty() && core.cluster.status().members.is_empty() {
                raft.bootstrap(members).await?;
            }
            Ok(())
        }
    }

    /// Joins a cluster that has admitted this node by `key` and replicates to it from now on. The node votes, and follows the memberships in its log, only
    /// after one of them names it by that key. To be called before the cluster can reach the node.
    pub fn join(&self, key: KeyPin) -> io::Result<()> {
        let core = Arc::clone(&self.core);
        core.participation.set(Part::Joining { key });
        note_joining(&**core.data_folder.disk(), core.data_folder.path(), Some(&key.to_string()))?;
        self.core.tasks.spawn(async move {
            if let Err(error) = core.await_own_membership(key).await {
                return tracing::error!(%error, "this node does not vote: restart it");
            }
            core.participation.set(Part::Whole);
        });
        Ok(())
    }

    /// Whether this node is a member by the newest membership that it knows, unless that is older than its joining.
    pub fn is_member(&self) -> bool {
        !matches!(self.core.participation.part(), Part::Joining { .. }) && self.peer(self.node_id()).is_some()
    }

    /// Whether this node votes and answers every leader. If not, [`Raft::begin`] is still finding out what this node has lost, or getting it back.
    pub fn takes_part(&self) -> bool {
        self.core.participation.votes()
    }

    /// Whether this node is rejoining a cluster that has gone on without it. It does not vote meanwhile.
    pub fn is_rejoining(&self) -> bool {
        matches!(self.core.participation.part(), Part::Rejoining { .. })
    }

    /// Asks the others whether the cluster is new.
    async fn find_out(&self, members: &BTreeMap<NodeId, Member>) -> Verdict {
        let mut answers = BTreeMap::new();
        let Core { participation, cluster, .. } = &*self.core;
        while participation.part() == Part::Waiting {
            let others = cluster.other_voters(members);
            for (id, answer) in participation.ask(&others, false, false).await {
                answers.insert(id, Answer { past: answer.past().into(), term: Term(answer.term) });
            }
            match judge(&answers, others.len() + 1) {
                Verdict::Unknown => tokio::time::sleep(PAUSE).await,
                verdict => return verdict,
            }
        }
        Verdict::Lives
    }

    /// Whether another member has seen more of this node than it has. Waits for a majority: without one nobody could be elected either. Also waits
    /// for a leader that the others hear: only that one knows which entries this node has acknowledged.
    async fn was_set_back(&self) -> Result<bool, BeginError> {
        let Core { participation, cluster, replica, termination, .. } = &*self.core;
        let started = participation.started();
        let deadline = Instant::now() + MAJORITY_WAIT_MAX;
        let (mut heard, mut reported) = (BTreeSet::new(), Instant::now());
        while !cluster.is_removed() {
            let others = cluster.other_voters(&BTreeMap::new());
            // Its own address first: a copy that was set back as well must end, and must not get the log in the original's name.
            let asked: Vec<_> = cluster.peer(cluster.node_id()).into_iter().chain(others.iter().cloned()).collect();
            let mut leaders = BTreeSet::new();
            for (id, answer) in participation.ask(&asked, false, false).await {
                if id == *cluster.node_id() {
                    if ![0, started.0].contains(&answer.started_ms) {
                        let reason = format!(
                            "another process runs in the name of {id}, at its address and with its key: is this a copy of its folder?"
                        );
                        termination.end(reason).await;
                        return Err(BeginError::Twin(id));
                    }
                    continue;
                }
                let seen = Memory { term: Term(answer.seen_term), last: answer.seen_last.map(position) };
                let own = Memory { term: cluster.status().term, last: replica.last() };
                if own.lacks(seen) {
                    tracing::error!(member = %id, ?seen, ?own, "this node's disk was set back: another member has seen a newer state of it");
                    return Ok(true);
                }
                heard.insert(id);
                leaders.insert(answer.leader);
            }
            let missing: Vec<NodeId> = others.iter().map(|peer| peer.id.clone()).filter(|id| !heard.contains(id)).collect();
            if 2 * (heard.len() + 1) > others.len() + 1 && !missing.iter().any(|id| leaders.contains(id.as_str())) {
                break;
            }
            if Instant::now() >= deadline {
                tracing::warn!(
                    "could not check that this node has lost no data ({}): it votes anyway. If it was started from an old disk image, stop it and empty its data folder",
                    Lacks::Answers(missing)
                );
                break;
            }
            if reported.elapsed() >= REPORT_INTERVAL {
                tracing::info!(
                    "this node does not vote until the other members confirm that it has lost no data: {}",
                    Lacks::Answers(missing)
                );
                reported = Instant::now();
            }
            tokio::time::sleep(PAUSE).await;
        }
        Ok(false)
    }

    /// Gets the log again from the leader, and votes once nothing that this node has acknowledged can be missing.
    async fn rejoin(&self, members: &BTreeMap<NodeId, Member>) -> Result<(), BeginError> {
        let Core { participation, cluster, .. } = &*self.core;
        self.core.note_rejoining(true).await?;
        participation.set(Part::Rejoining { granted: None });
        tracing::error!(
            "this node has lost its data, or a part of it, and the cluster is in use: the leader sends it again, and this node does not vote until it has caught up"
        );
        let mut answers: BTreeMap<NodeId, Answer> = BTreeMap::new();
        let mut grant: Option<Grant> = None;
        let (mut nudged, mut reported) = (None::<Instant>, None::<Instant>);
        loop {
            let others = cluster.other_voters(members);
            let nudge = nudged.is_none_or(|at| at.elapsed() >= NUDGE_INTERVAL);
            for (id, answer) in participation.ask(&others, true, nudge).await {
                let term = Term(answer.term);
                if answer.granted && grant.is_none_or(|grant| grant.term < term) {
                    grant = Some(Grant { term, last: Index(answer.last) });
                    participation.set(Part::Rejoining { granted: Some(term) });
                    nudged = nudge.then(Instant::now);
                } else if answer.granted && nudge {
                    nudged = Some(Instant::now());
                }
                answers.insert(id, Answer { past: answer.past().into(), term });
            }
            let status = cluster.status();
            let ids = others.iter().map(|peer| peer.id.clone()).collect();
            match lacks(&answers, &ids, grant, status.term, status.applied) {
                None => break,
                Some(lacks) if reported.is_none_or(|at| at.elapsed() >= REPORT_INTERVAL) => {
                    match &lacks {
                        Lacks::Majority { .. } => tracing::error!("this node does not vote: {lacks}"),
                        _ => tracing::warn!("this node does not vote yet: {lacks}"),
                    }
                    reported = Some(Instant::now());
                }
                Some(_) => {}
            }
            tokio::time::sleep(PAUSE).await;
        }
        // From here on the leader must not accept a log that goes back.
        participation.ask(&cluster.other_voters(members), false, false).await;
        self.core.note_rejoining(false).await?;
        participation.set(Part::Whole);
        tracing::info!("caught up: this node votes again");
        Ok(())
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    fn id(name: &str) -> NodeId {
        NodeId::parse(name).expect("a node's id")
    }

    fn answers(of: &[(&str, Past, u64)]) -> BTreeMap<NodeId, Answer> {
        of.iter().map(|(name, past, term)| (id(name), Answer { past: *past, term: Term(*term) })).collect()
    }

    #[test]
    fn a_cluster_is_new_if_a_majority_has_never_had_a_leader() {
        for (of, voters, want) in [
            (&[][..], 3, Verdict::Unknown),
            (&[("n2", Past::Empty, 0)], 3, Verdict::New),
            (&[("n2", Past::Unled, 0)], 3, Verdict::New),
            (&[("n2", Past::Empty, 0)], 5, Verdict::Unknown),
            (&[("n2", Past::Led, 1)], 5, Verdict::Lives),
            (&[("n2", Past::Empty, 0), ("n3", Past::Led, 1)], 3, Verdict::Lives),
            (&[("n2", Past::Empty, 0), ("n3", Past::Rejoining, 0)], 3, Verdict::Lives),
        ] {
            assert_eq!(judge(&answers(of), voters), want, "{of:?} of {voters}");
        }
    }

    #[test]
    fn a_node_votes_again_only_when_nothing_it_acknowledged_can_be_missing() {
        let others: BTreeSet<_> = ["n2", "n3"].map(id).into();
        let grant = Some(Grant { term: Term(8), last: Index(90) });
        let both = [("n2", Past::Led, 8), ("n3", Past::Led, 7)];
        let ask = |of: &[(&str, Past, u64)], grant, term, applied| lacks(&answers(of), &others, grant, Term(term), applied);
        assert_eq!(ask(&both, grant, 8, Some(Index(90))), None);
        assert_eq!(ask(&both[..1], grant, 8, Some(Index(90))), Some(Lacks::Answers(vec![id("n3")])));
        assert_eq!(ask(&both, None, 8, Some(Index(90))), Some(Lacks::Grant));
        let entries = |applied| Some(Lacks::Entries { applied, wanted: Index(90) });
        assert_eq!(ask(&both, grant, 8, Some(Index(89))), entries(Some(Index(89))));
        assert_eq!(ask(&both, grant, 8, None), entries(None));
        // It may have voted for n3 in term 9.
        let higher = [("n2", Past::Led, 8), ("n3", Past::Led, 9)];
        assert_eq!(ask(&higher, grant, 8, Some(Index(90))), Some(Lacks::NewerLeader(Term(9))));
        assert_eq!(ask(&both, grant, 7, Some(Index(90))), Some(Lacks::NewerLeader(Term(8))));
        for past in [Past::Empty, Past::Rejoining] {
            let lost = [("n2", Past::Led, 8), ("n3", past, 0)];
            assert_eq!(ask(&lost, grant, 8, Some(Index(90))), Some(Lacks::Majority { lost: 2, voters: 3 }));
        }
    }

    #[test]
    fn two_of_five_may_be_lost_at_once() {
        let others: BTreeSet<_> = ["n2", "n3", "n4", "n5"].map(id).into();
        let grant = Some(Grant { term: Term(3), last: Index(9) });
        let mut of = vec![("n2", Past::Led, 3), ("n3", Past::Led, 3), ("n4", Past::Unled, 0), ("n5", Past::Empty, 0)];
        assert_eq!(lacks(&answers(&of), &others, grant, Term(3), Some(Index(9))), None);
        of[2] = ("n4", Past::Rejoining, 3);
        let majority = Some(Lacks::Majority { lost: 3, voters: 5 });
        assert_eq!(lacks(&answers(&of), &others, grant, Term(3), Some(Index(9))), majority);
    }
}
