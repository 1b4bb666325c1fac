//! [`Detector`]: adds up the reports of all nodes and raises alerts.
//!
//! Always: one open alert at most for each rule and subject; bounded in subjects, and for each of them. What is usual for a subject can be stored
//! ([`Detector::baselines`]), so that another leader knows it.

use std::collections::{BTreeMap, BTreeSet, HashMap};
use std::net::IpAddr;
use std::time::Duration;

use types::{LruMap, Timestamp};

use crate::alert::{Alert, AlertChange};
use crate::collector::{Activity, Report};
use crate::hours::{Hours, shown_hour};
use crate::observation::{Network, Who};
use crate::pace::{Pace, PaceChange};
use crate::rule::{Measure, Rule, Severity, THRESHOLDS, TIMES_USUAL, Threshold, Unit, covers};
use crate::subject::{Subject, SubjectKind};
use crate::travel::{Location, Stay};
use crate::window::{Peaks, Window, day};

/// Identities that are known, at most. Then those that were idle longest are forgotten.
pub const SUBJECTS_MAX: usize = 200_000;
/// Networks and names that strangers choose, as above: they must not displace identities.
const STRANGERS_MAX: usize = 10_000;
/// Groups of subjects whose baselines are stored together.
pub const SHARDS: u64 = 64;
/// Tokens whose networks are known.
const TOKENS_MAX: usize = 400_000;
/// Networks that are known.
const NETWORKS_MAX: usize = 50_000;
/// Areas and networks that are remembered for one subject. If it uses more, none is reported as new.
const PLACES_MAX: usize = 64;
/// Days without use after which an area, a network or an identity is new again.
const FORGOTTEN_DAYS: u64 = 30;
/// New areas and networks are reported only for subjects that have been known for so many days.
const KNOWN_DAYS: u64 = 7;
/// Open alerts of one rule about identities, at most. A flood of one rule's alerts must not suppress those of others.
const OPEN_MAX: usize = 40;
/// As above, about identities of one tenant.
const OPEN_OF_TENANT_MAX: usize = 10;
/// As above, about networks and names that strangers choose.
const OPEN_OF_STRANGERS_MAX: usize = 20;
/// An alert is closed after so long without anything new.
const QUIET: Duration = Duration::from_secs(60 * 60);
const HOUR: Duration = Duration::from_secs(60 * 60);
/// Alerts in an hour about identities that read more or less than before, at most.
const PACE_ALERTS_MAX: usize = 20;
/// People whose last places are remembered.
const PEOPLE_MAX: usize = 50_000;
/// Wrapped answers whose tokens are remembered.
const ANSWERS_MAX: usize = 50_000;
/// Two warnings about one subject within this time are critical.
const TOGETHER: Duration = Duration::from_secs(30 * 60);

/// Places that a subject has used, with the day of the last time.
#[derive(Debug, Clone, Default, PartialEq, Eq)]
pub(crate) struct Places {
    pub(crate) days: Vec<(u64, u64)>,
    /// There were too many to know what is new.
    pub(crate) is_full: bool,
}

impl Places {
    /// Whether it is new.
    fn visit(&mut self, place: u64, today: u64) -> bool {
        if let Some((_, day)) = self.days.iter_mut().find(|(known, _)| *known == place) {
            let is_new = *day + FORGOTTEN_DAYS <= today;
            *day = today;
            return is_new;
        }
        if self.days.len() >= PLACES_MAX {
            self.days.retain(|(_, day)| day + FORGOTTEN_DAYS > today);
            self.is_full = self.days.len() >= PLACES_MAX;
        }
        if !self.is_full {
            self.days.push((place, today));
        }
        !self.is_full
    }

    fn contains(&self, place: u64) -> bool {
        self.is_full || self.days.iter().any(|(known, _)| *known == place)
    }
}

/// What is usual for a subject.
#[derive(Debug, Clone, Default, PartialEq)]
pub struct Baseline {
    pub(crate) first_day: u64,
    pub(crate) last: Timestamp,
    /// By the threshold's id and the place among its amounts.
    pub(crate) peaks: BTreeMap<(u32, u32), Peaks>,
    pub(crate) areas: Places,
    pub(crate) networks: Places,
    /// Programs.
    pub(crate) clients: Places,
    /// The day from which on they are known.
    pub(crate) clients_since: u64,
    /// Of a person.
    pub(crate) hours: Hours,
    pub(crate) pace: Pace,
}

/// What is known of a subject.
#[derive(Default)]
struct Profile {
    baseline: Baseline,
    windows: BTreeMap<Measure, Window>,
}

/// What was found, before it is an alert.
struct Finding {
    rule: Rule,
    happened: String,
    usual: String,
    who: Who,
}

/// Raises alerts.
pub struct Detector {
    profiles: HashMap<Subject, Profile>,
    /// Profiles of networks and of names that strangers choose.
    strangers: HashMap<Subject, Profile>,
    tokens: LruMap<u64, Network>,
    /// Networks that anybody of a tenant has used, with the day of the last time: the office, say.
    networks: LruMap<(String, Network), u64>,
    /// Where people were last.
    stays: LruMap<Subject, Stay>,
    /// Tokens of wrapped answers that were opened.
    opened: LruMap<u64, ()>,
    /// Tokens of wrapped answers that were requested and not there, and by whom. Apart from the others: anybody can invent tokens.
    late: LruMap<u64, (Subject, Who)>,
    /// When paces were last looked at, in hours since 1970.
    hour: u64,
    open: BTreeMap<(Subject, Rule), Alert>,
    /// Shards with baselines that have changed since they were stored.
    changed: BTreeSet<u64>,
    /// The one that was stored last.
    last_shard: u64,
}

impl Default for Detector {
    fn default() -> Detector {
        Detector {
            profiles: HashMap::new(),
            strangers: HashMap::new(),
            tokens: LruMap::new(TOKENS_MAX),
            networks: LruMap::new(NETWORKS_MAX),
            stays: LruMap::new(PEOPLE_MAX),
            opened: LruMap::new(ANSWERS_MAX),
            hour: 0,
            late: LruMap::new(ANSWERS_MAX),
            open: BTreeMap::new(),
            changed: BTreeSet::new(),
            last_shard: 0,
        }
    }
}

impl Detector {
    /// Continues what another one has begun.
    pub fn restore(&mut self, baselines: impl IntoIterator<Item = (Subject, Baseline)>, open: impl IntoIterator<Item = Alert>) {
        for (subject, baseline) in baselines.into_iter().take(SUBJECTS_MAX + STRANGERS_MAX) {
            for (network, day) in &baseline.networks.days {
                self.networks.insert((subject.tenant().to_owned(), Network::from_bits(*network)), *day);
            }
            let (profiles, _) = self.profiles_like(&subject);
            profiles.insert(subject, Profile { baseline, windows: BTreeMap::new() });
        }
        self.open.extend(open.into_iter().map(|alert| ((alert.subject.clone(), alert.rule), alert)));
    }

    /// Takes the report of a node, which ended at `now`. Returns the alerts that are new or more urgent. `is_muted`: what nobody wants to know.
    /// `locate`: where an address is, if that is known.
    pub fn take(
        &mut self,
        report: &Report,
        now: Timestamp,
        is_muted: impl Fn(Rule, &Subject) -> bool,
        locate: impl Fn(IpAddr) -> Option<Location>,
    ) -> Vec<AlertChange> {
        let mut changes = Vec::new();
        let mut subjects: Vec<_> = report.subjects.iter().collect();
        subjects.sort_by_key(|(subject, _)| subject);
        for (subject, activity) in subjects {
            let mut findings = self.latecomers(subject, activity);
            findings.extend(self.travel(subject, activity, &locate).map(|finding| (subject.clone(), finding)));
            findings.extend(self.findings(subject, activity, now).into_iter().map(|finding| (subject.clone(), finding)));
            for (subject, finding) in findings {
                if !is_muted(finding.rule, &subject) {
                    changes.extend(self.raise(&subject, finding, now));
                }
            }
        }
        changes
    }

    /// Lets time pass: closes alerts that are over, and notices who does not come any more.
    pub fn pass(&mut self, now: Timestamp, is_muted: impl Fn(Rule, &Subject) -> bool) -> Vec<AlertChange> {
        let is_over = |alert: &Alert| now.since(alert.last) >= QUIET || is_muted(alert.rule, &alert.subject);
        let mut changes: Vec<AlertChange> =
            self.open.extract_if(.., |_, alert| is_over(alert)).map(|(_, alert)| AlertChange::Closed(alert)).collect();
        let hour = now.0 / HOUR.as_millis() as u64;
        if hour == self.hour {
            return changes;
        }
        self.hour = hour;
        let mut found = Vec::new();
        for (subject, profile) in &mut self.profiles {
            if let Some(change) = profile.baseline.pace.pass(now) {
                found.push((subject.clone(), change));
            }
        }
        // If many stop at once, it is not for them: the first ones will do.
        found.sort_unstable_by(|(subject, _), (other, _)| subject.cmp(other));
        found.retain(|(subject, _)| !is_muted(Rule::PaceChanged, subject));
        for (subject, PaceChange { usual, now: times }) in found.into_iter().take(PACE_ALERTS_MAX) {
            let (happened, usual) = (format!("{times} reads in the last hour"), format!("about {usual} reads in each hour"));
            changes.extend(self.raise(&subject, Finding { rule: Rule::PaceChanged, happened, usual, who: Who::default() }, now));
        }
        changes
    }

    /// An alert as it is now, if it is still open.
    pub fn find(&self, rule: Rule, subject: &Subject) -> Option<&Alert> {
        self.open.get(&(subject.clone(), rule))
    }

    /// The open alerts.
    pub fn open(&self) -> impl Iterator<Item = &Alert> {
        self.open.values()
    }

    /// A group of subjects whose baselines have changed since this was last asked.
    pub fn next_changed_shard(&mut self) -> Option<u64> {
        // In turn: the first ones may change all the time.
        let next = self.changed.range(self.last_shard + 1..).next().or(self.changed.first()).copied()?;
        self.changed.remove(&next);
        self.last_shard = next;
        Some(next)
    }

    /// The baselines of a group of subjects, to be stored.
    pub fn baselines(&self, shard: u64) -> impl Iterator<Item = (&Subject, &Baseline)> {
        let of_shard = self.profiles.iter().chain(&self.strangers).filter(move |(subject, _)| subject.shard() == shard);
        of_shard.map(|(subject, profile)| (subject, &profile.baseline))
    }

    /// Callers that requested a wrapped answer after somebody else had unwrapped it. The reports of two nodes can arrive in either order.
    fn latecomers(&mut self, subject: &Subject, activity: &Activity) -> Vec<(Subject, Finding)> {
        let mut latecomers = Vec::new();
        for (token, is_opened) in &activity.answers {
            let late = if *is_opened {
                self.opened.insert(*token, ());
                self.late.find(token)
            } else if self.opened.find(token).is_some() {
                Some((subject.clone(), activity.who.clone()))
            } else {
                self.late.insert(*token, (subject.clone(), activity.who.clone()));
                None
            };
            latecomers.extend(late.map(|(subject, who)| {
                let happened = "requested a wrapped answer that somebody had opened before".to_owned();
                (subject, Finding { rule: Rule::WrappedAnswerOpenedTwice, happened, usual: String::new(), who })
            }));
        }
        latecomers
    }

    /// A person who comes from a place that is too far from the last one. Networks that the person has used before do not count: the company's VPN
    /// may be anywhere.
    fn travel(&mut self, subject: &Subject, activity: &Activity, locate: impl Fn(IpAddr) -> Option<Location>) -> Option<Finding> {
        if !activity.who.is_person {
            return None;
        }
        let used = self.profiles.get(subject).map(|profile| &profile.baseline.networks);
        let mut found = None;
        for network in &activity.networks {
            let Some(place) = locate(network.address()) else { continue };
            let is_new = used.is_none_or(|used| !used.contains(network.to_bits()));
            if let Some(stay) = self.stays.find(subject).filter(|_| is_new) {
                found = found.or(stay.contradicts(&place, activity.last));
            }
            self.stays.insert(subject.clone(), Stay { place, last: activity.last });
        }
        let usual = "people travel at no more than 900 km/h".to_owned();
        found.map(|happened| Finding { rule: Rule::ImpossibleTravel, happened, usual, who: activity.who.clone() })
    }

    fn findings(&mut self, subject: &Subject, activity: &Activity, now: Timestamp) -> Vec<Finding> {
        let today = day(now);
        self.make_room(subject);
        let profiles = if subject.kind == SubjectKind::Identity { &mut self.profiles } else { &mut self.strangers };
        let profile = profiles.entry(subject.clone()).or_insert_with(|| {
            let baseline = Baseline { first_day: today, last: activity.last, ..Baseline::default() };
            Profile { baseline, windows: BTreeMap::new() }
        });
        let before = profile.baseline.clone();
        let baseline = &mut profile.baseline;
        let mut findings = Vec::new();
        let finding = |rule, happened, usual: &str| Finding { rule, happened, usual: usual.to_owned(), who: activity.who.clone() };
        for (rule, event) in &activity.events {
            findings.push(finding(*rule, event.clone(), ""));
        }
        if activity.who.is_person && baseline.hours.visit(activity.last) == Some(true) {
            findings.push(finding(Rule::UnusualHour, format!("active on {}", shown_hour(activity.last)), "never active at this time"));
        }
        let idle_days = day(activity.last).saturating_sub(day(baseline.last));
        if subject.kind == SubjectKind::Identity && idle_days >= FORGOTTEN_DAYS {
            findings.push(finding(Rule::DormantIdentity, format!("used after {idle_days} days"), "not used"));
        }
        baseline.last = baseline.last.max(activity.last);
        for moved in &activity.tokens {
            let known = self.tokens.find(&moved.token);
            self.tokens.insert(moved.token, moved.network);
            let is_usual = baseline.networks.contains(moved.network.to_bits())
                || self.networks.find(&(subject.tenant().to_owned(), moved.network)).is_some_and(|last| last + FORGOTTEN_DAYS > today);
            if known.is_some_and(|known| known != moved.network) && !is_usual {
                let happened = format!("a token that was in use elsewhere came from {}", moved.network);
                let who = Who { accessor: moved.accessor.clone(), ..activity.who.clone() };
                findings.push(Finding {
                    who,
                    ..finding(Rule::TokenMoved, happened, "tokens stay in one network, or come from one that others use too")
                });
            }
        }
        let is_known = baseline.first_day + KNOWN_DAYS <= today;
        for network in &activity.networks {
            self.networks.insert((subject.tenant().to_owned(), *network), today);
        }
        let networks = activity.networks.iter().map(|network| (network.to_bits(), network.to_string())).collect();
        if baseline.clients_since == 0 {
            // Also of identities that were known before programs were.
            baseline.clients_since = today;
        }
        let knows_clients = baseline.clients_since + KNOWN_DAYS <= today;
        for (places, visited, rule, is_known) in [
            (&mut baseline.networks, &networks, Rule::NewNetwork, is_known),
            (&mut baseline.clients, &activity.clients, Rule::NewClient, is_known && knows_clients),
            (&mut baseline.areas, &activity.areas, Rule::NewArea, is_known),
        ] {
            let visited: &BTreeMap<u64, String> = visited;
            let new: Vec<&str> =
                visited.iter().filter(|(place, _)| places.visit(**place, today) && is_known).map(|(_, name)| name.as_str()).collect();
            if !new.is_empty() {
                findings.push(finding(rule, new.join(", "), &format!("{} others in 30 days", places.days.len().saturating_sub(new.len()))));
            }
        }
        profile.baseline.pace.add(activity.amounts.get(&Measure::Reads).map_or(0, |amount| amount.times));
        for (measure, amount) in &activity.amounts {
            profile.windows.entry(*measure).or_default().add(amount, now);
        }
        profile.windows.retain(|_, window| !window.is_over(now));
        for threshold in THRESHOLDS.iter().filter(|threshold| threshold.of == subject.kind) {
            let exceeded = profile.exceeds(threshold, now, &activity.who);
            findings.extend(exceeded.filter(|exceeded| findings.iter().all(|finding: &Finding| finding.rule != exceeded.rule)));
        }
        // The time of the last use is stored by the day.
        let shown = |baseline: &Baseline| (day(baseline.last), baseline.hours);
        let now_usual = &profile.baseline;
        if (shown(&before), &before.peaks, &before.areas, &before.networks, &before.clients)
            != (shown(now_usual), &now_usual.peaks, &now_usual.areas, &now_usual.networks, &now_usual.clients)
        {
            self.changed.insert(subject.shard());
        }
        findings
    }

    /// The profiles that a subject belongs to, and how many there may be.
    fn profiles_like(&mut self, subject: &Subject) -> (&mut HashMap<Subject, Profile>, usize) {
        match subject.kind {
            SubjectKind::Identity => (&mut self.profiles, SUBJECTS_MAX),
            SubjectKind::Network | SubjectKind::User | SubjectKind::Rule => (&mut self.strangers, STRANGERS_MAX),
        }
    }

    /// Forgets those who were idle longest, a tenth at once.
    fn make_room(&mut self, subject: &Subject) {
        let (profiles, max) = self.profiles_like(subject);
        if profiles.len() < max || profiles.contains_key(subject) {
            return;
        }
        let mut last: Vec<Timestamp> = profiles.values().map(|profile| profile.baseline.last).collect();
        let (_, limit, _) = last.select_nth_unstable(max / 10);
        let limit = *limit;
        profiles.retain(|_, profile| profile.baseline.last > limit);
        self.changed.extend(0..SHARDS);
    }

    /// One alert for each rule and subject; critical if the subject breaks another rule at the same time.
    fn raise(&mut self, subject: &Subject, finding: Finding, now: Timestamp) -> Option<AlertChange> {
        let Finding { rule, happened, usual, who } = finding;
        let mut opened = now;
        let mut has_others = false;
        let others: Vec<Rule> = self.of_subject(subject).map(|alert| alert.rule).filter(|other| *other != rule).collect();
        if others.iter().any(|other| covers(*other, rule)) {
            return None;
        }
        let mut replaced = None;
        for other in others {
            let key = (subject.clone(), other);
            if covers(rule, other)
                && let Some(alert) = self.open.remove(&key)
            {
                opened = alert.opened;
                replaced = Some(alert);
            } else if let Some(alert) = self.open.get(&key) {
                has_others |= alert.severity >= Severity::Warning && now.since(alert.last) <= TOGETHER;
            }
        }
        let severity = if has_others && rule.severity() == Severity::Warning { Severity::Critical } else { rule.severity() };
        if let Some(known) = self.open.get_mut(&(subject.clone(), rule)) {
            // Nodes repeat old reports to a new leader.
            if now >= known.last {
                (known.last, known.happened, known.usual) = (now, happened, usual);
            }
            if severity <= known.severity {
                return None;
            }
            known.severity = severity;
            return Some(AlertChange::Raised(known.clone()));
        }
        if let Some(limit) = self.exceeded_limit(subject, rule) {
            let name = rule.to_string();
            let finding = Finding { rule: Rule::TooManyAlerts, happened: limit, usual: String::new(), who: Who::default() };
            // There is one for each rule.
            return self.raise(&Subject::new(SubjectKind::Rule, &name), finding, now);
        }
        let alert = Alert { rule, subject: subject.clone(), severity, opened, last: now, happened, usual, who };
        self.open.insert((subject.clone(), rule), alert.clone());
        Some(match replaced {
            Some(replaced) => AlertChange::Replaced { before: replaced, now: alert },
            None => AlertChange::Opened(alert),
        })
    }

    /// Why a rule can have no other open alert, for people.
    fn exceeded_limit(&self, subject: &Subject, rule: Rule) -> Option<String> {
        let count =
            |is_counted: &dyn Fn(&Subject) -> bool| self.open.keys().filter(|(other, broken)| *broken == rule && is_counted(other)).count();
        match subject.kind {
            SubjectKind::Rule => None,
            SubjectKind::Network | SubjectKind::User => (count(&|other| other.kind != SubjectKind::Identity) >= OPEN_OF_STRANGERS_MAX)
                .then(|| format!("more than {OPEN_OF_STRANGERS_MAX} networks or logins")),
            SubjectKind::Identity => {
                let is_identity = |other: &Subject| other.kind == SubjectKind::Identity;
                let tenant = subject.tenant();
                if !tenant.is_empty() && count(&|other| is_identity(other) && other.tenant() == tenant) >= OPEN_OF_TENANT_MAX {
                    return Some(format!("more than {OPEN_OF_TENANT_MAX} identities of {tenant}"));
                }
                (count(&is_identity) >= OPEN_MAX).then(|| format!("more than {OPEN_MAX} identities"))
            }
        }
    }

    fn of_subject(&self, subject: &Subject) -> impl Iterator<Item = &Alert> {
        let first = (subject.clone(), Rule::RootTokenUsed);
        self.open.range(first..).map(|(_, alert)| alert).take_while(move |alert| alert.subject == *subject)
    }
}

impl Profile {
    /// Compares the amounts of one threshold with what is usual.
    fn exceeds(&mut self, threshold: &Threshold, now: Timestamp, who: &Who) -> Option<Finding> {
        let (mut is_reached, mut happened, mut usually) = (true, Vec::new(), Vec::new());
        for (at, (measure, unit, least)) in threshold.amounts.iter().enumerate() {
            let sum = self.windows.get(measure).map(|window| window.sum(threshold.within, now)).unwrap_or_default();
            let value = match unit {
                Unit::Times => sum.times,
                Unit::Things => sum.things.count(),
            };
            let peaks = self.baseline.peaks.entry((threshold.id, at as u32)).or_default();
            let usual = peaks.usual(now);
            if value > 0 {
                peaks.note(value, now);
            }
            is_reached &= value >= (*least).max(usual * TIMES_USUAL);
            happened.push(named(value, *measure, *unit));
            usually.push(named(usual, *measure, *unit));
        }
        let minutes = threshold.within.as_secs() / 60;
        is_reached.then(|| Finding {
            rule: threshold.rule,
            happened: format!("{} in {minutes} min", happened.join(" and ")),
            usual: format!("at most {}", usually.join(" and ")),
            who: who.clone(),
        })
    }
}

fn named(value: u64, measure: Measure, unit: Unit) -> String {
    let what = match (measure, unit) {
        (Measure::Reads, Unit::Times) => "reads",
        (Measure::Reads, Unit::Things) => "secrets read",
        (Measure::Lists, _) => "lists",
        (Measure::Denials, Unit::Times) => "denied requests",
        (Measure::Denials, Unit::Things) => "denied paths",
        (Measure::FailedLogins, Unit::Times) => "failed logins",
        (Measure::FailedLogins, Unit::Things) => "user names",
        (Measure::Searches, _) => "searches by value",
    };
    format!("{value} {what}")
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn an_old_report_does_not_make_an_alert_older() {
        let mut detector = Detector::default();
        for (now, text) in [(Timestamp(900_000), "read b"), (Timestamp(1_000), "read a")] {
            let activity = Activity { events: [(Rule::DecoyUsed, text.to_owned())].into(), ..Activity::default() };
            let subjects = [(Subject::new(SubjectKind::Identity, "thief"), activity)].into_iter().collect();
            detector.take(&Report { subjects, lost: 0 }, now, |_, _| false, |_| None);
        }
        assert_eq!(detector.open().map(|alert| alert.last).collect::<Vec<_>>(), [Timestamp(900_000)]);
    }

    #[test]
    fn nobody_can_hide_behind_the_alerts_of_others() {
        let take = |detector: &mut Detector, kind, rule, names: std::ops::Range<u32>, tenant: &str| {
            let activity = Activity { events: [(rule, "read a".to_owned())].into(), ..Activity::default() };
            let subjects = names.map(|name| (Subject::new(kind, &format!("{tenant}{name}")), activity.clone())).collect();
            let changes = detector.take(&Report { subjects, lost: 0 }, Timestamp(0), |_, _| false, |_| None);
            let opened = changes.into_iter().map(|change| match change {
                AlertChange::Opened(alert) => (alert.rule, alert.subject.to_string()),
                other => panic!("{other:?}"),
            });
            opened.collect::<Vec<_>>()
        };
        let (identity, network, late) = (SubjectKind::Identity, SubjectKind::Network, Rule::WrappedAnswerOpenedTwice);
        let mut detector = Detector::default();
        let flood = take(&mut detector, identity, late, 0..300, "team/");
        assert_eq!(flood.len(), OPEN_OF_TENANT_MAX + 1);
        assert!(flood.contains(&(Rule::TooManyAlerts, format!("rule {late}"))));
        take(&mut detector, network, late, 0..300, "");
        take(&mut detector, network, Rule::PasswordsTried, 0..300, "");
        for (rule, kind, tenant) in
            [(late, identity, "other/"), (late, identity, ""), (Rule::DecoyUsed, network, ""), (Rule::DecoyUsed, identity, "team/")]
        {
            let opened = take(&mut detector, kind, rule, 1_000..1_001, tenant);
            assert_eq!(opened.iter().map(|(rule, _)| *rule).collect::<Vec<_>>(), [rule], "{kind} {tenant}");
        }
        assert_eq!(
            take(&mut detector, identity, late, 2_000..2_100, "").len(),
            OPEN_MAX - OPEN_OF_TENANT_MAX - 2,
            "the whole has a limit too"
        );
    }
}
