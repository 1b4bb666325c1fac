//! Ceremonies as a state machine: the shares that wait at this node for the rest of a quorum, to unseal or for a key operation. Events go in,
//! effects come out.
//!
//! Always: a share was recognised by its digest before it came, and counts once, for its own split and attempt only; fewer shares of one split than
//! its threshold open nothing; what was reset or has ended does not come back with a node that has not heard of it; a quorum for a key operation is
//! lent to one caller at a time.
//! Knows nothing of tasks, clocks, randomness, disks, addresses or keys: [`crate::unseal`] feeds the events and carries the effects out.

pub(crate) mod driver;
#[cfg(test)]
mod tests;

use std::collections::{BTreeMap, BTreeSet, VecDeque};
use std::time::Duration;

use bytes::Bytes;
use crypto::{Quorum, Share};
use proto::peer;
use tokio::time::Instant;
use types::{NodeId, Revision};
use uuid::Uuid;

use crate::seals::{Seals, Split};

/// Nonces of attempts that were reset or have ended, of which a node remembers so many.
const ENDED_MAX: usize = 256;
/// Purposes for which a node keeps shares at once. The oldest key operation gives way.
const PURPOSES_MAX: usize = 16;
/// Nonces under which the shares of one attempt to unseal came: at most one for each node that took one before it heard of the others.
const NONCES_MAX: usize = 16;
/// How long the caller that was given a quorum may take to act on it, before another one is given it.
const LENT_MAX: Duration = Duration::from_secs(5);
/// How long an open node keeps shares after it last saw a sealed member that they could open: a member may restart meanwhile.
const KEPT_MAX: Duration = Duration::from_secs(5 * 60);

/// What shares are entered for.
#[derive(Clone, Copy, PartialEq, Eq)]
pub(crate) enum Purpose {
    /// To open the cluster.
    Unseal,
    /// A key operation: the attempt of this nonce.
    Operation(peer::purpose::Act, Uuid),
}

impl Purpose {
    pub(crate) fn of(message: Option<&peer::Purpose>) -> Option<Purpose> {
        let message = message?;
        match message.act() {
            peer::purpose::Act::Unseal => message.nonce.is_empty().then_some(Purpose::Unseal),
            act => Some(Purpose::Operation(act, Uuid::from_slice(&message.nonce).ok()?)),
        }
    }

    pub(crate) fn message(self) -> peer::Purpose {
        match self {
            Purpose::Unseal => peer::Purpose { act: peer::purpose::Act::Unseal.into(), nonce: Bytes::new() },
            Purpose::Operation(act, nonce) => peer::Purpose { act: act.into(), nonce: Bytes::copy_from_slice(nonce.as_bytes()) },
        }
    }

    /// Whether the result of the last share is returned to no caller, so that any node can complete it.
    fn needs_no_caller(self) -> bool {
        matches!(self, Purpose::Unseal | Purpose::Operation(peer::purpose::Act::Verify, _))
    }
}

/// The splits whose shares count, by one state of the seals.
#[derive(Debug, Clone, PartialEq, Eq)]
pub(crate) struct Splits {
    /// When the seals were written. An older state than the one at hand changes nothing.
    pub(crate) written: Revision,
    /// By their ids: the one in force, then the one of a rekey whose shares have not come back yet.
    pub(crate) quorums: Vec<(String, Quorum)>,
}

impl Splits {
    pub(crate) fn of(seals: &Seals, written: Revision) -> Splits {
        let quorum = |split| Some((seals.id_of(split)?.to_owned(), seals.quorum_of(split)?));
        Splits { written, quorums: [Split::InForce, Split::Next].into_iter().filter_map(quorum).collect() }
    }

    fn has(&self, split: &str) -> bool {
        self.quorums.iter().any(|(id, _)| id == split)
    }
}

/// A share, and the id of the split that it was recognised as one of.
pub(crate) struct SplitShare {
    pub(crate) split: String,
    pub(crate) share: Share,
}

/// Where the shares come together at the moment.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub(crate) enum Coordinator {
    /// At this node.
    Here,
    /// At another one.
    Elsewhere,
    /// There is no leader.
    Unknown,
}

/// What happens to the ceremonies of a node.
pub(crate) enum Event {
    /// The seals were read or changed: from now on only the shares of these splits count.
    SealsRead(Splits),
    /// A holder has entered a share at this node, and wants these members to get no keys by it. `nonce` names the attempt to unseal if it is the first.
    ShareEntered { purpose: Purpose, share: SplitShare, left_out: BTreeSet<NodeId>, nonce: Uuid, coordinator: Coordinator },
    /// Another node hands on the shares that were entered there.
    SharesReported(Report),
    /// The caller that entered the last share still waits for the result.
    CallerWaits { purpose: Purpose, coordinator: Coordinator },
    /// The time to look whether the coordinator has the shares that are kept here: it has those of these numbers.
    HandOnDue { purpose: Purpose, coordinator: Coordinator, there: Vec<u8> },
    /// The coordinator has taken the shares to unseal that were submitted under the one nonce, and calls the attempt by the other.
    Accepted { submitted: Uuid, nonce: Uuid },
    /// The coordinator has refused the shares to unseal: their attempt was reset. `nonce` names the next one.
    ResetReported { nonce: Uuid, coordinator: Coordinator },
    /// The coordinator has refused the shares: they would be no better the next time.
    Refused { purpose: Purpose },
    /// A holder has reset the attempt to unseal: that of this node, and the one of this nonce.
    Reset { nonce: Option<Uuid> },
    /// An attempt at a key operation has come to its end: it was done or cancelled, or asks for other shares.
    Ended { purpose: Purpose },
    /// Keys that were granted at this time go to the members. Shares that were entered later are kept: they may be for a member that declines those keys.
    Unsealed { granted_at: Instant },
    /// What this node sees of the members, itself among them.
    MembersSeen { is_any_sealed: bool, is_any_silent: bool },
    /// The cluster or this node was sealed.
    Sealed,
}

/// The shares of one purpose that were entered at another node.
pub(crate) struct Report {
    pub(crate) purpose: Purpose,
    pub(crate) shares: Vec<SplitShare>,
    pub(crate) left_out: BTreeSet<NodeId>,
    /// Of that node's attempt to unseal.
    pub(crate) nonce: Uuid,
    /// None of them was entered just now.
    pub(crate) is_again: bool,
    /// When the last of them was entered.
    pub(crate) entered_at: Instant,
}

/// What is to be done about an event.
pub(crate) enum Effect {
    /// Report that the shares of these numbers had come before: each counts once.
    ReportRepeated(Vec<u8>),
    /// Report that the attempt has ended or was reset: the shares count no more.
    ReportEnded,
    /// Report that the share of this number is of a split that was replaced meanwhile.
    ReportOutdated(u8),
    /// Report that there is no coordinator: the shares are kept.
    ReportNoCoordinator,
    /// Hand these shares to the coordinator, and feed its answer back.
    Submit(Submission),
    /// Open what the shares were entered for.
    Open(CompleteQuorum),
}

/// As many shares of one split as its threshold.
pub(crate) struct CompleteQuorum {
    pub(crate) split: String,
    pub(crate) shares: Vec<Share>,
    /// Members that get no keys by them.
    pub(crate) left_out: BTreeSet<NodeId>,
    /// When a holder last entered a share for this purpose.
    pub(crate) entered_at: Instant,
}

/// All shares of one purpose that are kept here, for the coordinator.
pub(crate) struct Submission {
    pub(crate) shares: Vec<Share>,
    pub(crate) left_out: BTreeSet<NodeId>,
    /// Of an attempt to unseal.
    pub(crate) nonce: Option<Uuid>,
    /// When the last of the shares was entered; `None` if there is none.
    pub(crate) entered_at: Option<Instant>,
}

/// How far a ceremony has come at this node.
#[derive(Debug, PartialEq, Eq)]
pub(crate) struct Progress {
    /// The split that has come furthest, if that is not the one in force.
    pub(crate) next_split: Option<String>,
    /// The numbers of its shares.
    pub(crate) numbers: Vec<u8>,
}

/// Distinct shares of one purpose.
struct Collected {
    purpose: Purpose,
    /// By split and number.
    shares: BTreeMap<(String, u8), Share>,
    /// Of an attempt to unseal: what it is called, then every other nonce under which shares came that are counted here.
    nonces: Vec<Uuid>,
    /// When a holder last entered one of them, at whichever node. Handing them on does not change it.
    entered_at: Instant,
    /// Until when a quorum of them is lent to a caller.
    lent_until: Option<Instant>,
}

/// A share to unseal that was entered here just now: the coordinator's answer to it is still to come.
struct Newest {
    share: (String, u8),
    left_out: BTreeSet<NodeId>,
}

/// The ceremonies of one node. Empty at the start, and after a seal.
#[derive(Default)]
pub(crate) struct Ceremony {
    /// Oldest first.
    collected: Vec<Collected>,
    newest: Option<Newest>,
    /// Members that a holder of a share to unseal does not want to be opened.
    left_out: BTreeSet<NodeId>,
    splits: Option<Splits>,
    /// Nonces of attempts that were reset or have ended, oldest first.
    ended: VecDeque<Uuid>,
    /// When a share to unseal last came, or a member was last seen that is sealed.
    needed: Option<Instant>,
}

impl Ceremony {
    /// Takes an event in. `now` never goes back.
    pub(crate) fn step(&mut self, event: Event, now: Instant) -> Vec<Effect> {
        match event {
            Event::SealsRead(splits) => self.read_seals(splits),
            Event::ShareEntered { purpose, share, left_out, nonce, coordinator } => {
                return self.enter(purpose, share, left_out, nonce, coordinator, now);
            }
            Event::SharesReported(report) => return self.take_reported(report, now),
            Event::CallerWaits { purpose, coordinator } => return self.proceed(purpose, coordinator, now),
            Event::HandOnDue { purpose, coordinator, there } => return self.hand_on(purpose, coordinator, &there, now),
            Event::Accepted { submitted, nonce } => self.rename(submitted, nonce),
            Event::ResetReported { nonce, coordinator } => return self.begin_again(nonce, coordinator, now),
            Event::Refused { purpose } => self.discard(purpose),
            Event::Reset { nonce } => {
                self.end_unseal();
                nonce.into_iter().for_each(|nonce| self.remember_ended(nonce));
            }
            Event::Ended { purpose } => {
                self.discard(purpose);
                if let Purpose::Operation(_, nonce) = purpose {
                    self.remember_ended(nonce);
                }
            }
            Event::Unsealed { granted_at } => {
                if self.of(Purpose::Unseal).is_none_or(|collected| collected.entered_at <= granted_at) {
                    self.discard(Purpose::Unseal);
                }
                // Later shares are kept only if a member is seen to be still sealed.
                self.needed = None;
            }
            Event::MembersSeen { is_any_sealed, is_any_silent } => self.see_members(is_any_sealed, is_any_silent, now),
            Event::Sealed => {
                self.collected.clear();
                self.left_out.clear();
                self.newest = None;
            }
        }
        Vec::new()
    }

    /// For what there are shares.
    pub(crate) fn purposes(&self) -> Vec<Purpose> {
        self.collected.iter().map(|collected| collected.purpose).collect()
    }

    /// How far a ceremony has come here.
    pub(crate) fn progress(&self, purpose: Purpose) -> Progress {
        let numbers = |split: &str| self.of(purpose).map(|collected| collected.numbers(split)).unwrap_or_default();
        let mut splits = self.splits.iter().flat_map(|splits| &splits.quorums).map(|(split, _)| split);
        let in_force = splits.next().map(|split| numbers(split)).unwrap_or_default();
        match splits.next().map(|split| (split, numbers(split))) {
            Some((split, next)) if next.len() > in_force.len() => Progress { next_split: Some(split.clone()), numbers: next },
            _ => Progress { next_split: None, numbers: in_force },
        }
    }

    /// Names the attempt to unseal; `None` while there is none.
    pub(crate) fn nonce(&self) -> Option<Uuid> {
        self.of(Purpose::Unseal)?.nonces.first().copied()
    }

    /// Members that are not to be opened, as the holders want whose shares are here.
    pub(crate) fn left_out(&self) -> &BTreeSet<NodeId> {
        &self.left_out
    }

    fn of(&self, purpose: Purpose) -> Option<&Collected> {
        self.collected.iter().find(|collected| collected.purpose == purpose)
    }

    fn has_ended(&self, nonce: Uuid) -> bool {
        self.ended.contains(&nonce)
    }

    fn enter(
        &mut self,
        purpose: Purpose,
        share: SplitShare,
        left_out: BTreeSet<NodeId>,
        nonce: Uuid,
        coordinator: Coordinator,
        now: Instant,
    ) -> Vec<Effect> {
        let number = share.share.number();
        if matches!(purpose, Purpose::Operation(_, nonce) if self.has_ended(nonce)) {
            return vec![Effect::ReportEnded];
        }
        if !self.counts(&share) {
            return vec![Effect::ReportOutdated(number)];
        }
        if purpose == Purpose::Unseal {
            let newest = || Newest { share: (share.split.clone(), number), left_out: left_out.clone() };
            self.newest = (coordinator == Coordinator::Elsewhere).then(newest);
            self.needed = Some(now);
            self.left_out.extend(left_out);
        }
        let is_new = self.add(purpose, share, nonce, now);
        let mut effects = self.proceed(purpose, coordinator, now);
        if coordinator == Coordinator::Here && !is_new {
            effects.push(Effect::ReportRepeated(vec![number]));
        }
        effects
    }

    fn take_reported(&mut self, report: Report, now: Instant) -> Vec<Effect> {
        let Report { purpose, shares, left_out, nonce, is_again, entered_at } = report;
        let attempt = if let Purpose::Operation(_, attempt) = purpose { attempt } else { nonce };
        if self.has_ended(attempt) {
            return vec![Effect::ReportEnded];
        }
        let mut repeated = Vec::new();
        for share in shares.into_iter().filter(|share| self.counts(share)).collect::<Vec<_>>() {
            let number = share.share.number();
            if purpose == Purpose::Unseal {
                self.needed = Some(now);
                self.left_out.extend(left_out.iter().cloned());
            }
            if !self.add(purpose, share, nonce, entered_at) {
                repeated.push(number);
            }
        }
        let mut effects = vec![Effect::ReportRepeated(repeated)];
        if purpose == Purpose::Unseal || !is_again {
            effects.extend(self.take_quorum(purpose, now));
        }
        effects
    }

    /// Has the shares of a purpose do their part, wherever they come together.
    fn proceed(&mut self, purpose: Purpose, coordinator: Coordinator, now: Instant) -> Vec<Effect> {
        match coordinator {
            Coordinator::Here => self.take_quorum(purpose, now).into_iter().collect(),
            Coordinator::Elsewhere => vec![Effect::Submit(self.submission(purpose))],
            Coordinator::Unknown => vec![Effect::ReportNoCoordinator],
        }
    }

    fn hand_on(&mut self, purpose: Purpose, coordinator: Coordinator, there: &[u8], now: Instant) -> Vec<Effect> {
        // The caller that entered it has stopped waiting.
        self.newest = None;
        let is_there = self.progress(purpose).numbers.iter().all(|number| there.contains(number));
        match coordinator {
            Coordinator::Here if purpose.needs_no_caller() => self.take_quorum(purpose, now).into_iter().collect(),
            Coordinator::Elsewhere if !is_there => vec![Effect::Submit(self.submission(purpose))],
            _ => Vec::new(),
        }
    }

    /// The shares from before a reset are gone. One that was entered just now was entered after it, and begins the next attempt.
    fn begin_again(&mut self, nonce: Uuid, coordinator: Coordinator, now: Instant) -> Vec<Effect> {
        let newest = self.newest.take();
        let before = self.end_unseal();
        let entered = newest.and_then(|Newest { share, left_out }| Some((before?.shares.remove_entry(&share)?, left_out)));
        let Some((((split, _), share), left_out)) = entered else { return vec![Effect::ReportEnded] };
        self.left_out = left_out;
        self.add(Purpose::Unseal, SplitShare { split, share }, nonce, now);
        self.proceed(Purpose::Unseal, coordinator, now)
    }

    /// Whether the share is of a split at hand: another state of the seals may have been read since it was recognised.
    fn counts(&self, share: &SplitShare) -> bool {
        self.splits.as_ref().is_some_and(|splits| splits.has(&share.split))
    }

    /// Adds a share; false when it was there already.
    fn add(&mut self, purpose: Purpose, SplitShare { split, share }: SplitShare, nonce: Uuid, entered_at: Instant) -> bool {
        let at = self.collected.iter().position(|collected| collected.purpose == purpose).unwrap_or_else(|| {
            if self.collected.len() >= PURPOSES_MAX
                && let Some(oldest) = self.collected.iter().position(|collected| collected.purpose != Purpose::Unseal)
            {
                self.collected.remove(oldest);
            }
            self.collected.push(Collected { purpose, shares: BTreeMap::new(), nonces: Vec::new(), entered_at, lent_until: None });
            self.collected.len() - 1
        });
        let collected = &mut self.collected[at];
        collected.entered_at = collected.entered_at.max(entered_at);
        if purpose == Purpose::Unseal && !collected.nonces.contains(&nonce) && collected.nonces.len() < NONCES_MAX {
            collected.nonces.push(nonce);
        }
        collected.shares.insert((split, share.number()), share).is_none()
    }

    fn read_seals(&mut self, splits: Splits) {
        if self.splits.as_ref().is_some_and(|known| known.written >= splits.written) {
            return;
        }
        for collected in &mut self.collected {
            collected.shares.retain(|(split, _), _| splits.has(split));
        }
        self.collected.retain(|collected| !collected.shares.is_empty());
        self.splits = Some(splits);
    }

    fn rename(&mut self, submitted: Uuid, nonce: Uuid) {
        self.newest = None;
        let unseal = self.collected.iter_mut().find(|collected| collected.purpose == Purpose::Unseal);
        if let Some(unseal) = unseal.filter(|unseal| unseal.nonces.first() == Some(&submitted)) {
            unseal.nonces.retain(|known| *known != nonce);
            unseal.nonces.insert(0, nonce);
            unseal.nonces.truncate(NONCES_MAX);
        }
    }

    /// Throws the shares of a purpose away. They may come again.
    fn discard(&mut self, purpose: Purpose) {
        if purpose == Purpose::Unseal {
            self.left_out.clear();
            self.newest = None;
        }
        self.collected.retain(|collected| collected.purpose != purpose);
    }

    /// Throws the shares to unseal away for good, under whichever nonces they came.
    fn end_unseal(&mut self) -> Option<Collected> {
        let at = self.collected.iter().position(|collected| collected.purpose == Purpose::Unseal);
        let unseal = at.map(|at| self.collected.remove(at));
        self.discard(Purpose::Unseal);
        unseal.iter().flat_map(|unseal| &unseal.nonces).for_each(|nonce| self.remember_ended(*nonce));
        unseal
    }

    fn remember_ended(&mut self, nonce: Uuid) {
        if !self.has_ended(nonce) {
            self.ended.push_back(nonce);
        }
        while self.ended.len() > ENDED_MAX {
            self.ended.pop_front();
        }
    }

    fn see_members(&mut self, is_any_sealed: bool, is_any_silent: bool, now: Instant) {
        if is_any_sealed {
            self.needed = Some(now);
        } else if !is_any_silent || self.needed.is_none_or(|needed| now.duration_since(needed) >= KEPT_MAX) {
            self.discard(Purpose::Unseal);
        }
    }

    fn submission(&self, purpose: Purpose) -> Submission {
        let shares = self.of(purpose).into_iter().flat_map(|collected| collected.shares.values()).map(copy).collect();
        let entered_at = self.of(purpose).map(|collected| collected.entered_at);
        match purpose {
            Purpose::Unseal => Submission { shares, left_out: self.left_out.clone(), nonce: self.nonce(), entered_at },
            Purpose::Operation(..) => Submission { shares, left_out: BTreeSet::new(), nonce: None, entered_at },
        }
    }

    /// A quorum of one split, if there is one. The shares to unseal are taken out, and all others with them. Those for a key operation stay until that is
    /// done, so that a caller that is lost half-way takes nothing with it.
    fn take_quorum(&mut self, purpose: Purpose, now: Instant) -> Option<Effect> {
        let at = self.collected.iter().position(|collected| collected.purpose == purpose)?;
        let collected = &mut self.collected[at];
        let is_complete = |(split, quorum): &&(String, Quorum)| collected.numbers(split).len() >= usize::from(quorum.threshold());
        let (split, quorum) = self.splits.as_ref()?.quorums.iter().find(is_complete)?;
        let shares = collected.shares.iter().filter(|((of, _), _)| of == split).take(quorum.threshold().into());
        let shares = shares.map(|(_, share)| copy(share)).collect();
        let (split, entered_at) = (split.clone(), collected.entered_at);
        if purpose != Purpose::Unseal {
            if collected.lent_until.is_some_and(|until| now < until) {
                return None;
            }
            collected.lent_until = Some(now + LENT_MAX);
            return Some(Effect::Open(CompleteQuorum { split, shares, left_out: BTreeSet::new(), entered_at }));
        }
        let left_out = std::mem::take(&mut self.left_out);
        self.discard(Purpose::Unseal);
        Some(Effect::Open(CompleteQuorum { split, shares, left_out, entered_at }))
    }
}

impl Collected {
    /// Of the shares of one split.
    fn numbers(&self, split: &str) -> Vec<u8> {
        self.shares.keys().filter(|(of, _)| of == split).map(|(_, number)| *number).collect()
    }
}

/// A share for whoever has to do something with it, wiped with that.
fn copy(share: &Share) -> Share {
    // EXPOSE: the bytes become a share again.
    Share::from_bytes(share.expose()).expect("a share's own bytes are a share")
}
