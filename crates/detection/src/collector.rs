//! [`Collector`]: what happened at one node since its last report.
//!
//! Always: memory is limited, however many requests arrive; what exceeds the limit is counted as lost. A repeated request by the same token costs two hashes.

use std::collections::{BTreeMap, HashMap, HashSet};

use types::{LruMap, Timestamp};

use crate::hash::HashKey;
use crate::observation::{Action, Network, Observation, Outcome, Who};
use crate::rule::{Measure, Rule};
use crate::subject::{Subject, SubjectKind};
use crate::window::Amount;

/// Subjects in one report, at most.
const SUBJECTS_MAX: usize = 20_000;
/// Of these, networks and names that strangers choose: they must not displace identities.
const STRANGERS_MAX: usize = 2_000;
/// Callers in one report, at most: a subject can have many tokens.
const CALLERS_MAX: usize = 100_000;
/// Tokens whose networks a node remembers.
const TOKENS_MAX: usize = 100_000;
/// Areas, networks, programs and tokens of one subject in one report, at most.
const PLACES_MAX: usize = 16;

/// Wrapped answers that one subject has requested in one report, at most.
const ANSWERS_MAX: usize = 1_000;

/// What one subject did.
#[derive(Debug, Clone, Default, PartialEq, Eq)]
pub(crate) struct Activity {
    pub(crate) last: Timestamp,
    pub(crate) amounts: BTreeMap<Measure, Amount>,
    /// By their hashes.
    pub(crate) areas: BTreeMap<u64, String>,
    pub(crate) networks: Vec<Network>,
    /// Programs, by their hashes.
    pub(crate) clients: BTreeMap<u64, String>,
    /// Tokens that came from another network than before, as far as the node knows.
    pub(crate) tokens: Vec<MovedToken>,
    /// Tokens of wrapped answers, and whether the answer was still there.
    pub(crate) answers: Vec<(u64, bool)>,
    /// Rules that a single request breaks, and what it was.
    pub(crate) events: BTreeMap<Rule, String>,
    /// To find who it was: the first of its tokens.
    pub(crate) who: Who,
}

/// A token in a network where this node has not seen it before.
#[derive(Debug, Clone, PartialEq, Eq)]
pub(crate) struct MovedToken {
    pub(crate) token: u64,
    pub(crate) network: Network,
    pub(crate) accessor: String,
}

/// What happened at one node since its last report.
#[derive(Debug, Clone, Default, PartialEq, Eq)]
pub struct Report {
    pub(crate) subjects: Vec<(Subject, Activity)>,
    /// Observations that found no place.
    pub lost: u64,
}

impl Report {
    /// Whether nothing has happened.
    pub fn is_empty(&self) -> bool {
        self.subjects.is_empty() && self.lost == 0
    }

    /// How many subjects are in it.
    pub fn len(&self) -> usize {
        self.subjects.len()
    }

    /// Whether a single request has broken a rule: the leader should know at once.
    pub fn is_urgent(&self) -> bool {
        self.subjects.iter().any(|(_, activity)| !activity.events.is_empty())
    }
}

/// A token, since the last report.
struct Caller {
    /// Among the subjects of the report.
    place: usize,
    network: Option<Network>,
    client: Box<str>,
}

/// Sums up the requests of a node.
pub struct Collector {
    key: HashKey,
    report: Report,
    places: HashMap<Subject, usize>,
    /// Subjects that are no identities.
    strangers: usize,
    callers: HashMap<u64, Caller>,
    /// The network that each token was used from last.
    tokens: LruMap<u64, Network>,
    decoys: Decoys,
}

/// What nobody has a reason to use.
#[derive(Debug, Clone, Default, PartialEq, Eq)]
pub struct Decoys {
    /// [`HashKey::hash`] of each [`Observation::thing`].
    pub things: HashSet<u64>,
    /// As [`Observation::token`].
    pub tokens: HashSet<u64>,
}

impl Collector {
    /// With the key of the cluster.
    pub fn new(key: HashKey) -> Collector {
        Collector {
            key,
            report: Report::default(),
            places: HashMap::new(),
            strangers: 0,
            callers: HashMap::new(),
            tokens: LruMap::new(TOKENS_MAX),
            decoys: Decoys::default(),
        }
    }

    /// Takes note of a finished request. `who` is asked once for each token and report. Returns whether the leader should know at once.
    pub fn observe(&mut self, observation: &Observation<'_>, who: impl FnOnce() -> Who) -> bool {
        let thing = self.key.hash(&observation.thing);
        let Some((token, place)) = observation.token.and_then(|token| Some((token, self.place_of(token, observation, who)?))) else {
            return self.observe_stranger(observation, thing);
        };
        if is_failed_login(observation) {
            // Whatever token comes along, it is somebody who tries passwords.
            self.count_failed_login(observation, thing);
        }
        let is_decoy = [Some(token), observation.other_token].into_iter().flatten().any(|token| self.decoys.tokens.contains(&token))
            || self.decoys.things.contains(&thing) && observation.action != Action::List;
        self.note_client(token, place, observation.client());
        let activity = &mut self.report.subjects[place].1;
        activity.last = activity.last.max(observation.time);
        let measure = match (observation.outcome, observation.action) {
            (Outcome::Denied, _) => Some(Measure::Denials),
            (Outcome::Done, Action::Read) => Some(Measure::Reads),
            (Outcome::Done, Action::List) => Some(Measure::Lists),
            (Outcome::Done, Action::Search) => Some(Measure::Searches),
            _ => None,
        };
        note_answer(activity, observation);
        let is_new = measure.is_none_or(|measure| activity.amounts.entry(measure).or_default().add(thing));
        if is_new && observation.outcome == Outcome::Done && activity.areas.len() < PLACES_MAX {
            let area = observation.area();
            activity.areas.entry(self.key.hash(&[&area])).or_insert_with(|| area.into_owned());
        }
        let rule = if is_decoy { Some(Rule::DecoyUsed) } else { broken_by(observation) };
        let Some(rule) = rule.filter(|rule| !activity.events.contains_key(rule)) else { return false };
        activity.events.insert(rule, observation.describe());
        true
    }

    /// The subject of a token. `None`: there is no room.
    fn place_of(&mut self, token: u64, observation: &Observation<'_>, who: impl FnOnce() -> Who) -> Option<usize> {
        let network = observation.network();
        if let Some(caller) = self.callers.get_mut(&token) {
            let place = caller.place;
            if caller.network != network {
                caller.network = network;
                let accessor = if self.is_moved(token, network) { who().accessor } else { return Some(place) };
                self.note_network(place, token, network, accessor);
            }
            return Some(place);
        }
        let who = who();
        let place = self.place(Subject::new(SubjectKind::Identity, &who.name), observation.time)?;
        let accessor = who.accessor.clone();
        let activity = &mut self.report.subjects[place].1;
        if activity.who == Who::default() {
            activity.who = who;
        }
        if self.callers.len() < CALLERS_MAX {
            self.callers.insert(token, Caller { place, network, client: Box::default() });
        }
        if self.is_moved(token, network) {
            self.note_network(place, token, network, accessor);
        } else if let Some(network) = network {
            remember(&mut self.report.subjects[place].1.networks, network);
        }
        Some(place)
    }

    /// Takes note of the program that a token is used by, if that was another one before.
    fn note_client(&mut self, token: u64, place: usize, client: &str) {
        let Some(caller) = self.callers.get_mut(&token).filter(|caller| *caller.client != *client) else { return };
        caller.client = client.into();
        let clients = &mut self.report.subjects[place].1.clients;
        if !client.is_empty() && clients.len() < PLACES_MAX {
            clients.entry(self.key.hash(&[client])).or_insert_with(|| client.to_owned());
        }
    }

    /// Whether a token was not used from there last, as far as this node knows.
    fn is_moved(&mut self, token: u64, network: Option<Network>) -> bool {
        let Some(network) = network else { return false };
        let is_moved = self.tokens.find(&token) != Some(network);
        if is_moved {
            self.tokens.insert(token, network);
        }
        is_moved
    }

    fn note_network(&mut self, place: usize, token: u64, network: Option<Network>, accessor: String) {
        let (Some(network), activity) = (network, &mut self.report.subjects[place].1) else { return };
        if activity.tokens.len() < PLACES_MAX {
            activity.tokens.push(MovedToken { token, network, accessor });
        }
        remember(&mut activity.networks, network);
    }

    /// A request without a token: only attempts to log in, and decoys, say something.
    fn observe_stranger(&mut self, observation: &Observation<'_>, thing: u64) -> bool {
        let Some(network) = observation.network() else { return false };
        let is_decoy = self.decoys.things.contains(&thing) && observation.action != Action::List
            || observation.other_token.is_some_and(|token| self.decoys.tokens.contains(&token));
        // Shares take the place of a token.
        let rule = if is_decoy { Some(Rule::DecoyUsed) } else { broken_by(observation) };
        if is_failed_login(observation) {
            self.count_failed_login(observation, thing);
        }
        if rule.is_none() && observation.wrapping_token.is_none() {
            return false;
        }
        let Some(place) = self.place(Subject::new(SubjectKind::Network, &network.to_string()), observation.time) else { return false };
        let activity = &mut self.report.subjects[place].1;
        note_answer(activity, observation);
        rule.is_some_and(|rule| activity.events.insert(rule, observation.describe()).is_none())
    }

    fn count_failed_login(&mut self, observation: &Observation<'_>, thing: u64) {
        let Some(network) = observation.network() else { return };
        if let Some(place) = self.place(Subject::new(SubjectKind::Network, &network.to_string()), observation.time) {
            self.report.subjects[place].1.amounts.entry(Measure::FailedLogins).or_default().add(thing);
        }
        // Where the path names the user, others may try the same one.
        if observation.path.split_once("/login/").is_some_and(|(_, user)| !user.is_empty())
            && let Some(place) = self.place(Subject::new(SubjectKind::User, &observation.full_path()), observation.time)
        {
            self.report.subjects[place].1.amounts.entry(Measure::FailedLogins).or_default().add(network.to_bits());
        }
    }

    fn place(&mut self, subject: Subject, now: Timestamp) -> Option<usize> {
        let place = match self.places.get(&subject) {
            Some(place) => *place,
            None if self.report.subjects.len() >= SUBJECTS_MAX
                || subject.kind != SubjectKind::Identity && self.strangers >= STRANGERS_MAX =>
            {
                self.report.lost += 1;
                return None;
            }
            None => {
                let place = self.report.subjects.len();
                self.strangers += usize::from(subject.kind != SubjectKind::Identity);
                self.report.subjects.push((subject.clone(), Activity::default()));
                self.places.insert(subject, place);
                place
            }
        };
        let activity = &mut self.report.subjects[place].1;
        activity.last = activity.last.max(now);
        Some(place)
    }

    /// What happened since the last report.
    pub fn take(&mut self) -> Report {
        self.places.clear();
        self.strangers = 0;
        self.callers.clear();
        std::mem::take(&mut self.report)
    }

    /// From now on these are the decoys.
    pub fn watch(&mut self, decoys: Decoys) {
        self.decoys = decoys;
    }

    /// For a new leader, which knows nothing of the tokens that are in use.
    pub fn forget_tokens(&mut self) {
        self.tokens = LruMap::new(TOKENS_MAX);
    }
}

fn remember(networks: &mut Vec<Network>, network: Network) {
    if networks.len() < PLACES_MAX && !networks.contains(&network) {
        networks.push(network);
    }
}

fn is_failed_login(observation: &Observation<'_>) -> bool {
    observation.action == Action::Login && observation.outcome != Outcome::Done
}

/// Both who opened a wrapped answer and who came too late say so: the leader compares.
fn note_answer(activity: &mut Activity, observation: &Observation<'_>) {
    if let Some(token) = observation.wrapping_token
        && activity.answers.len() < ANSWERS_MAX
    {
        activity.answers.push((token, observation.outcome == Outcome::Done));
    }
}

/// The rule that a single request breaks.
fn broken_by(observation: &Observation<'_>) -> Option<Rule> {
    if observation.outcome != Outcome::Done {
        return None;
    }
    let changes = matches!(observation.action, Action::Write | Action::Delete);
    if changes && observation.namespace.is_empty() && observation.path.starts_with("sys/") {
        let is_below = |folders: &[&str]| folders.iter().any(|folder| observation.path.starts_with(folder));
        if is_below(&["sys/audit/", "sys/config/auditing/"]) {
            return Some(Rule::AuditChanged);
        }
        if is_below(&["sys/generate-root", "sys/rekey", "sys/rekey-recovery-key", "sys/rotate/root", "sys/rotate/recovery", "sys/seals"]) {
            return Some(Rule::RootKeyOperation);
        }
        if is_below(&["sys/events/webhooks/"]) || is_below(&["sys/decoys/"]) && observation.action == Action::Delete {
            return Some(Rule::AlertsChanged);
        }
        if is_below(&["sys/alerts/mutes/"]) {
            return Some(Rule::AlertsMuted);
        }
    }
    if observation.is_root {
        return Some(Rule::RootTokenUsed);
    }
    match observation.action {
        Action::Empower => Some(Rule::PowerfulPolicy),
        Action::Write | Action::Delete
            if ["sys/auth/", "sys/mounts/auth/"].iter().any(|folder| observation.path.starts_with(folder))
                || observation.path.starts_with("auth/") && observation.path.ends_with("/config") =>
        {
            Some(Rule::AuthMethodChanged)
        }
        _ => None,
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    fn observation(token: u64, path: &str) -> Observation<'_> {
        Observation {
            time: Timestamp(1),
            token: Some(token),
            other_token: None,
            wrapping_token: None,
            is_root: false,
            action: Action::Read,
            namespace: "",
            path,
            thing: ["", path],
            outcome: Outcome::Done,
            address: Some([10, 0, 0, 1].into()),
            user_agent: "",
        }
    }

    #[test]
    fn who_is_asked_once_for_each_token_and_report() {
        let (mut collector, mut asked) = (Collector::new(HashKey::new(&[1; 16])), 0);
        for _ in 0..2 {
            for at in 0..10 {
                let path = format!("secret/data/{at}");
                collector.observe(&observation(7, &path), || {
                    asked += 1;
                    Who { name: "app".into(), ..Who::default() }
                });
            }
            let report = collector.take();
            assert_eq!((report.subjects.len(), report.subjects[0].1.amounts[&Measure::Reads].things.count()), (1, 10));
        }
        assert_eq!(asked, 2);
    }

    #[test]
    fn a_report_is_bounded_and_says_what_it_lost() {
        let mut collector = Collector::new(HashKey::new(&[1; 16]));
        for token in 0..SUBJECTS_MAX as u64 + 5 {
            collector.observe(&observation(token, "a"), || Who { name: token.to_string(), ..Who::default() });
        }
        let report = collector.take();
        assert_eq!((report.subjects.len(), report.lost), (SUBJECTS_MAX, 5));
        assert!(collector.take().is_empty());
    }

    #[test]
    fn names_that_strangers_invent_leave_room_for_identities() {
        let mut collector = Collector::new(HashKey::new(&[1; 16]));
        for at in 0..SUBJECTS_MAX {
            let path = format!("auth/userpass/login/{at}");
            let login = Observation { token: None, action: Action::Login, outcome: Outcome::Failed, ..observation(1, &path) };
            collector.observe(&login, Who::default);
        }
        collector.observe(&observation(1, "a"), || Who { name: "app".into(), ..Who::default() });
        let report = collector.take();
        assert_eq!(report.subjects.len(), STRANGERS_MAX + 1);
        assert_eq!(report.subjects.last().unwrap().0, Subject::new(SubjectKind::Identity, "app"));
    }

    #[test]
    fn a_decoy_is_urgent_and_lists_do_not_touch_it() {
        let (key, mut collector) = (HashKey::new(&[1; 16]), Collector::new(HashKey::new(&[1; 16])));
        collector.watch(Decoys {
            things: [key.hash(&["secret/data/admin"]), key.hash(&["auth/userpass/login/root"])].into(),
            tokens: [9].into(),
        });
        let who = || Who { name: "app".into(), ..Who::default() };
        assert!(!collector.observe(&observation(1, "secret/data/other"), who));
        assert!(!collector.observe(&Observation { action: Action::List, ..observation(1, "secret/data/admin") }, who));
        assert!(collector.observe(&Observation { outcome: Outcome::Denied, ..observation(1, "secret/data/admin") }, who));
        assert!(!collector.observe(&observation(1, "secret/data/admin"), who), "one urgent report is enough");
        assert!(collector.observe(&observation(9, "secret/data/other"), || Who { name: "x".into(), ..Who::default() }));
        let login =
            Observation { token: None, action: Action::Login, outcome: Outcome::Failed, ..observation(1, "auth/userpass/login/root") };
        assert!(collector.observe(&login, Who::default));
        let ended = Observation {
            token: None,
            other_token: Some(9),
            outcome: Outcome::Denied,
            address: Some([10, 0, 9, 1].into()),
            ..observation(1, "secret/data/other")
        };
        assert!(collector.observe(&ended, Who::default), "a decoy that has ended is still one");
        assert!(collector.take().is_urgent());
    }

    #[test]
    fn passwords_that_are_tried_with_a_valid_token_count_too() {
        let mut collector = Collector::new(HashKey::new(&[1; 16]));
        let login = Observation { action: Action::Login, outcome: Outcome::Failed, ..observation(1, "auth/userpass/login/ann") };
        collector.observe(&login, || Who { name: "app".into(), ..Who::default() });
        let report = collector.take();
        let failed = report.subjects.iter().filter(|(_, activity)| activity.amounts.contains_key(&Measure::FailedLogins));
        assert_eq!(failed.map(|(subject, _)| subject.kind).collect::<Vec<_>>(), [SubjectKind::Network, SubjectKind::User]);
    }

    #[test]
    fn a_root_token_that_is_generated_with_shares_alone_is_urgent() {
        let mut collector = Collector::new(HashKey::new(&[1; 16]));
        let with_share = Observation { token: None, action: Action::Write, ..observation(1, "sys/generate-root/update") };
        assert!(!collector.observe(&Observation { outcome: Outcome::Denied, ..with_share }, Who::default));
        assert!(collector.observe(&with_share, Who::default));
        assert!(collector.take().subjects[0].1.events.contains_key(&Rule::RootKeyOperation));
    }
}
