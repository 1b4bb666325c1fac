//! Two ceremonies on two nodes, in every order in which their events and the messages between the nodes can come. No tasks, no processes.

use std::fmt;
use std::sync::OnceLock;

use crypto::{SealKey, SeededRng, ShareTag};
use peer::purpose::Act;

use super::*;

/// The node that coordinates, and the one that hands its shares on.
const COORDINATOR: usize = 0;
const FOLLOWER: usize = 1;

const GENERATE_ROOT: Purpose = Purpose::Operation(Act::GenerateRoot, Uuid::from_u128(1));
const REKEY: Purpose = Purpose::Operation(Act::Rekey, Uuid::from_u128(2));
const LATER_REKEY: Purpose = Purpose::Operation(Act::Rekey, Uuid::from_u128(3));

fn quorum(threshold: u8) -> Quorum {
    Quorum::new(3, threshold.into()).unwrap()
}

/// The shares of two splits: the one in force, and the one of a rekey.
fn share(split: &str, number: u8) -> Share {
    static SHARES: OnceLock<[Vec<Share>; 2]> = OnceLock::new();
    let shares = SHARES.get_or_init(|| {
        let rng = SeededRng::dangerous_from_seed(1);
        [(); 2].map(|()| crypto::shamir::split(&SealKey::generate(&rng), quorum(2), ShareTag::of(b""), &rng))
    });
    copy(&shares[usize::from(split == "new")][usize::from(number) - 1])
}

/// Which share it is, by its bytes.
fn identify(found: &Share) -> (&'static str, u8) {
    let split = ["old", "new"].into_iter().find(|split| share(split, found.number()).expose() == found.expose());
    (split.expect("one of the shares of these tests"), found.number())
}

fn splits(written: u64, ids: &[&str], threshold: u8) -> Splits {
    Splits { written: Revision(written), quorums: ids.iter().map(|id| ((*id).to_owned(), quorum(threshold))).collect() }
}

fn duplicate(ceremony: &Ceremony) -> Ceremony {
    let collected = |collected: &Collected| Collected {
        purpose: collected.purpose,
        shares: collected.shares.iter().map(|(key, share)| (key.clone(), copy(share))).collect(),
        nonces: collected.nonces.clone(),
        entered_at: collected.entered_at,
        lent_until: collected.lent_until,
    };
    let newest = |newest: &Newest| Newest { share: newest.share.clone(), left_out: newest.left_out.clone() };
    Ceremony {
        collected: ceremony.collected.iter().map(collected).collect(),
        newest: ceremony.newest.as_ref().map(newest),
        left_out: ceremony.left_out.clone(),
        splits: ceremony.splits.clone(),
        ended: ceremony.ended.clone(),
        needed: ceremony.needed,
    }
}

impl fmt::Debug for Purpose {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        match self {
            Purpose::Unseal => f.write_str("UNSEAL"),
            Purpose::Operation(act, nonce) => write!(f, "{} {}", act.as_str_name(), nonce.as_u128()),
        }
    }
}

/// What people do, or what a node hears of.
#[derive(Debug, Clone, Copy)]
enum Action {
    /// A holder enters a share.
    Enter { at: usize, purpose: Purpose, split: &'static str, number: u8 },
    /// A holder has the attempt to unseal reset. The follower does not hear of it.
    Reset,
    /// A node hears that an attempt was cancelled.
    Cancel { at: usize, purpose: Purpose },
    /// A node applies the end of a rekey: the new split is in force, and the old one is gone.
    FinishRekey { at: usize },
    /// A node applies a seal of the cluster.
    Seal { at: usize },
    /// The follower sees to it that the coordinator has its shares.
    HandOn { purpose: Purpose },
}

/// A call of the follower. It makes one at a time.
enum Call {
    Request { purpose: Purpose, submission: Submission, is_again: bool, epoch: u64 },
    Answer { purpose: Purpose, submitted: Option<Uuid>, nonce: Option<Uuid>, is_reset: bool },
}

/// What becomes of a message.
#[derive(Debug, Clone, Copy, PartialEq)]
enum Delivery {
    Arrives,
    IsLost,
}

/// A quorum that was opened.
#[derive(Debug, Clone)]
struct Opening {
    purpose: Purpose,
    shares: Vec<(&'static str, u8)>,
    now: Instant,
    /// One of the shares was entered before a seal that the coordinator has applied.
    is_from_before_a_seal: bool,
}

/// A share that was entered.
#[derive(Debug, Clone, Copy)]
struct Entry {
    purpose: Purpose,
    share: (&'static str, u8),
    /// The seal epoch of the node at which it was.
    epoch: u64,
}

/// Two nodes, what is on its way between them, and what the tests remember to judge them by.
struct World {
    threshold: u8,
    nodes: [Ceremony; 2],
    call: Option<Call>,
    now: Instant,
    nonces: u128,
    history: Vec<String>,
    openings: Vec<Opening>,
    entered: Vec<Entry>,
    epochs: [u64; 2],
    /// What the coordinator has thrown away by a reset, and nobody has entered again.
    reset: Vec<(&'static str, u8)>,
    cancelled: [Vec<Purpose>; 2],
}

impl World {
    fn new(threshold: u8, now: Instant) -> World {
        let node = || {
            let mut node = Ceremony::default();
            assert!(node.step(Event::SealsRead(splits(1, &["old", "new"], threshold)), now).is_empty());
            node
        };
        World {
            threshold,
            nodes: [node(), node()],
            call: None,
            now,
            nonces: 1000,
            history: Vec::new(),
            openings: Vec::new(),
            entered: Vec::new(),
            epochs: [0; 2],
            reset: Vec::new(),
            cancelled: [Vec::new(), Vec::new()],
        }
    }

    fn duplicate(&self) -> World {
        let call = self.call.as_ref().map(|call| match call {
            Call::Request { purpose, submission: Submission { shares, left_out, nonce, entered_at }, is_again, epoch } => {
                let submission = Submission {
                    shares: shares.iter().map(copy).collect(),
                    left_out: left_out.clone(),
                    nonce: *nonce,
                    entered_at: *entered_at,
                };
                Call::Request { purpose: *purpose, submission, is_again: *is_again, epoch: *epoch }
            }
            Call::Answer { purpose, submitted, nonce, is_reset } => {
                Call::Answer { purpose: *purpose, submitted: *submitted, nonce: *nonce, is_reset: *is_reset }
            }
        });
        World {
            threshold: self.threshold,
            nodes: [0, 1].map(|at| duplicate(&self.nodes[at])),
            call,
            now: self.now,
            nonces: self.nonces,
            history: self.history.clone(),
            openings: self.openings.clone(),
            entered: self.entered.clone(),
            epochs: self.epochs,
            reset: self.reset.clone(),
            cancelled: self.cancelled.clone(),
        }
    }

    fn draw_nonce(&mut self) -> Uuid {
        self.nonces += 1;
        Uuid::from_u128(self.nonces)
    }

    /// The follower waits for the answer to one call before it makes another.
    fn can(&self, action: Action) -> bool {
        let calls = matches!(action, Action::Enter { at: FOLLOWER, .. } | Action::HandOn { .. });
        !calls || self.call.is_none()
    }

    fn act(&mut self, action: Action) {
        self.history.push(format!("{action:?}"));
        match action {
            Action::Enter { at, purpose, split, number } => {
                // Who enters a share of a split that is no more is told so before it gets here.
                if !self.nodes[at].splits.as_ref().unwrap().has(split) {
                    return;
                }
                self.reset.retain(|share| *share != (split, number));
                self.entered.push(Entry { purpose, share: (split, number), epoch: self.epochs[at] });
                let share = SplitShare { split: split.to_owned(), share: share(split, number) };
                let nonce = self.draw_nonce();
                self.feed(at, purpose, |coordinator| Event::ShareEntered { purpose, share, left_out: BTreeSet::new(), nonce, coordinator });
            }
            Action::Reset => {
                let unseal = self.nodes[COORDINATOR].of(Purpose::Unseal).into_iter().flat_map(|unseal| unseal.shares.values());
                let gone: Vec<_> = unseal.map(identify).collect();
                self.reset.extend(gone);
                let nonce = self.nodes[COORDINATOR].nonce();
                self.feed(COORDINATOR, Purpose::Unseal, |_| Event::Reset { nonce });
            }
            Action::Cancel { at, purpose } => {
                self.cancelled[at].push(purpose);
                self.feed(at, purpose, |_| Event::Ended { purpose });
            }
            Action::FinishRekey { at } => {
                let splits = splits(2, &["new"], self.threshold);
                self.feed(at, Purpose::Unseal, |_| Event::SealsRead(splits));
            }
            Action::Seal { at } => {
                self.epochs[at] += 1;
                self.feed(at, Purpose::Unseal, |_| Event::Sealed);
            }
            Action::HandOn { purpose } => {
                let there = self.nodes[COORDINATOR].progress(purpose).numbers;
                self.feed(FOLLOWER, purpose, |coordinator| Event::HandOnDue { purpose, coordinator, there });
            }
        }
    }

    /// Whoever has entered the last share for a key operation waits for its result.
    fn wait_at_the_follower(&mut self, purpose: Purpose) {
        self.history.push(format!("a caller waits for {purpose:?}"));
        self.feed(FOLLOWER, purpose, |coordinator| Event::CallerWaits { purpose, coordinator });
    }

    fn feed(&mut self, at: usize, purpose: Purpose, event: impl FnOnce(Coordinator) -> Event) {
        let event = event(if at == COORDINATOR { Coordinator::Here } else { Coordinator::Elsewhere });
        let is_again = matches!(event, Event::HandOnDue { .. });
        for effect in self.nodes[at].step(event, self.now) {
            match effect {
                Effect::Submit(submission) => {
                    assert!(at == FOLLOWER && self.call.is_none());
                    self.call = Some(Call::Request { purpose, submission, is_again, epoch: self.epochs[at] });
                }
                Effect::Open(quorum) => self.open(purpose, &quorum.shares),
                Effect::ReportRepeated(_) | Effect::ReportEnded => {}
                Effect::ReportOutdated(_) | Effect::ReportNoCoordinator => panic!("it was recognised, and there is a coordinator"),
            }
        }
    }

    fn open(&mut self, purpose: Purpose, shares: &[Share]) {
        let shares: Vec<_> = shares.iter().map(identify).collect();
        let last = |share| self.entered.iter().rfind(|entry| entry.purpose == purpose && entry.share == share);
        let is_old = |share: &(&'static str, u8)| last(*share).is_some_and(|entry| entry.epoch < self.epochs[COORDINATOR]);
        let is_from_before_a_seal = shares.iter().any(is_old);
        self.openings.push(Opening { purpose, shares, now: self.now, is_from_before_a_seal });
    }

    /// Takes the message that is on its way to its end.
    fn deliver(&mut self, delivery: Delivery) {
        let Some(call) = self.call.take() else { return };
        match call {
            _ if delivery == Delivery::IsLost => self.history.push("a message is lost".to_owned()),
            Call::Request { epoch, .. } if epoch < self.epochs[COORDINATOR] => self.history.push("sealed since: refused".to_owned()),
            Call::Request { purpose, submission, is_again, .. } => {
                self.history.push(format!("the coordinator gets shares for {purpose:?}"));
                let Submission { shares, left_out, nonce, entered_at } = submission;
                let here = self.nodes[COORDINATOR].splits.clone().unwrap();
                let shares: Vec<_> = shares.into_iter().map(|share| SplitShare { split: identify(&share).0.to_owned(), share }).collect();
                // The coordinator refuses shares that it does not recognise.
                if shares.iter().any(|share| !here.has(&share.split)) {
                    return;
                }
                let fresh = self.draw_nonce();
                let (nonce_there, entered_at) = (nonce.unwrap_or(fresh), entered_at.unwrap_or(self.now));
                let event = Event::SharesReported(Report { purpose, shares, left_out, nonce: nonce_there, is_again, entered_at });
                let mut is_reset = false;
                for effect in self.nodes[COORDINATOR].step(event, self.now) {
                    match effect {
                        Effect::Open(quorum) => self.open(purpose, &quorum.shares),
                        Effect::ReportEnded => is_reset = purpose == Purpose::Unseal,
                        Effect::ReportRepeated(_) => {}
                        Effect::Submit(_) | Effect::ReportOutdated(_) | Effect::ReportNoCoordinator => {
                            panic!("what is reported stays here")
                        }
                    }
                }
                self.call = Some(Call::Answer { purpose, submitted: nonce, nonce: self.nodes[COORDINATOR].nonce(), is_reset });
            }
            Call::Answer { purpose, submitted, nonce, is_reset } => {
                self.history.push(format!("the follower gets the answer for {purpose:?}"));
                let fresh = self.draw_nonce();
                if is_reset {
                    self.feed(FOLLOWER, purpose, |coordinator| Event::ResetReported { nonce: fresh, coordinator });
                } else if let (Some(submitted), Some(nonce)) = (submitted, nonce) {
                    self.feed(FOLLOWER, purpose, |_| Event::Accepted { submitted, nonce });
                }
            }
        }
    }

    /// After everything: the follower hands on what it has, and callers that wait are answered.
    fn settle(&mut self) {
        for _ in 0..3 {
            self.now += LENT_MAX;
            for purpose in self.nodes[FOLLOWER].purposes() {
                match purpose {
                    Purpose::Unseal => self.act(Action::HandOn { purpose }),
                    Purpose::Operation(..) => self.wait_at_the_follower(purpose),
                }
                while self.call.is_some() {
                    self.deliver(Delivery::Arrives);
                    self.check();
                }
            }
        }
    }

    fn check(&self) {
        for (name, invariant) in INVARIANTS {
            assert!(invariant(self), "{name}, after:\n{}\nopened: {:?}", self.history.join("\n"), self.openings);
        }
    }
}

type Invariant = fn(&World) -> bool;

/// What holds after each step.
const INVARIANTS: &[(&str, Invariant)] = &[
    ("fewer shares than the threshold never open", |world| {
        world.openings.iter().all(|opening| opening.shares.len() >= world.threshold.into())
    }),
    ("a share counts once", |world| {
        world.openings.iter().all(|opening| opening.shares.iter().collect::<BTreeSet<_>>().len() == opening.shares.len())
    }),
    ("shares of different splits never open together", |world| {
        world.openings.iter().all(|opening| opening.shares.iter().all(|(split, _)| *split == opening.shares[0].0))
    }),
    ("no share of a replaced split is kept", |world| {
        world.nodes.iter().all(|node| {
            let kept = node.collected.iter().flat_map(|collected| collected.shares.keys());
            kept.into_iter().all(|(split, _)| node.splits.as_ref().is_some_and(|splits| splits.has(split)))
        })
    }),
    ("a share that was entered for one attempt never counts for another", |world| {
        let was_entered = |purpose, share| world.entered.iter().any(|entry| entry.purpose == purpose && entry.share == share);
        world.openings.iter().all(|opening| opening.shares.iter().all(|share| was_entered(opening.purpose, *share)))
    }),
    ("what was reset does not come back", |world| {
        let collected = world.nodes[COORDINATOR].of(Purpose::Unseal);
        collected.is_none_or(|unseal| unseal.shares.values().all(|share| !world.reset.contains(&identify(share))))
    }),
    ("what was entered before a seal opens nothing after it", |world| world.openings.iter().all(|opening| !opening.is_from_before_a_seal)),
    ("after a cancellation nothing of the attempt counts", |world| {
        (0..2).all(|at| world.cancelled[at].iter().all(|purpose| world.nodes[at].of(*purpose).is_none()))
    }),
    ("a quorum for a key operation is lent to one caller at a time", |world| {
        let operations: Vec<&Opening> = world.openings.iter().filter(|opening| opening.purpose != Purpose::Unseal).collect();
        let meet = |one: &Opening, other: &Opening| one.purpose == other.purpose && other.now < one.now + LENT_MAX;
        (1..operations.len()).all(|at| operations[..at].iter().all(|before| !meet(before, operations[at])))
    }),
];

/// Two ceremonies that meet.
struct Scenario<'a> {
    threshold: u8,
    traces: [&'a [Action]; 2],
    /// What is opened in the end, in whichever order the events come.
    opens: &'a [Purpose],
    /// Messages that may be lost in one run.
    losses: usize,
}

impl Scenario<'_> {
    /// Runs every order, and returns how many there are.
    fn run(&self) -> usize {
        let orders = self.explore(&World::new(self.threshold, Instant::now()), self.traces, self.losses);
        assert!(orders > 1);
        orders
    }

    fn explore(&self, world: &World, traces: [&[Action]; 2], losses: usize) -> usize {
        world.check();
        let mut orders = 0;
        for at in 0..2 {
            if let Some((action, rest)) = traces[at].split_first()
                && world.can(*action)
            {
                let mut next = world.duplicate();
                next.act(*action);
                let mut traces = traces;
                traces[at] = rest;
                orders += self.explore(&next, traces, losses);
            }
        }
        if world.call.is_some() {
            for delivery in [Delivery::Arrives, Delivery::IsLost].into_iter().take(1 + losses.min(1)) {
                let mut next = world.duplicate();
                next.deliver(delivery);
                orders += self.explore(&next, traces, losses - usize::from(delivery == Delivery::IsLost));
            }
        } else if traces.iter().all(|trace| trace.is_empty()) {
            let mut end = world.duplicate();
            end.settle();
            let is_open = |purpose: &Purpose| end.openings.iter().any(|opening| opening.purpose == *purpose);
            assert!(self.opens.iter().all(is_open), "a quorum was entered, and opened nothing, after:\n{}", end.history.join("\n"));
            return 1;
        }
        orders
    }
}

const fn enter(at: usize, purpose: Purpose, split: &'static str, number: u8) -> Action {
    Action::Enter { at, purpose, split, number }
}

#[test]
fn an_unseal_and_a_key_operation_in_every_order() {
    let scenario = Scenario {
        threshold: 2,
        traces: [
            &[
                enter(FOLLOWER, Purpose::Unseal, "old", 1),
                enter(COORDINATOR, Purpose::Unseal, "old", 1),
                enter(FOLLOWER, Purpose::Unseal, "old", 2),
            ],
            &[enter(COORDINATOR, GENERATE_ROOT, "old", 1), enter(FOLLOWER, GENERATE_ROOT, "old", 3)],
        ],
        opens: &[Purpose::Unseal, GENERATE_ROOT],
        losses: 1,
    };
    scenario.run();
}

/// A node that has not heard of the cancellation still brings a share of the first.
#[test]
fn a_cancelled_rekey_and_the_next_one_in_every_order() {
    let scenario = Scenario {
        threshold: 2,
        traces: [
            &[enter(FOLLOWER, REKEY, "old", 1), Action::Cancel { at: COORDINATOR, purpose: REKEY }, Action::HandOn { purpose: REKEY }],
            &[enter(COORDINATOR, LATER_REKEY, "old", 1), enter(FOLLOWER, LATER_REKEY, "old", 2)],
        ],
        opens: &[LATER_REKEY],
        losses: 2,
    };
    scenario.run();
}

#[test]
fn an_unseal_and_its_reset_in_every_order() {
    let scenario = Scenario {
        threshold: 3,
        traces: [
            &[
                enter(FOLLOWER, Purpose::Unseal, "old", 1),
                Action::HandOn { purpose: Purpose::Unseal },
                Action::HandOn { purpose: Purpose::Unseal },
            ],
            &[enter(COORDINATOR, Purpose::Unseal, "old", 2), Action::Reset, enter(FOLLOWER, Purpose::Unseal, "old", 3)],
        ],
        opens: &[],
        losses: 2,
    };
    scenario.run();
}

#[test]
fn an_unseal_and_a_seal_in_every_order() {
    let scenario = Scenario {
        threshold: 2,
        traces: [
            &[enter(FOLLOWER, Purpose::Unseal, "old", 1), enter(COORDINATOR, Purpose::Unseal, "old", 2)],
            &[Action::Seal { at: COORDINATOR }, Action::Seal { at: FOLLOWER }, enter(FOLLOWER, Purpose::Unseal, "old", 3)],
        ],
        opens: &[],
        losses: 2,
    };
    scenario.run();
}

/// For a member that is sealed while the others are open.
#[test]
fn an_unseal_and_the_end_of_a_rekey_in_every_order() {
    let scenario = Scenario {
        threshold: 2,
        traces: [
            &[
                enter(COORDINATOR, Purpose::Unseal, "old", 1),
                enter(FOLLOWER, Purpose::Unseal, "new", 2),
                enter(COORDINATOR, Purpose::Unseal, "new", 3),
            ],
            &[Action::FinishRekey { at: COORDINATOR }, Action::FinishRekey { at: FOLLOWER }],
        ],
        opens: &[Purpose::Unseal],
        losses: 2,
    };
    scenario.run();
}

/// A key operation that outlives a rekey: the old share that was given for it must not stand in the way of the new ones.
#[test]
fn a_new_root_token_and_the_end_of_a_rekey_in_every_order() {
    let scenario = Scenario {
        threshold: 2,
        traces: [
            &[enter(COORDINATOR, GENERATE_ROOT, "old", 1)],
            &[
                Action::FinishRekey { at: COORDINATOR },
                Action::FinishRekey { at: FOLLOWER },
                enter(FOLLOWER, GENERATE_ROOT, "new", 2),
                enter(COORDINATOR, GENERATE_ROOT, "new", 3),
            ],
        ],
        opens: &[GENERATE_ROOT],
        losses: 2,
    };
    scenario.run();
}

fn ceremony() -> (Ceremony, Instant) {
    let mut ceremony = Ceremony::default();
    let now = Instant::now();
    ceremony.step(Event::SealsRead(splits(1, &["old", "new"], 2)), now);
    (ceremony, now)
}

fn entered(purpose: Purpose, number: u8, left_out: &[&str], nonce: u128, coordinator: Coordinator) -> Event {
    let share = SplitShare { split: "old".to_owned(), share: share("old", number) };
    let left_out = left_out.iter().map(|id| NodeId::parse(id).unwrap()).collect();
    Event::ShareEntered { purpose, share, left_out, nonce: Uuid::from_u128(nonce), coordinator }
}

#[test]
fn shares_of_different_purposes_splits_and_attempts_never_meet() {
    let (mut ceremony, now) = ceremony();
    let here = Coordinator::Here;
    let of_next_split = |number| {
        let share = SplitShare { split: "new".to_owned(), share: share("new", number) };
        let (left_out, nonce) = (BTreeSet::new(), Uuid::from_u128(1));
        Event::ShareEntered { purpose: Purpose::Unseal, share, left_out, nonce, coordinator: here }
    };
    for event in [entered(Purpose::Unseal, 1, &[], 1, here), of_next_split(2), entered(REKEY, 2, &[], 0, here)] {
        assert!(ceremony.step(event, now).is_empty());
    }
    assert!(ceremony.step(entered(LATER_REKEY, 3, &[], 0, here), now).is_empty(), "one share for each attempt is no quorum");
    assert_eq!([REKEY, LATER_REKEY].map(|purpose| ceremony.progress(purpose).numbers), [[2], [3]]);
    let effects = ceremony.step(of_next_split(3), now);
    let [Effect::Open(CompleteQuorum { split, shares, .. })] = effects.as_slice() else { panic!("a quorum of the next split has come") };
    assert_eq!((split.as_str(), shares.iter().map(identify).collect::<Vec<_>>()), ("new", vec![("new", 2), ("new", 3)]));
    assert_eq!(ceremony.progress(Purpose::Unseal).numbers, [] as [u8; 0], "what was left over is thrown away");
}

/// `unseal -without=n3`, at a node that has not heard of a reset.
#[test]
fn a_member_that_a_holder_leaves_out_stays_left_out_when_the_attempt_begins_again() {
    let (mut ceremony, now) = ceremony();
    ceremony.step(entered(Purpose::Unseal, 1, &["n2"], 1, Coordinator::Elsewhere), now);
    ceremony.step(Event::Accepted { submitted: Uuid::from_u128(1), nonce: Uuid::from_u128(1) }, now);
    ceremony.step(entered(Purpose::Unseal, 2, &["n3"], 2, Coordinator::Elsewhere), now);
    let reset = |nonce| Event::ResetReported { nonce: Uuid::from_u128(nonce), coordinator: Coordinator::Elsewhere };
    let effects = ceremony.step(reset(3), now);
    let [Effect::Submit(submission)] = effects.as_slice() else { panic!("it is submitted again") };
    assert_eq!(submission.shares.iter().map(Share::number).collect::<Vec<_>>(), [2], "the one that was entered after the reset");
    assert_eq!(submission.left_out, BTreeSet::from([NodeId::parse("n3").unwrap()]));
    assert_eq!(submission.nonce, Some(Uuid::from_u128(3)));
    assert!(matches!(ceremony.step(reset(4), now).as_slice(), [Effect::ReportEnded]), "once only");
    assert!(ceremony.purposes().is_empty() && ceremony.left_out().is_empty());
}

#[test]
fn a_quorum_that_a_lost_caller_was_given_is_lent_again() {
    let (mut ceremony, now) = ceremony();
    let here = Coordinator::Here;
    assert!(ceremony.step(entered(REKEY, 1, &[], 0, here), now).is_empty());
    assert!(matches!(ceremony.step(entered(REKEY, 2, &[], 0, here), now).as_slice(), [Effect::Open(_)]));
    let waits = || Event::CallerWaits { purpose: REKEY, coordinator: here };
    assert!(ceremony.step(waits(), now).is_empty(), "two at once would act twice");
    assert!(matches!(ceremony.step(waits(), now + LENT_MAX).as_slice(), [Effect::Open(_)]));
    ceremony.step(Event::Ended { purpose: REKEY }, now);
    assert!(matches!(ceremony.step(entered(REKEY, 3, &[], 0, here), now).as_slice(), [Effect::ReportEnded]));
}

#[test]
fn shares_that_no_member_needs_are_kept_only_while_one_may_come_back() {
    let seen = |is_any_sealed, is_any_silent| Event::MembersSeen { is_any_sealed, is_any_silent };
    let (mut ceremony, now) = ceremony();
    let is_kept = |ceremony: &Ceremony| !ceremony.purposes().is_empty();
    ceremony.step(seen(false, false), now);
    ceremony.step(entered(Purpose::Unseal, 1, &[], 1, Coordinator::Here), now);
    ceremony.step(seen(true, false), now + KEPT_MAX);
    ceremony.step(seen(false, true), now + KEPT_MAX * 2 - Duration::from_secs(1));
    assert!(is_kept(&ceremony), "a member may have restarted");
    ceremony.step(seen(false, true), now + KEPT_MAX * 2);
    assert!(!is_kept(&ceremony));
    ceremony.step(entered(Purpose::Unseal, 1, &[], 1, Coordinator::Here), now + KEPT_MAX * 2);
    ceremony.step(seen(false, false), now + KEPT_MAX * 2);
    assert!(!is_kept(&ceremony), "all are open");
}

#[test]
fn shares_that_are_newer_than_a_grant_are_kept_only_for_a_member_that_stays_sealed() {
    for (grant_age_ms, is_any_sealed, is_kept) in [(0, true, false), (1, true, true), (1, false, false)] {
        let (mut ceremony, now) = ceremony();
        ceremony.step(entered(Purpose::Unseal, 1, &[], 1, Coordinator::Here), now);
        ceremony.step(Event::Unsealed { granted_at: now - Duration::from_millis(grant_age_ms) }, now);
        ceremony.step(Event::MembersSeen { is_any_sealed, is_any_silent: true }, now);
        assert_eq!(!ceremony.purposes().is_empty(), is_kept, "a grant {grant_age_ms} ms older, a sealed member: {is_any_sealed}");
    }
}

#[test]
fn what_a_node_remembers_has_a_limit_and_outlives_a_seal() {
    let (mut ceremony, now) = ceremony();
    for nonce in 0..=ENDED_MAX as u128 {
        ceremony.step(Event::Reset { nonce: Some(Uuid::from_u128(nonce)) }, now);
    }
    ceremony.step(Event::Sealed, now);
    assert_eq!(ceremony.ended.len(), ENDED_MAX);
    assert!(!ceremony.has_ended(Uuid::from_u128(0)) && ceremony.has_ended(Uuid::from_u128(1)));
    for nonce in 1000..1000 + PURPOSES_MAX as u128 {
        let purpose = Purpose::Operation(Act::Seals, Uuid::from_u128(nonce));
        ceremony.step(entered(purpose, 1, &[], 0, Coordinator::Here), now);
        ceremony.step(entered(Purpose::Unseal, 1, &[], 1, Coordinator::Here), now);
    }
    assert_eq!(ceremony.purposes().len(), PURPOSES_MAX);
    assert!(ceremony.purposes().contains(&Purpose::Unseal), "the oldest key operation has given way");
}
