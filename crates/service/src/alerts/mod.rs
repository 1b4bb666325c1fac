//! Alerts: unusual use of secrets, found in the requests of all nodes.
//!
//! Each node sums up its requests ([`detection::Collector`]) and reports them to the leader every [`REPORT_PAUSE`], or at once when a single request breaks a
//! rule. The leader compares them with what is usual and writes the alerts ([`leader`]); what is written is an event, which webhooks deliver
//! (`docs/adr/0049-alerts-are-found-at-the-leader.md`).
//! Always: a request waits for none of this. What nobody takes is dropped and counted.

mod decoys;
mod leader;
mod routes;
#[cfg(test)]
mod scenarios;
mod stored;

use std::borrow::Cow;
use std::collections::{BTreeMap, VecDeque};
use std::sync::atomic::{AtomicU64, Ordering};
use std::sync::{Arc, Mutex, MutexGuard, PoisonError};
use std::time::Duration;

use backend::Error;
use detection::{Action, Collector, HashKey, Observation, Outcome, Report, Severity, Who};
use prost::Message as _;
use proto::peer::{ActivityReport, ActivityResponse};
use tokio::sync::Notify;
use types::{Revision, Timestamp, Verb};

use crate::mount::{Mount, Route};
use crate::namespace::Namespace;
use crate::node::Verdict;
use crate::pipeline::Service;
use crate::policy::text::Policy;
use crate::records::Records;
use crate::registry;
use crate::request::Request;
use crate::sys::policies::sent_text;
use crate::token::{self, Caller};
use crate::wrapping;

pub(crate) use self::routes::{ROUTES, commands};
pub(crate) use self::stored::{event, open_events};

/// How often a node reports.
const REPORT_PAUSE: Duration = Duration::from_secs(10);
/// The pause between two reports that are urgent.
const URGENT_PAUSE: Duration = Duration::from_millis(500);
/// The leader writes what it found at least this often, else alerts do not work.
const SILENCE_MAX: Duration = Duration::from_secs(60);
/// For how long a node keeps its reports: as long as anything counts.
const RECENT: Duration = Duration::from_secs(15 * 60);
/// Subjects in all these reports, at most.
const RECENT_SUBJECTS_MAX: usize = 100_000;
/// Reports that wait at the leader, at most. Other nodes keep theirs until there is room.
const REPORTS_MAX: usize = 100;
/// Reports that wait for the leader, at most: those of [`RECENT`].
const OWN_REPORTS_MAX: usize = 2_000;
/// Keeps sealed reports apart from everything else that is sealed.
const PURPOSE: &str = "activity";

/// What happened at a node.
#[derive(Clone)]
struct EndedReport {
    ended: Timestamp,
    report: Arc<Report>,
}

/// What this node knows of alerts.
#[derive(Default)]
pub(crate) struct Alerts {
    /// `None`: the node was opened a moment ago.
    collector: Mutex<Option<Collector>>,
    /// Reports that the leader has not taken yet; at the leader, those of all nodes.
    waiting: Mutex<VecDeque<EndedReport>>,
    /// The last reports of this node. They are sent again to a new leader.
    recent: Mutex<VecDeque<EndedReport>>,
    /// Names what this node has counted since it leads. 0: it does not count.
    count_id: AtomicU64,
    /// Notified when a report is urgent.
    due: Notify,
    lost: AtomicU64,
    /// When the leader has last written what it found, in milliseconds since 1970.
    looked_ms: AtomicU64,
    open: Mutex<BTreeMap<Severity, u64>>,
}

fn locked<T>(mutex: &Mutex<T>) -> MutexGuard<'_, T> {
    // No code that holds one panics half-way.
    mutex.lock().unwrap_or_else(PoisonError::into_inner)
}

/// The key of all hashes in reports and baselines: the cluster's, and unknown outside.
fn hash_key(records: &Records) -> Option<HashKey> {
    // Devices are named by UUIDs, so that none has this name.
    let tag = records.view.audit_key("alerts")?.tag(b"hashes");
    tag[..16].try_into().ok().map(|key: &[u8; 16]| HashKey::new(key))
}

/// A token, as reports name it.
fn token_hash(tag: &[u8; 32]) -> u64 {
    u64::from_be_bytes(tag[..8].try_into().expect("8 of 32 bytes"))
}

/// What a request to a mount is about: a secret, a user or a role, whatever of it is requested. `secret`: the one that the endpoint names; `None`: it names
/// none, though there are some.
fn thing<'a>(mount: &Mount, secret: Option<&'a str>, rest: &'a str) -> Cow<'a, str> {
    if !mount.is_auth() {
        return secret.unwrap_or_default().into();
    }
    // login/NAME, role/NAME/secret-id, create/ROLE. Auth methods take names in any spelling.
    let name = rest.match_indices('/').nth(1).map_or(rest, |(end, _)| &rest[..end]);
    if name.chars().any(char::is_uppercase) { name.to_lowercase().into() } else { name.into() }
}

/// A path with the user's name in one spelling: auth methods take any.
fn with_plain_user(path: &str) -> Cow<'_, str> {
    match path.rsplit_once("login/") {
        Some((mount, user)) if user.chars().any(char::is_uppercase) => format!("{mount}login/{}", user.to_lowercase()).into(),
        _ => path.into(),
    }
}

/// A finished request, and where it went.
pub(crate) struct Finished<'a> {
    pub(crate) request: &'a Request,
    pub(crate) caller: Option<&'a Caller>,
    /// The keyed hash of a token that came with the request and is not valid.
    pub(crate) other_token: Option<[u8; 32]>,
    /// That of the token of a wrapped answer that was requested.
    pub(crate) wrapping_token: Option<[u8; 32]>,
    pub(crate) namespace: &'a Namespace,
    /// `None`: nothing is mounted there.
    pub(crate) mount: Option<&'a Mount>,
    /// The name of a secret in the mount, whatever of it was requested.
    pub(crate) secret: Option<&'a str>,
    /// The path below the mount.
    pub(crate) rest: &'a str,
    /// Whether everybody is served there.
    pub(crate) is_open: bool,
    pub(crate) verdict: Verdict,
}

impl Finished<'_> {
    fn action(&self) -> Action {
        let is_secret =
            self.mount.is_some_and(|mount| !mount.is_auth() && !matches!(mount.kind.as_str(), "system" | "identity" | "cubbyhole"));
        let system = self.mount.is_some_and(|mount| mount.kind == "system").then_some(self.rest);
        match self.request.verb {
            Verb::Write if system == Some("leaks/evaluate") => Action::Search,
            Verb::Write if system.is_some_and(|name| name.starts_with("polic")) && gives_much(self.request) => Action::Empower,
            Verb::Write if self.is_open && self.mount.is_some_and(Mount::is_auth) => Action::Login,
            Verb::Read if is_secret => Action::Read,
            Verb::List | Verb::Scan if is_secret => Action::List,
            Verb::Read | Verb::List | Verb::Scan => Action::Inspect,
            Verb::Delete => Action::Delete,
            Verb::Write | Verb::Patch => Action::Write,
        }
    }
}

/// Whether a policy that is written gives `sudo`, or rights to every path.
fn gives_much(request: &Request) -> bool {
    let Ok(fields) = request.fields() else { return false };
    // The second name is the old one.
    let texts = ["policy", "rules"].into_iter().filter_map(|name| fields.text(name).ok().flatten());
    texts.filter_map(|text| sent_text(text).ok()).any(|text| Policy::parse(&text).is_ok_and(|policy| policy.gives_much()))
}

impl Alerts {
    /// Takes note of a finished request.
    pub(crate) fn observe(&self, finished: &Finished<'_>, now: Timestamp) {
        let outcome = match finished.verdict {
            Verdict::Done => Outcome::Done,
            Verdict::Denied => Outcome::Denied,
            Verdict::Refused => Outcome::Failed,
            // It says nothing about the caller.
            Verdict::Failed => return,
        };
        let (request, action) = (finished.request, finished.action());
        let caller = finished.caller.filter(|caller| !wrapping::is_wrapping_token(caller));
        let (namespace, path) = (finished.namespace.shown_path(), request.path.as_str());
        let path = if action == Action::Login { with_plain_user(path) } else { Cow::Borrowed(path) };
        let thing = finished.mount.map(|mount| thing(mount, finished.secret, finished.rest));
        let observation = Observation {
            time: now,
            // Each wrapped answer has a token of its own, which is nobody's.
            token: caller.map(|caller| token_hash(&caller.tag)),
            other_token: finished.other_token.as_ref().map(token_hash),
            wrapping_token: finished.wrapping_token.as_ref().map(token_hash),
            is_root: finished.caller.is_some_and(|caller| caller.policies().iter().any(|policy| policy == "root")),
            action,
            namespace: &namespace,
            path: &path,
            thing: finished.mount.zip(thing.as_deref()).map_or([&namespace, &path], |(mount, thing)| [&mount.uuid, thing]),
            outcome,
            address: request.remote.map(|remote| remote.ip()),
            user_agent: request.headers.user_agent(),
        };
        self.collect(&observation, caller);
    }

    /// Takes note of a secret that was read for a copy, at its path in the namespace.
    pub(crate) fn observe_taken(&self, request: &Request, caller: &Caller, namespace: &Namespace, route: &Route, now: Timestamp) {
        let path = format!("{}{}", route.mount.path, route.rest.as_str());
        let observation = Observation {
            time: now,
            token: Some(token_hash(&caller.tag)),
            other_token: None,
            wrapping_token: None,
            // The request itself tells.
            is_root: false,
            action: Action::Read,
            namespace: &namespace.shown_path(),
            path: &path,
            thing: [&route.mount.uuid, route.rest.as_str()],
            outcome: Outcome::Done,
            address: request.remote.map(|remote| remote.ip()),
            user_agent: request.headers.user_agent(),
        };
        self.collect(&observation, Some(caller));
    }

    /// Takes note of a login that a role has let in, for decoys: the path does not name the role.
    pub(crate) fn observe_role(&self, request: &Request, namespace: &Namespace, mount: &Mount, role: &str, now: Timestamp) {
        let name = format!("role/{}", role.to_lowercase());
        let observation = Observation {
            time: now,
            token: None,
            other_token: None,
            wrapping_token: None,
            is_root: false,
            action: Action::Login,
            namespace: &namespace.shown_path(),
            path: &format!("{}{name}", mount.path),
            thing: [&mount.uuid, &name],
            outcome: Outcome::Done,
            address: request.remote.map(|remote| remote.ip()),
            user_agent: request.headers.user_agent(),
        };
        self.collect(&observation, None);
    }

    fn collect(&self, observation: &Observation<'_>, caller: Option<&Caller>) {
        let who = || caller.map(who_is).unwrap_or_default();
        if locked(&self.collector).as_mut().is_some_and(|collector| collector.observe(observation, who)) {
            self.due.notify_one();
        }
    }

    /// Puts a report into the queue. The oldest one makes room.
    fn keep(&self, report: EndedReport) {
        let mut waiting = locked(&self.waiting);
        if waiting.len() >= OWN_REPORTS_MAX {
            waiting.pop_front();
            self.lost.fetch_add(1, Ordering::Relaxed);
        }
        waiting.push_back(report);
    }

    /// Ends the report of this node, and begins another one.
    fn end_report(&self, now: Timestamp) {
        let report = locked(&self.collector).as_mut().map(Collector::take).unwrap_or_default();
        self.lost.fetch_add(report.lost, Ordering::Relaxed);
        if report.is_empty() {
            return;
        }
        let report = EndedReport { ended: now, report: Arc::new(report) };
        let mut recent = locked(&self.recent);
        recent.push_back(report.clone());
        let mut subjects: usize = recent.iter().map(|recent| recent.report.len()).sum();
        while let Some(oldest) = recent.front()
            && (now.since(oldest.ended) > RECENT || recent.len() > OWN_REPORTS_MAX || subjects > RECENT_SUBJECTS_MAX)
        {
            subjects -= oldest.report.len();
            recent.pop_front();
        }
        drop(recent);
        self.keep(report);
    }

    /// Replaces the queue by the last reports of this node, so that a new leader gets them. `but`: a report that it has already.
    fn repeat(&self, but: Option<&EndedReport>) {
        let is_known = |report: &EndedReport| but.is_some_and(|but| Arc::ptr_eq(&but.report, &report.report));
        let recent = locked(&self.recent).iter().filter(|report| !is_known(report)).cloned().collect();
        *locked(&self.waiting) = recent;
    }

    /// Queues an empty report if there is no other one and a new leader would lack recent ones. Only the answer to a report shows that the leader is new.
    fn report_when_idle(&self, now: Timestamp) {
        let has_recent = locked(&self.recent).back().is_some_and(|last| now.since(last.ended) <= RECENT);
        if has_recent && locked(&self.waiting).is_empty() {
            self.keep(EndedReport { ended: now, report: Arc::default() });
        }
    }

    /// Until the next report is due.
    async fn wait(&self) {
        tokio::select! {
            () = tokio::time::sleep(REPORT_PAUSE) => {}
            () = self.due.notified() => tokio::time::sleep(URGENT_PAUSE).await,
        }
    }

    /// Has the collector know the cluster's key and today's decoys.
    fn prepare(&self, records: &Records, known: &mut Option<Vec<Revision>>) -> Result<(), Error> {
        let Some(key) = hash_key(records) else { return Err(Error::Sealed) };
        let (revisions, decoys) = decoys::load(records, &key)?;
        let mut collector = locked(&self.collector);
        let collector = collector.get_or_insert_with(|| Collector::new(key));
        if known.as_ref() != Some(&revisions) {
            collector.watch(decoys);
            *known = Some(revisions);
        }
        Ok(())
    }

    /// At the leader: whether alerts work. Who hears nothing must know that there was nothing.
    pub(crate) fn are_raised(&self, now: Timestamp) -> bool {
        now.since(Timestamp(self.looked_ms.load(Ordering::Relaxed))) <= SILENCE_MAX
    }

    /// How many alerts are open, by severity, as this node has last seen them while it leads. For metrics.
    pub(crate) fn open(&self) -> BTreeMap<Severity, u64> {
        locked(&self.open).clone()
    }

    /// Reports of this node that found no place, or that no leader took in time. For metrics.
    pub(crate) fn lost(&self) -> u64 {
        self.lost.load(Ordering::Relaxed)
    }
}

fn who_is(caller: &Caller) -> Who {
    // An accessor says what kind of method it is of: auth_userpass_1a2b3c4d.
    let method = caller.token.identity.as_ref().and_then(|login| login.mount_accessor.strip_prefix("auth_")?.rsplit_once('_'));
    // People also log in at `jwt` mounts, by the browser.
    let is_person = method.is_some_and(|(kind, _)| registry::is_for_people(kind)) || caller.token.path.ends_with("/oidc/callback");
    Who { name: token::origin_name(caller), is_person, entity_id: caller.entity_id().to_owned(), accessor: caller.token.accessor.clone() }
}

/// Reports what happened at this node to the leader; at the leader, looks for what is unusual. Ends when that changes.
pub(crate) async fn run(service: &Service) -> Duration {
    let (alerts, mut known, mut count_id) = (service.alerts(), None, None);
    alerts.repeat(None);
    if service.store().leads() {
        return leader::run(service).await;
    }
    while !service.store().leads() {
        if let Ok(records) = service.fresh().await
            && let Err(error) = alerts.prepare(&records, &mut known)
        {
            tracing::debug!(%error, "read the decoys");
        }
        alerts.wait().await;
        alerts.end_report(service.clock().now());
        alerts.report_when_idle(service.clock().now());
        // This node may lead by now.
        while !service.store().leads()
            && let Some(next) = { locked(&alerts.waiting).pop_front() }
        {
            let age = service.clock().now().since(next.ended);
            let report = ActivityReport { age_ms: age.as_millis() as u64, ..ActivityReport::from(&*next.report) };
            let taken = match seal(service, &report).await {
                Some(sealed) => service.node().report_activity(ActivityReport { sealed: sealed.into(), ..ActivityReport::default() }).await,
                None => None,
            };
            let Some(ActivityResponse { count_id: id }) = taken else {
                locked(&alerts.waiting).push_front(next);
                break;
            };
            let before = count_id.replace(id);
            if before != Some(id) {
                // The leader does not know where tokens were used before.
                locked(&alerts.collector).as_mut().map(Collector::forget_tokens).unwrap_or_default();
            }
            if before.is_some_and(|before| before != id) {
                alerts.repeat(Some(&next));
            }
        }
    }
    Duration::ZERO
}

/// Members without the keys must neither read reports nor make some. `None`: this node is sealed, or its key was used too often.
async fn seal(service: &Service, report: &ActivityReport) -> Option<Vec<u8>> {
    service.store().count_encryption().await.ok()?;
    let records = service.fresh().await.ok()?;
    records.view.with_keyring(|keyring| keyring.seal_ticket(PURPOSE, &report.encode_to_vec(), service.rng()))
}

impl Service {
    /// At the leader: takes what happened at another member. `None`: this node does not lead, or does not count yet.
    pub async fn take_activity(&self, report: ActivityReport) -> Option<ActivityResponse> {
        let count_id = self.alerts().count_id.load(Ordering::Relaxed);
        if !self.store().leads() || count_id == 0 {
            return None;
        }
        if locked(&self.alerts().waiting).len() >= REPORTS_MAX {
            self.alerts().due.notify_one();
            return None;
        }
        let records = self.fresh().await.ok()?;
        let opened = records.view.with_keyring(|keyring| keyring.open_ticket(PURPOSE, &report.sealed).ok())??;
        // EXPOSE: names and paths, for the detector.
        let report = ActivityReport::decode(opened.expose()).ok()?;
        let ended = Timestamp(self.clock().now().0.saturating_sub(report.age_ms));
        let report = Report::from(report);
        let is_urgent = report.is_urgent();
        self.alerts().keep(EndedReport { ended, report: Arc::new(report) });
        if is_urgent {
            self.alerts().due.notify_one();
        }
        Some(ActivityResponse { count_id })
    }

    /// How many alerts are open, by severity; empty while this node does not lead. For metrics.
    pub fn open_alerts(&self) -> BTreeMap<String, u64> {
        let open = if self.store().leads() { self.alerts().open() } else { BTreeMap::new() };
        open.into_iter().map(|(severity, count)| (severity.to_string(), count)).collect()
    }

    /// Reports about requests that were dropped since this node was opened. For metrics.
    pub fn lost_activity_reports(&self) -> u64 {
        self.alerts().lost()
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn an_idle_node_reports_as_long_as_a_new_leader_would_lack_what_it_saw() {
        let (alerts, seen) = (Alerts::default(), Timestamp(1_000));
        let reports_at = |now: Timestamp| {
            alerts.report_when_idle(now);
            alerts.report_when_idle(now);
            locked(&alerts.waiting).drain(..).count()
        };
        assert_eq!(reports_at(seen), 0, "it has seen nothing");
        locked(&alerts.recent).push_back(EndedReport { ended: seen, report: Arc::default() });
        assert_eq!(reports_at(seen.after(REPORT_PAUSE)), 1);
        assert_eq!(reports_at(seen.after(RECENT + REPORT_PAUSE)), 0);
    }
}
