//! The pipeline: the one way of a request, whichever listener it came by.
//!
//! Token → policy → permit → audit → operation → plan → commit → audit → answer. Nothing is dispatched without a [`Permit`],
//! and nothing is told or done without its audit record.

mod controlled;
mod execute;
mod place;
mod quotas;
mod stages;

use std::sync::Arc;
use std::sync::atomic::{AtomicU64, Ordering};
use std::time::{Duration, Instant};

use arc_swap::ArcSwap;
use backend::route::Access;
use backend::{Answer, BackendRequest, Body, Class, Error, Memory, Page, ParameterGroup};
use barrier::Journal;
use crypto::{Rng, SecretBytes, rng::generate_bytes};
use types::capability::Verb;
use types::{Clock, NodeId, Path, Revision};

use crate::outcome::{Permits, Scope, Settings, Single};
use crate::parameters::{self, Parameters};
use crate::registry::{self, Endpoint, Parsed};
use crate::request::{Reading, Request, RequestQuota, Response};

use self::controlled::Controlled;
pub use self::execute::ATTEMPTS_MAX;
use self::execute::{PermittedPart, Who, Work, of_part};
use self::place::{OtherTokens, Place, full_path, place_in_missing_namespace};
use self::stages::Stages;
use crate::alerts::{Alerts, Finished};
use crate::audit::{Asked, AuditFailures, AuditTable, Broker, Event, PolicyResults};
use crate::auth::Logins;
use crate::clocks::{Clocks, MemberClock};
use crate::control_groups::Control;
use crate::denials::{Denials, Denied};
use crate::events::Events;
use crate::jobs::{JobCounts, JobRunner};
use crate::journal::Joiner;
use crate::managed::Readers;
use crate::mount::{Mount, Route};
use crate::namespace::Namespace;
use crate::node::{Counted, Node, Verdict};
use crate::permit::{Acls, CallerPolicy, Permit};
use crate::policy::decision::{Denial, Question, Reason};
use crate::quotas::Quotas;
use crate::records::{Caches, Records};
use crate::refused_shares::RefusedShares;
use crate::snapshots::schedule::SnapshotFigures;
use crate::snapshots::{self, Snapshots};
use crate::store::Store;
use crate::sys::{Cors, UiHeaders, keys};
use crate::token::{self, Caller};
use crate::usage::Usage;
use crate::usage_counts::UsageCounts;
use crate::{audited, help, jobs, sys, usage_counts, wrapping};

/// How long a request waits for the newest records that is answered by those of this node where there is no quorum.
const SEAL_READ_MAX: Duration = Duration::from_secs(1);
/// What is answered of a mount that is being upgraded; clients know it by its beginning.
const UPGRADING: &str = "Upgrading from non-versioned to versioned data. This backend will be unavailable for a brief period and will \
                         resume service shortly.";
/// Writers of one path take turns on a node; paths share this many turns.
const TURNS: usize = 1024;

/// The devices that record, and the table that they were opened from.
#[derive(Default)]
struct Recording {
    table: Option<Arc<AuditTable>>,
    broker: Arc<Broker>,
}

/// Serves requests while the barrier is open. Built by unseal and dropped by seal.
pub struct Service {
    store: Arc<dyn Store>,
    clock: Arc<dyn Clock>,
    rng: Arc<dyn Rng>,
    settings: Settings,
    node: Arc<dyn Node>,
    caches: Arc<Caches>,
    acls: Acls,
    denials: Denials,
    jobs: jobs::Counters,
    clocks: Clocks,
    memory: Memory,
    events: Arc<Events>,
    usage_counts: usage_counts::Latest,
    quotas: Quotas,
    alerts: Alerts,
    /// Told when something was written that is due at once.
    wake: tokio::sync::watch::Sender<()>,
    readers: Readers,
    journal_joined: AtomicU64,
    logins: Logins,
    refused_shares: RefusedShares,
    snapshots: Snapshots,
    recording: ArcSwap<Recording>,
    stages: Stages,
    turns: Vec<tokio::sync::Mutex<()>>,
    /// Drawn, so that nobody outside can tell which paths share a turn.
    turn_salt: u64,
}

/// What turns out of a request on its way.
#[derive(Default)]
struct Learned {
    /// Where it goes.
    mount: Option<Arc<Mount>>,
    /// Everybody is served there.
    is_open: bool,
    /// Of a bounded-stale read: how old the state can be.
    age: Option<Duration>,
    quota: Option<RequestQuota>,
}

impl Service {
    /// Over an open store. Once that is sealed (again), every request is refused.
    pub fn new(store: Arc<dyn Store>, clock: Arc<dyn Clock>, rng: Arc<dyn Rng>, settings: Settings, node: Arc<dyn Node>) -> Service {
        let turn_salt = u64::from_le_bytes(generate_bytes(&*rng));
        let (logins, caches) = (Logins::new(&*rng), Arc::<Caches>::default());
        let events = Arc::new(Events::new(Arc::clone(&store), Arc::clone(&caches), Arc::clone(&clock)));
        Service {
            store,
            clock,
            rng,
            settings,
            node,
            caches,
            acls: Acls::default(),
            denials: Denials::default(),
            jobs: jobs::Counters::default(),
            clocks: Clocks::default(),
            memory: Memory::default(),
            events,
            usage_counts: usage_counts::Latest::default(),
            quotas: Quotas::default(),
            alerts: Alerts::default(),
            wake: tokio::sync::watch::Sender::new(()),
            readers: Readers::default(),
            journal_joined: AtomicU64::new(0),
            logins,
            refused_shares: RefusedShares::default(),
            snapshots: Snapshots::default(),
            recording: ArcSwap::default(),
            stages: Stages::default(),
            turns: (0..TURNS).map(|_| tokio::sync::Mutex::new(())).collect(),
            turn_salt,
        }
    }

    /// Handles a request. When the call is dropped half-way, a write may still take effect.
    pub async fn handle(&self, mut request: Request) -> Response {
        let began = Instant::now();
        let _entered = self.stages.enter();
        self.stages.gather().await;
        let (mut warnings, mut learned) = (Vec::new(), Learned::default());
        let (id, verb) = (request.id, request.verb);
        let outcome = self.try_handle(&mut request, Control::Wait, &mut warnings, &mut learned).await;
        let mount_type = learned.mount.as_ref().map_or("none", |mount| mount.kind.as_str());
        let is_login = learned.is_open && registry::is_known(mount_type, Class::Auth);
        self.node.count(Counted { mount_type, verb, is_login, result: Verdict::of(outcome.as_ref().err()), took: began.elapsed() });
        Response { id, outcome, warnings, age: learned.age, quota: learned.quota }
    }

    /// Whether several requests were in the pipeline at once a moment ago. A listener then lets other tasks run before it sends an answer, so that
    /// many answers are sent in a row (ADR 52).
    pub fn is_busy(&self) -> bool {
        self.stages.is_busy()
    }

    /// Whether there is such a token now. For limits that depend on it; what it may do is for [`Service::handle`] to say.
    pub async fn knows(&self, token: &SecretBytes) -> bool {
        match self.fresh().await {
            Ok(records) => matches!(token::find(&records, token, self.clock.now()), Ok(Some(_))),
            Err(_) => false,
        }
    }

    /// Which web pages' scripts may call; `None`: none, or nobody can tell now.
    pub async fn cors(&self) -> Option<Cors> {
        let records = self.fresh().await.ok()?;
        // EXPOSE: the settings are no secret.
        records.view.read(&Cors::name()).ok()?.value.and_then(|value| Cors::decode(value.expose()))
    }

    /// Headers of the answers below `/ui/`; `None`: none, or nobody can tell now.
    pub async fn ui_headers(&self) -> Option<UiHeaders> {
        let records = self.fresh().await.ok()?;
        // EXPOSE: the settings are no secret.
        records.view.read(&UiHeaders::name()).ok()?.value.and_then(|value| UiHeaders::decode(value.expose()))
    }

    async fn try_handle(
        &self,
        request: &mut Request,
        control: Control,
        warnings: &mut Vec<String>,
        learned: &mut Learned,
    ) -> Result<Answer, Error> {
        let changes_nothing = matches!(request.verb, Verb::Read | Verb::List | Verb::Scan);
        let mut is_current = true;
        let records = match request.reading {
            _ if takes_what_is_known_here(request) => {
                let (records, is_of_now) = self.fresh_or_here().await?;
                is_current = is_of_now;
                records
            }
            Reading::Stale(_) if !changes_nothing => self.fresh().await?,
            reading => {
                let (records, known) = self.records_by(reading).await?;
                learned.age = matches!(reading, Reading::Stale(_)).then_some(known);
                records
            }
        };
        let audit = self.recording(&records)?;
        let caller = match &request.token {
            Some(text) => token::find(&records, text, self.clock.now())?.map(Arc::new),
            None => None,
        };
        // A token that is used from where it may not be is as good as none.
        let caller = caller.filter(|caller| backend::cidr::allows(&caller.token.bound_cidrs, request.remote));
        // EXPOSE: its keyed hash is taken.
        let other_token = request.token.as_ref().filter(|_| caller.is_none()).and_then(|text| records.view.token_tag(text.expose()));
        let asked = (request.namespace.clone(), request.path.clone());
        let mut place = self.place(&records, request, caller.as_deref())?;
        if let Some(caller) = caller.as_ref().filter(|caller| wrapping::is_wrapping_token(caller)) {
            // A caller that was given one need not know which namespace it belongs to.
            request.namespace = caller.namespace.path.clone();
            place = self.place(&records, request, Some(caller))?;
        }
        let is_of_place = caller.as_ref().is_some_and(|caller| caller.namespace.contains(&place.namespace));
        if !is_of_place
            && !place.is_open(request)
            && let Some((missing, path)) = place_in_missing_namespace(asked, request.verb)
            && (missing.is_open(request) || missing.takes_a_wrapped_answer())
        {
            (request.namespace, request.path) = (missing.namespace.path.clone(), path);
            place = missing;
        }
        place.control = control;
        let request = &*request;
        let tokens = OtherTokens {
            other: other_token.or_else(|| place.named_token(request, &records)),
            wrapping: place.wrapping_token(request, caller.as_deref(), &records),
        };
        learned.mount = place.route.as_ref().map(|route| Arc::clone(&route.mount));
        learned.is_open = place.is_open(request);
        self.check_quotas(&records, request, caller.as_deref(), &place, &audit, learned).await?;
        self.stages.next().await;
        let mut permitted = self.permit(request, caller.as_ref(), &place, &records);
        if caller.is_none() && request.token.is_some() && permitted.is_err() && place.takes_a_wrapped_answer() {
            permitted = Err(Error::Invalid(wrapping::INVALID.into()));
        }

        self.record_asked(&audit, request, caller.as_deref(), &place, &permitted).await?;
        let permit = permitted.as_ref().ok().map(|permitted| Arc::clone(&permitted.permit));
        // The parts of a transaction are permitted, and their requests recorded, as if each came by itself.
        let permitted = match permitted {
            Ok(permitted) => match self.parts(request, caller.as_ref(), &place, &permitted, &records, &audit).await {
                Ok(parts) => Ok((permitted, parts)),
                Err(refusal @ Error::Audit) => return Err(refusal),
                Err(refusal) => Err(refusal),
            },
            Err(refusal) => Err(refusal),
        };

        // A denied request spends a use too.
        // Who takes a wrapped answer ends the token with that, in one commit.
        // Without a quorum nothing is written, and a seal does not wait for one.
        let spends_nothing = !is_current || learned.is_open || caller.as_ref().is_some_and(|caller| place.ends_its_token(caller));
        // Each part of a transaction is a use, as it would be by itself.
        let uses = permitted.as_ref().map_or(1, |(_, parts)| parts.len().max(1) as u64);
        let spent = if spends_nothing { Ok(caller.clone()) } else { self.spend(caller.as_ref(), uses, &records).await };
        let is_pending = !changes_nothing && permitted.is_ok();
        let mut unfinished = Unfinished { service: self, request, caller: caller.clone(), tokens, place: &place, is_pending };
        let outcome = match (permitted, spent) {
            (Err(refusal), _) | (_, Err(refusal)) => Err(refusal),
            (Ok((permitted, parts)), Ok(caller)) => {
                let work = Work { request, caller, place: &place, permitted, parts, audit: &audit };
                self.stages.next().await;
                self.dispatch(work, records, warnings).await
            }
        };
        // The devices that have the request's record get the answer's too, also when this very request disabled one.
        let recorded = self.record_answered(&audit, request, caller.as_deref(), &place, permit.as_deref(), &outcome, warnings).await;
        unfinished.is_pending = false;
        self.observe(request, caller.as_deref(), tokens, &place, outcome.as_ref().err());
        recorded?;
        outcome
    }

    /// Takes note of a finished request, for alerts.
    fn observe(&self, request: &Request, caller: Option<&Caller>, tokens: OtherTokens, place: &Place, refusal: Option<&Error>) {
        let finished = Finished {
            request,
            caller,
            other_token: tokens.other,
            wrapping_token: tokens.wrapping,
            namespace: &place.namespace,
            mount: place.route.as_ref().map(|route| &*route.mount),
            secret: place.endpoint.as_ref().and_then(Endpoint::secret),
            rest: place.route.as_ref().map(|route| route.rest.as_str()).unwrap_or_default(),
            is_open: place.is_open(request),
            verdict: Verdict::of(refusal),
        };
        self.alerts.observe(&finished, self.clock.now());
    }

    /// Takes note of the secrets that a plan has read and written elsewhere, for alerts: who copies a secret has read it.
    fn observe_taken(&self, work: &Work<'_>, records: &Records, paths: &SecretBytes) -> Result<(), Error> {
        #[derive(serde::Deserialize)]
        struct Taken {
            secrets: Vec<TakenSecret>,
        }
        #[derive(serde::Deserialize)]
        struct TakenSecret {
            from: String,
        }
        let Some(caller) = &work.caller else { return Ok(()) };
        // EXPOSE: paths alone.
        let taken: Taken = serde_json::from_slice(paths.expose()).map_err(|_| Error::Malformed)?;
        let (mounts, now) = (records.mounts(&work.place.namespace)?, self.clock.now());
        for secret in taken.secrets {
            if let Some(route) = Path::parse(&secret.from).ok().and_then(|from| mounts.route(&from)) {
                self.alerts.observe_taken(work.request, caller, &work.place.namespace, &route, now);
            }
        }
        Ok(())
    }

    /// Records a request before anything is done.
    async fn record_asked(
        &self,
        audit: &Broker,
        request: &Request,
        caller: Option<&Caller>,
        place: &Place,
        permitted: &Result<Permitted, Error>,
    ) -> Result<(), Error> {
        if !audit.is_on() {
            return Ok(());
        }
        let permit = permitted.as_ref().ok().map(|permitted| &*permitted.permit);
        let granting = audited::granting(permit, caller);
        let headers = request.headers.list();
        // What is refused for another reason was not denied: its answer's record tells the reason.
        let is_denied = matches!(permitted, Err(Error::Denied | Error::Forbidden(_)));
        let results = PolicyResults { allowed: !is_denied, granting_policies: &granting };
        let (namespace_path, route) = (place.namespace.shown_path(), place.route.as_ref());
        let plain_keys = audited::plain_keys(route, place.endpoint.as_ref());
        let event = Event {
            time: self.clock.now(),
            auth: audited::asking(caller, results),
            request: audited::asked(request, caller, permit, &place.namespace, &namespace_path, &headers, route, &plain_keys),
            response: None,
            error: is_denied.then_some("permission denied"),
        };
        audit.record(&event).await.map_err(|_| Error::Audit)
    }

    /// Records the paths that a plan takes and writes, before it is carried out.
    async fn record_paths(&self, work: &Work<'_>, paths: &SecretBytes) -> Result<(), Error> {
        if !work.audit.is_on() {
            return Ok(());
        }
        let (request, caller, permit, place) = (work.request, work.caller.as_deref(), &*work.permitted.permit, work.place);
        let granting = audited::granting(Some(permit), caller);
        let headers = request.headers.list();
        let results = PolicyResults { allowed: true, granting_policies: &granting };
        let (namespace_path, route) = (place.namespace.shown_path(), place.route.as_ref());
        let plain_keys = audited::plain_keys(route, place.endpoint.as_ref());
        let asked = audited::asked(request, caller, Some(permit), &place.namespace, &namespace_path, &headers, route, &plain_keys);
        let event = Event {
            time: self.clock.now(),
            auth: audited::asking(caller, results),
            request: Asked { data: Some(paths), query: &[], ..asked },
            response: None,
            error: None,
        };
        work.audit.record(&event).await.map_err(|_| Error::Audit)
    }

    /// Records an answer before anything is told.
    #[expect(clippy::too_many_arguments, reason = "all that a record shows")]
    async fn record_answered(
        &self,
        audit: &Broker,
        request: &Request,
        caller: Option<&Caller>,
        place: &Place,
        permit: Option<&Permit>,
        outcome: &Result<Answer, Error>,
        warnings: &[String],
    ) -> Result<(), Error> {
        if !audit.is_on() {
            return Ok(());
        }
        let granting = audited::granting(permit, caller);
        let headers = request.headers.list();
        let is_denied = permit.is_none() && matches!(outcome, Err(Error::Denied | Error::Forbidden(_)));
        let results = PolicyResults { allowed: !is_denied, granting_policies: &granting };
        let (namespace_path, route) = (place.namespace.shown_path(), place.route.as_ref());
        let plain_keys = audited::plain_keys(route, place.endpoint.as_ref());
        let error = outcome.as_ref().err().map(ToString::to_string);
        let event = Event {
            time: self.clock.now(),
            auth: audited::asking(caller, results),
            request: audited::asked(request, caller, permit, &place.namespace, &namespace_path, &headers, route, &plain_keys),
            response: Some(audited::answered(outcome, warnings)),
            error: error.as_deref(),
        };
        audit.record(&event).await.map_err(|_| Error::Audit)
    }

    /// The parts of a transaction, each permitted and recorded; none for every other request.
    async fn parts(
        &self,
        request: &Request,
        caller: Option<&Arc<Caller>>,
        place: &Place,
        permitted: &Permitted,
        records: &Records,
        audit: &Broker,
    ) -> Result<Vec<PermittedPart>, Error> {
        let Parsed::Service(operation) = &permitted.parsed else { return Ok(Vec::new()) };
        let mut parts = Vec::with_capacity(operation.parts().len());
        for (at, part) in operation.parts().iter().enumerate() {
            let mut request = part_of(request, part, &place.namespace);
            let place = self.place(records, &mut request, caller.map(|caller| &**caller))?;
            self.check_quotas(records, &request, caller.map(|caller| &**caller), &place, audit, &mut Learned::default()).await?;
            let permitted = self.permit_part(&request, caller, &place, records);
            self.record_asked(audit, &request, caller.map(|caller| &**caller), &place, &permitted).await?;
            self.observe(&request, caller.map(|caller| &**caller), OtherTokens::default(), &place, permitted.as_ref().err());
            let permitted = permitted.map_err(|refusal| of_part(at, refusal))?;
            parts.push(PermittedPart { request, place, permitted });
        }
        Ok(parts)
    }

    /// May the caller do this as a part of a transaction?
    fn permit_part(&self, request: &Request, caller: Option<&Arc<Caller>>, place: &Place, records: &Records) -> Result<Permitted, Error> {
        let permitted = self.permit(request, caller, place, records)?;
        match &place.endpoint {
            Some(endpoint) if endpoint.has_secrets() => Ok(permitted),
            _ => Err(Error::Invalid("only secrets can be read and written in a transaction".into())),
        }
    }

    /// Has every audit device's file closed and opened anew, so that a renamed one is let go: for `SIGHUP`.
    pub fn reopen_audit(&self) {
        self.recording.load().broker.reopen();
    }

    /// What could not be recorded since this node was opened: for metrics.
    pub fn audit_failures(&self) -> AuditFailures {
        self.recording.load().broker.failures()
    }

    /// The devices that record now.
    pub(crate) fn broker(&self) -> Arc<Broker> {
        Arc::clone(&self.recording.load().broker)
    }

    /// How many tokens and leases there are, as this node has last counted them; `None` while it does not lead. For metrics.
    pub fn usage_counts(&self) -> Option<UsageCounts> {
        self.usage_counts.get().filter(|_| self.store.leads())
    }

    /// Writes the entries of this node's journal to the audit devices, in order; never ends. May be dropped at any time: what was being
    /// written then may be written once more.
    pub async fn join_journal(&self, journal: Arc<dyn Journal>, node: &NodeId) {
        self.joiner(journal, node).run().await;
    }

    /// The last entry of this node's journal that is in the audit log, as far as is known since this node was opened: for metrics.
    pub fn journal_joined(&self) -> u64 {
        self.journal_joined.load(Ordering::Relaxed)
    }

    pub(crate) fn joiner<'a>(&'a self, journal: Arc<dyn Journal>, node: &'a NodeId) -> Joiner<'a> {
        Joiner::new(self, &*self.store, &*self.clock, journal, node, &self.journal_joined)
    }

    pub(crate) fn job_runner(&self) -> JobRunner<'_> {
        JobRunner {
            store: &*self.store,
            clock: &*self.clock,
            caches: &self.caches,
            counters: &self.jobs,
            clocks: &self.clocks,
            rng: &*self.rng,
            settings: &self.settings,
            outbound: self.node.outbound(),
            memory: &self.memory,
        }
    }

    /// Told whenever a write has made something due.
    pub(crate) fn woken(&self) -> tokio::sync::watch::Receiver<()> {
        self.wake.subscribe()
    }

    /// The node around the service.
    pub(crate) fn node(&self) -> &dyn Node {
        &*self.node
    }

    /// What this node knows of alerts.
    pub(crate) fn alerts(&self) -> &Alerts {
        &self.alerts
    }

    /// What is kept in memory, by its type.
    pub(crate) fn memory(&self) -> &Memory {
        &self.memory
    }

    /// What this node knows of events.
    pub(crate) fn events(&self) -> &Events {
        &self.events
    }

    /// Who has read managed secrets at this node.
    pub(crate) fn readers(&self) -> &Readers {
        &self.readers
    }

    /// What was used at this node.
    pub(crate) fn usage(&self) -> &Usage {
        self.caches.usage()
    }

    pub(crate) fn latest_usage_counts(&self) -> &usage_counts::Latest {
        &self.usage_counts
    }

    /// How the schedules of snapshots went, as far as this node knows: for metrics.
    pub fn snapshot_figures(&self) -> SnapshotFigures {
        self.snapshots.figures.get()
    }

    pub(crate) fn store(&self) -> &dyn Store {
        &*self.store
    }

    pub(crate) fn clock(&self) -> &dyn Clock {
        &*self.clock
    }

    pub(crate) fn rng(&self) -> &dyn Rng {
        &*self.rng
    }

    pub(crate) fn snapshots(&self) -> &Snapshots {
        &self.snapshots
    }

    /// What the clocks of the other members say, at the leader: for metrics.
    pub fn member_clocks(&self) -> Vec<MemberClock> {
        if self.store.leads() { self.clocks.others() } else { Vec::new() }
    }

    /// How the jobs of this node went: for metrics.
    pub fn job_counts(&self) -> JobCounts {
        self.jobs.counts()
    }

    /// The records of now.
    pub(crate) async fn fresh(&self) -> Result<Records, Error> {
        let view = self.store.view().await?;
        Ok(Records::new(view, Arc::clone(&self.caches)))
    }

    /// The records of now, and true; or, when nobody can tell them soon, those that this node has.
    async fn fresh_or_here(&self) -> Result<(Records, bool), Error> {
        match tokio::time::timeout(SEAL_READ_MAX, self.fresh()).await {
            Ok(Ok(records)) => Ok((records, true)),
            Ok(Err(_)) | Err(_) => {
                let view = self.store.view_here().await?;
                Ok((Records::new(view, Arc::clone(&self.caches)), false))
            }
        }
    }

    /// The records as fresh as `reading` asks for, and how old they can be.
    async fn records_by(&self, reading: Reading) -> Result<(Records, Duration), Error> {
        let (view, age) = self.store.view_by(reading).await?;
        Ok((Records::new(view, Arc::clone(&self.caches)), age))
    }

    /// The devices that are configured at these records, open.
    pub(crate) fn recording(&self, records: &Records) -> Result<Arc<Broker>, Error> {
        let table = records.audit()?;
        let known = self.recording.load();
        let is_known = match (&table, &known.table) {
            (Some(table), Some(known)) => Arc::ptr_eq(table, known),
            (None, None) => known.broker.is_on() || self.node.declared_audit_devices().is_empty(),
            _ => false,
        };
        if is_known {
            return Ok(Arc::clone(&known.broker));
        }
        let broker = Arc::new(known.broker.renew(table.as_deref(), &records.view, &*self.node).ok_or(Error::Sealed)?);
        self.recording.store(Arc::new(Recording { table, broker: Arc::clone(&broker) }));
        Ok(broker)
    }

    /// Finds the namespace, the mount and the endpoint. Afterwards the request's path is that within the namespace.
    fn place(&self, records: &Records, request: &mut Request, caller: Option<&Caller>) -> Result<Place, Error> {
        let mut namespace = Namespace::root();
        let mut named = request.namespace.clone();
        while !named.is_root() {
            match records.inner_namespace(&namespace, &named)? {
                Some((inner, rest)) => (namespace, named) = (inner, rest),
                // Recorded as any other place that does not exist.
                None => return Ok(Place { namespace, route: None, endpoint: None, is_lost: true, control: Control::Refuse }),
            }
        }
        loop {
            let route = records.mounts(&namespace)?.route(&request.path);
            // A namespace and a mount never share a name, so most paths need no second look.
            let inner = match &route {
                Some(_) => None,
                None => records.inner_namespace(&namespace, &request.path)?,
            };
            match inner {
                None => return Ok(Place::new(namespace, route, request.verb, caller)),
                Some((inner, rest)) => {
                    request.path = rest;
                    request.namespace = inner.path.clone();
                    namespace = inner;
                }
            }
        }
    }

    /// Spends `uses` of the caller's token, if they are limited, before anything is done for it. Of two requests that spend the last one, on
    /// whichever nodes, one is denied. With fewer left than are needed, one is spent.
    async fn spend(&self, caller: Option<&Arc<Caller>>, uses: u64, records: &Records) -> Result<Option<Arc<Caller>>, Error> {
        let Some(caller) = caller.filter(|caller| caller.token.uses_left != 0) else { return Ok(caller.cloned()) };
        let (mut caller, mut records) = (Arc::clone(caller), records.clone());
        for attempt in 1..=ATTEMPTS_MAX {
            let is_enough = caller.token.uses_left >= uses;
            let (plan, spent) = token::spend(&caller, if is_enough { uses } else { 1 }, self.clock.now());
            match self.commit(&records, &plan).await {
                Ok(_) if !is_enough => {
                    return Err(Error::Forbidden("the token has fewer uses left than the transaction has operations".into()));
                }
                Ok(revision) => return Ok(Some(Arc::new(caller.after_use(spent, revision.unwrap_or(Revision::ABSENT))))),
                Err(Error::Contended) => self.pause(attempt).await,
                Err(refusal) => return Err(refusal),
            }
            records = self.fresh().await?;
            let again = token::find_again(&records, &caller, self.clock.now())?;
            caller = Arc::new(again.ok_or(Error::Denied)?);
        }
        Err(Error::Contended)
    }

    /// Finds out what is asked, and whether the caller may. A caller who may not learns nothing else.
    fn permit(&self, request: &Request, caller: Option<&Arc<Caller>>, place: &Place, records: &Records) -> Result<Permitted, Error> {
        let permitted = self.permit_by_policy(request, caller, place, records, false).and_then(|permitted| {
            parameters::check(request)?;
            Ok(permitted)
        });
        match (&permitted, &place.route) {
            // Who has no token must learn that a share will do.
            (Err(Error::Denied), Some(_)) if place.namespace.is_root() && place.asks_for_share(request) => {
                Err(Error::Forbidden(keys::SUDO_OR_SHARE.into()))
            }
            _ => permitted,
        }
    }

    /// Whether a caller may know that a mount is there: it may do something below it. `sys/` is no secret.
    fn may_know(&self, mount: &Mount, place: &Place, records: &Records, caller: &Arc<Caller>) -> Result<bool, Error> {
        if matches!(mount.kind.as_str(), "system" | "token" | "cubbyhole") {
            return Ok(true);
        }
        let path = Path::parse(&mount.path)
            .and_then(|path| place.namespace.path.join(&path))
            .map_err(|error| Error::Invalid(error.to_string()))?;
        let caller_policy = self.acls.caller_policy(records, caller, self.clock.now())?;
        Ok(caller_policy.acl().grants_below(&path))
    }

    fn permit_by_policy(
        &self,
        request: &Request,
        caller: Option<&Arc<Caller>>,
        place: &Place,
        records: &Records,
        needs_sudo: bool,
    ) -> Result<Permitted, Error> {
        let is_root_only = place.is_only_in_the_root() && !place.namespace.is_root();
        let endpoint = place.route.as_ref().zip(place.endpoint.as_ref()).filter(|_| !is_root_only);
        let parse = |(route, endpoint): (&Route, &Endpoint), query: &[(String, String)]| {
            endpoint.parse(request.verb, &route.rest, &request.body, query)
        };
        if let Some(endpoint) = endpoint.filter(|_| place.is_open(request)) {
            let parsed = parse(endpoint, &request.query)?;
            return Ok(Permitted {
                permit: Arc::new(Permit::open(request.verb, full_path(request, place)?)),
                parsed,
                caller_policy: None,
                page: None,
            });
        }
        let caller = caller.filter(|caller| caller.namespace.contains(&place.namespace)).ok_or(Error::Denied)?;
        if place.is_lost {
            return Err(Error::NotFound(Namespace::NOT_FOUND.into()));
        }
        if is_root_only {
            return Err(Error::Invalid("operation unavailable in namespaces".into()));
        }
        let path = full_path(request, place)?;
        if let (Some((route, _)), true) = (endpoint, help::is_asked_for(request))
            && self.may_know(&route.mount, place, records, caller)?
        {
            let routes = registry::routes_of(&route.mount).unwrap_or_default();
            let operation = help::operation(&route.mount, &route.rest, routes);
            return Ok(Permitted {
                permit: Arc::new(Permit::help(caller, path)),
                parsed: Parsed::Service(operation),
                caller_policy: None,
                page: None,
            });
        }
        let caller_policy = self.acls.caller_policy(records, caller, self.clock.now())?;
        let parameters = Parameters::of(request, place.endpoint.as_ref());
        let is_sudo = needs_sudo || endpoint.is_some() && place.access(request) == Access::Sudo;
        let parsed = match endpoint {
            Some((route, _)) if route.mount.upgrading => Err(Error::Invalid(UPGRADING.into())),
            Some(endpoint) => parse(endpoint, &request.query),
            None => Err(Error::NoMount(request.path.as_str().to_owned())),
        };
        let existing = match (&parsed, &place.route, request.verb) {
            (Ok(parsed), Some(route), Verb::Write) => {
                let who = Who { caller: Some(Arc::clone(caller)), caller_policy: Some(caller_policy.clone()) };
                let scope = self.scope(request, who, &place.namespace, &route.mount, records.clone());
                match parsed {
                    Parsed::Mount(operation) => scope.mount_context().and_then(|context| operation.is_create(&context)),
                    Parsed::Service(operation) => operation.is_create(&scope),
                }
            }
            _ => Ok(None),
        };
        let question = Question {
            path: &path,
            verb: request.verb,
            is_create: Some(matches!(existing, Ok(Some(true)))),
            is_sudo,
            wrap_ttl: request.wrap_ttl,
            parameters: &parameters,
        };
        // What the backend keeps under another spelling is judged under that too, as far as a rule speaks of it: none escapes by its case.
        let kept = place.route.as_ref().and_then(|route| registry::kept_path(&path, route));
        let kept = kept.as_ref().map(|path| Question { path, ..question });
        let verdict = caller_policy.permit(&question).and_then(|permit| match kept.as_ref().map(|kept| caller_policy.permit(kept)) {
            Some(Err(denial)) if denial.rule.is_some() => Err(denial),
            _ => Ok(permit),
        });
        let permit = match verdict {
            Ok(permit) => permit,
            Err(denial) if denial.reason == Reason::ControlGroup => {
                let route = place.route.as_ref().map(|route| &*route.mount);
                match controlled::permit(records, &caller_policy, &question, kept.as_ref(), &place.control, route)? {
                    Controlled::Approved(permit) => permit,
                    Controlled::Waits(permit, keep) => {
                        // Only what could be done waits.
                        parsed?;
                        existing?;
                        return Ok(Permitted {
                            permit: Arc::new(permit),
                            parsed: Parsed::Service(Box::new(keep)),
                            caller_policy: None,
                            page: None,
                        });
                    }
                }
            }
            Err(denial) => {
                self.denials.keep(denied(
                    request,
                    caller,
                    &question,
                    kept.as_ref().map(|kept| kept.path.clone()),
                    &denial,
                    self.clock.now(),
                ));
                return Err(Error::Denied);
            }
        };
        existing?;
        let mut page = None;
        let parsed = match endpoint {
            Some(endpoint) if !endpoint.0.mount.upgrading && (permit.limit().is_some() || permit.list_filter().is_some()) => {
                let mut query = request.query.clone();
                if let Some(limit) = permit.limit() {
                    query.retain(|(name, _)| name != "limit");
                    query.push(("limit".into(), limit.to_string()));
                }
                if permit.list_filter().is_some() {
                    // The page is cut from what may be shown: else its length would tell of the names that are hidden.
                    page = Some(Page::read(&Body::default().fields_with(&query)?)?);
                    query.retain(|(name, _)| name != "limit" && name != "after");
                }
                parse(endpoint, &query)?
            }
            _ => parsed?,
        };
        Ok(Permitted { permit: Arc::new(permit), parsed, caller_policy: Some(caller_policy), page })
    }
}

/// What was allowed.
pub(crate) struct Permitted {
    permit: Arc<Permit>,
    parsed: Parsed,
    /// `None` where no policy was asked.
    caller_policy: Option<CallerPolicy>,
    /// Of a filtered list: the part that was asked for.
    page: Option<Page>,
}

impl Permitted {
    /// Of a list that was allowed in `namespace`: whether it may show this key.
    pub(crate) fn shows(&self, namespace: &Namespace, key: &str) -> bool {
        let (Some(filter), Some(caller_policy)) = (self.permit.list_filter(), &self.caller_policy) else { return true };
        let Some(folder) = self.permit.path().strip_prefix(&namespace.path) else { return false };
        let verb = if key.ends_with('/') { Verb::List } else { Verb::Read };
        let path = filter.path(folder.as_str(), key).and_then(|path| Path::parse(&path).ok());
        let path = path.and_then(|path| if namespace.is_root() { Some(path) } else { namespace.path.join(&path).ok() });
        path.is_some_and(|path| caller_policy.permit(&Question::new(&path, verb)).is_ok())
    }
}

impl Permits for Service {
    fn permit_at(&self, scope: &Scope<'_>, mount: &Arc<Mount>, single: Single) -> Result<Permitted, Error> {
        let rest = single.request.path.clone();
        let path = Path::parse(&format!("{}{}", mount.path, rest.as_str())).map_err(|error| Error::Invalid(error.to_string()))?;
        let route = Some(Route { mount: Arc::clone(mount), rest });
        let place = Place::new(Arc::clone(&scope.namespace), route, single.request.verb, scope.caller.as_deref());
        let request = single_of(scope.request, BackendRequest { path, ..single.request }, &scope.namespace);
        self.permit_by_policy(&request, scope.caller.as_ref(), &place, &scope.records, single.is_sudo)
    }

    fn permit(&self, scope: &Scope<'_>, single: Single) -> Result<Permitted, Error> {
        let mut request = single_of(scope.request, single.request, &scope.namespace);
        let place = self.place(&scope.records, &mut request, scope.caller.as_deref())?;
        self.permit_by_policy(&request, scope.caller.as_ref(), &place, &scope.records, single.is_sudo)
    }
}

/// A request that another one stands for, as it would come by itself.
fn single_of(whole: &Request, single: BackendRequest, namespace: &Namespace) -> Request {
    Request {
        id: whole.id,
        verb: single.verb,
        namespace: namespace.path.clone(),
        reading: Reading::Configured,
        path: single.path,
        body: single.body,
        query: single.query,
        token: None,
        remote: whole.remote,
        client_certificates: Arc::clone(&whole.client_certificates),
        headers: whole.headers.clone(),
        // What it would answer goes on into a record, and waits for nobody.
        wrap_ttl: None,
        upload: None,
    }
}

/// The request that a part would be by itself.
fn part_of(whole: &Request, part: &BackendRequest, namespace: &Namespace) -> Request {
    // EXPOSE: a copy, wiped like the original.
    let copy = |secret: &SecretBytes| SecretBytes::with_len(secret.len(), |buffer| buffer.copy_from_slice(secret.expose()));
    let BackendRequest { verb, path, body, query } = part;
    let single = BackendRequest { verb: *verb, path: path.clone(), body: body.clone(), query: query.clone() };
    Request { token: whole.token.as_ref().map(copy), ..single_of(whole, single, namespace) }
}

/// What is kept of a denial, to be explained to who may ask.
fn denied(
    request: &Request,
    caller: &Caller,
    question: &Question<'_>,
    kept: Option<Path>,
    denial: &Denial<'_>,
    time: types::Timestamp,
) -> Denied {
    Denied {
        id: request.id,
        time,
        path: question.path.clone(),
        kept,
        verb: question.verb,
        is_create: question.is_create == Some(true),
        is_sudo: question.is_sudo,
        wrap_ttl: question.wrap_ttl,
        namespace_id: caller.namespace.id.clone(),
        accessor: caller.token.accessor.clone(),
        policies: caller.policies().to_vec(),
        login: caller.token.identity.clone(),
        reason: denial.reason.to_string(),
        rule: denial.rule.map(|rule| (rule.pattern().to_owned(), rule.policies().map(|(name, ..)| name.to_owned()).collect())),
    }
}

/// A permitted change whose caller may go away before the answer. It may be done all the same, so that alerts count it.
struct Unfinished<'a> {
    service: &'a Service,
    request: &'a Request,
    caller: Option<Arc<Caller>>,
    tokens: OtherTokens,
    place: &'a Place,
    is_pending: bool,
}

impl Drop for Unfinished<'_> {
    fn drop(&mut self) {
        if self.is_pending {
            self.service.observe(self.request, self.caller.as_deref(), self.tokens, self.place, None);
        }
    }
}

/// Whether a request is answered by what this node knows, where nobody can tell more: it takes access away, or asks for what this node has.
fn takes_what_is_known_here(request: &Request) -> bool {
    keys::is_to_seal(request) || sys::node::is_of_this_node(request) || snapshots::takes_what_is_here(request)
}
