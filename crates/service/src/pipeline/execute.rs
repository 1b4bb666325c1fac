//! What is permitted is carried out: planned on one state of the records, committed if nobody wrote them meanwhile, else planned again.
//!
//! Always: before a plan is made again the caller's right to it is found out again; a transaction is one plan, or none.

use std::collections::{BTreeMap, HashSet};
use std::hash::{DefaultHasher, Hash, Hasher};
use std::sync::Arc;
use std::time::Duration;

use backend::{Answer, Continuation, Error, Json, Outcome, Reply};
use barrier::{LISTED_NAMES_MAX, Plan};
use crypto::rng::generate_bytes;
use serde_json::value::{RawValue, to_raw_value};
use types::{Path, Revision, Verb};

use super::{Permitted, Place, Service, TURNS};
use crate::audit::Broker;
use crate::control_groups::{Control, PendingRequest};
use crate::identity::mfa::{self, Admission};
use crate::lease::{self, Issuance};
use crate::managed::ManagedRead;
use crate::mount::Mount;
use crate::namespace::Namespace;
use crate::outcome::Scope;
use crate::permit::CallerPolicy;
use crate::quotas::LeasePlace;
use crate::records::Records;
use crate::registry::{self, Parsed};
use crate::request::Request;
use crate::token::{self, Caller};
use crate::usage::{self, UsageKey};
use crate::{auth, job_queue, wrapping};

/// How often a plan is made again when others have written the same records meanwhile.
pub const ATTEMPTS_MAX: u32 = 64;
/// The longest pause between two attempts.
const PAUSE_MAX: Duration = Duration::from_millis(20);
/// Names in one warning of what was ignored, at most.
const IGNORED_NAMES_MAX: usize = 32;
/// Of each such name so much is shown.
const IGNORED_NAME_CHARS_MAX: usize = 64;

impl Service {
    pub(super) fn scope<'a>(
        &'a self,
        request: &'a Request,
        who: Who,
        namespace: &Arc<Namespace>,
        mount: &Arc<Mount>,
        records: Records,
    ) -> Scope<'a> {
        Scope {
            records,
            now: self.clock.now(),
            rng: &*self.rng,
            settings: &self.settings,
            request,
            namespace: Arc::clone(namespace),
            mount: Arc::clone(mount),
            caller: who.caller,
            caller_policy: who.caller_policy,
            acls: &self.acls,
            denials: &self.denials,
            node: &*self.node,
            store: &*self.store,
            logins: &self.logins,
            refused_shares: &self.refused_shares,
            snapshots: &self.snapshots,
            memory: &self.memory,
            events: &self.events,
            quotas: &self.quotas,
            clock: &*self.clock,
            permits: self,
        }
    }

    /// Does what the permit allows: plans on `records`; when something that the plan depends on was written meanwhile by others, finds out
    /// again whether the caller may, and plans again, on fresh ones. So it does for what is done in several parts.
    pub(super) async fn dispatch(&self, mut work: Work<'_>, mut records: Records, warnings: &mut Vec<String>) -> Result<Answer, Error> {
        if work.place.takes_a_wrapped_answer() {
            // Boxed: only few requests need it, and every request's future would grow.
            let waiting = PendingRequest::find(&records, work.request, self.clock.now())?.map(Box::new);
            if let Some(waiting) = waiting {
                return self.execute_approved(work.request, waiting, warnings).await;
            }
        }
        let (mut waited, mut attempt) = (None, 0);
        while attempt < ATTEMPTS_MAX {
            attempt += 1;
            let mut planned = self.plan(&work, records).await?;
            if let Control::Approved(waiting) = &work.place.control {
                waiting.spend(&planned.records, self.clock.now(), &mut planned.plan)?;
                if let Some(caller) = &work.caller {
                    caller.expect(&mut planned.plan);
                }
            }
            // Nobody else is writing here: what was planned may well hold. Else it waits for its turn, and plans again.
            let needs_turn = attempt > 1 || work.permitted.parsed.serialize_writes();
            let may_commit = planned.plan.is_empty() || !needs_turn || waited.is_some() || {
                waited = self.turn(work.contended()).try_lock().ok();
                waited.is_some()
            };
            if may_commit {
                if let (Some(paths), false) = (&planned.paths, planned.plan.is_empty()) {
                    // Boxed, as above.
                    Box::pin(self.record_paths(&work, paths)).await?;
                    self.observe_taken(&work, &planned.records, paths)?;
                }
                let is_login = matches!(planned.answer, Answer::Auth(_));
                match self.commit_planned(&planned.records, &planned.plan, is_login).await {
                    Ok(_) if planned.continues.is_some_and(|continues| continues()) => attempt = 0,
                    Ok(committed) => {
                        if let Some(committed) = committed {
                            planned.lease_places.into_iter().for_each(|place| place.fill(committed));
                        }
                        if let Some(issuance) = &planned.issuance {
                            drop(waited.take());
                            // Boxed, as above.
                            Box::pin(lease::carry_out(self, issuance)).await?;
                        }
                        if let Some(caller) = &work.caller {
                            planned.managed_reads.iter().for_each(|read| self.readers.note(caller, read, self.clock.now()));
                        }
                        if let Some(refusal) = planned.refusal {
                            return Err(refusal);
                        }
                        planned.used.iter().for_each(|thing| self.usage().counter(*thing).add(1));
                        if let Some(role) = &planned.role {
                            self.alerts.observe_role(work.request, &work.place.namespace, work.place.mount(), role, self.clock.now());
                        }
                        *warnings = planned.warnings;
                        return Ok(planned.answer);
                    }
                    Err(Error::Contended) => self.pause(attempt).await,
                    Err(refusal) => return Err(refusal),
                }
            } else {
                waited = Some(self.turn(work.contended()).lock().await);
            }
            records = self.fresh().await?;
            work = self.permit_again(work, &records)?;
        }
        Err(Error::Contended)
    }

    /// Before a plan is made again: namespace and mount must still be there, the caller's token be good, and its policies allow what is asked.
    fn permit_again<'a>(&self, mut work: Work<'a>, records: &Records) -> Result<Work<'a>, Error> {
        // Deleted meanwhile: nothing is written into what is being erased.
        if !records.is_there(&work.place.namespace)? {
            return Err(Error::NotFound(Namespace::NOT_FOUND.into()));
        }
        let mounts = records.mounts(&work.place.namespace)?;
        if !mounts.has_accessor(&work.place.mount().accessor) {
            return Err(Error::NoMount(work.request.path.as_str().to_owned()));
        }
        let caller = match &work.caller {
            None => None,
            Some(caller) => {
                let again = token::find_again(records, caller, self.clock.now())?;
                // Whoever comes second for a wrapped answer must learn that it was taken.
                let gone = || match work.place.takes_a_wrapped_answer() {
                    true => Error::Invalid(wrapping::INVALID.into()),
                    false => Error::Denied,
                };
                Some(Arc::new(again.ok_or_else(gone)?))
            }
        };
        let permitted = self.permit(work.request, caller.as_ref(), work.place, records)?;
        let mut parts = Vec::with_capacity(work.parts.len());
        for (at, part) in std::mem::take(&mut work.parts).into_iter().enumerate() {
            let PermittedPart { mut request, .. } = part;
            let place = self.place(records, &mut request, caller.as_deref())?;
            let permitted = self.permit_part(&request, caller.as_ref(), &place, records).map_err(|refusal| of_part(at, refusal))?;
            parts.push(PermittedPart { request, place, permitted });
        }
        Ok(Work { caller, permitted, parts, ..work })
    }

    /// What the request comes to on these records: itself, or all of its parts.
    async fn plan(&self, work: &Work<'_>, records: Records) -> Result<Planned, Error> {
        if work.parts.is_empty() {
            return self.plan_one(work.request, work.caller.as_ref(), work.place, &work.permitted, records, false).await;
        }
        // Boxed, as above.
        Box::pin(self.plan_parts(work, records)).await
    }

    /// One plan for all parts of a transaction.
    async fn plan_parts(&self, work: &Work<'_>, records: Records) -> Result<Planned, Error> {
        let mut whole = Planned {
            plan: Plan::new(),
            paths: None,
            answer: Answer::Done,
            warnings: Vec::new(),
            records: records.clone(),
            continues: None,
            issuance: None,
            managed_reads: Vec::new(),
            refusal: None,
            used: Vec::new(),
            role: None,
            lease_places: Vec::new(),
        };
        let mut written = HashSet::new();
        let mut results = Vec::with_capacity(work.parts.len());
        for (at, part) in work.parts.iter().enumerate() {
            let planned = self.plan_one(&part.request, work.caller.as_ref(), &part.place, &part.permitted, records.clone(), true).await;
            let Planned { plan, answer, warnings, managed_reads, .. } = planned.map_err(|refusal| of_part(at, refusal))?;
            if !plan.written().all(|name| written.insert(name.clone())) {
                return Err(of_part(at, Error::Invalid("an operation before writes the same secret".into())));
            }
            whole.plan.append(plan);
            whole.managed_reads.extend(managed_reads);
            whole.warnings.extend(warnings.into_iter().map(|warning| format!("operations[{at}]: {warning}")));
            results.push(PartResult::of(&answer)?);
        }
        whole.answer = Answer::Data(backend::json(&BTreeMap::from([("results", results)])));
        if let Some(ttl) = work.request.wrap_ttl {
            if whole.plan.is_empty() {
                // What was only read is told as it was then, and nothing depends on it.
                whole.plan = Plan::new();
            }
            let who = Who { caller: work.caller.clone(), caller_policy: work.permitted.caller_policy.clone() };
            let scope = self.scope(work.request, who, &work.place.namespace, work.place.mount(), records);
            whole.answer = wrapping::wrap(&scope, whole.answer, ttl, &mut whole.warnings, &mut whole.plan)?;
            self.expect_grounds(&scope, &mut whole.plan)?;
        }
        Ok(whole)
    }

    /// What one operation comes to on these records, with all that it depends on.
    async fn plan_one(
        &self,
        request: &Request,
        caller: Option<&Arc<Caller>>,
        place: &Place,
        permitted: &Permitted,
        records: Records,
        is_part: bool,
    ) -> Result<Planned, Error> {
        let mount = place.mount();
        let Permitted { permit, parsed, caller_policy, page: _ } = permitted;
        let who = Who { caller: caller.cloned(), caller_policy: caller_policy.clone() };
        let scope = self.scope(request, who, &place.namespace, mount, records);
        let outcome = match parsed {
            Parsed::Mount(operation) => {
                let mut context = scope.mount_context()?;
                // What one part reads, the writes of the others depend on.
                context.view = match request.verb {
                    _ if is_part => context.view.noting(),
                    Verb::Read | Verb::List | Verb::Scan => context.view,
                    Verb::Write | Verb::Patch | Verb::Delete => context.view.noting_folders(),
                };
                let mut outcome = operation.plan(&context).await?;
                context.view.expect_noted(&mut outcome.plan);
                scope.with_full_names(outcome)?
            }
            Parsed::Service(operation) => operation.plan(&scope).await?,
        };
        let mut lease_places = self.check_lease_quotas(&scope, place, &outcome.reply).await?;
        let Outcome { mut plan, paths, reply, mut warnings, continues, read_version, .. } = outcome;
        let managed_read = read_version.zip(place.route.as_ref()).map(|(version, route)| ManagedRead::new(mount, &route.rest, version));
        let managed_reads = managed_read.into_iter().collect();
        let (mut issuance, mut refusal, mut role, mut used) = (None, None, None, Vec::new());
        let mut answer = match reply {
            Reply::Answer(answer) => {
                if let (Answer::Auth(_), Some(route)) = (&answer, &place.route) {
                    used = usage::of_new_token(mount, &route.rest);
                }
                answer
            }
            Reply::Refused(error) if is_part => return Err(error),
            Reply::Refused(error) => {
                refusal = Some(error);
                Answer::Done
            }
            Reply::Issue(_) | Reply::Renewed(..) if is_part => {
                return Err(Error::Invalid("credentials of other systems cannot be created or renewed in a transaction".into()));
            }
            Reply::Issue(credential) => {
                let (answer, new) = lease::issue(&scope, *credential, &mut plan, &mut warnings)?;
                issuance = Some(new);
                answer
            }
            Reply::Renewed(answer, reference, kind) => {
                issuance = registry::issuer(&kind).map(|issuer| lease::Issuance { reference, issuer, new: None });
                answer
            }
            Reply::Login(login) => {
                role = ["role_name", "role"].iter().find_map(|name| login.metadata.get(*name)).cloned();
                let (grant, changes) = auth::grant(&scope, *login)?;
                let rules = mfa::Rules::read(&scope)?;
                let admission = match rules.concern(&scope, &grant) {
                    // Boxed, as above.
                    true => Box::pin(mfa::admit(&scope, &rules, &grant, changes.as_deref(), &mut plan, &mut warnings)).await?,
                    false => Admission::Granted,
                };
                rules.expect(&mut plan);
                match (&admission, changes) {
                    (Admission::Granted, Some(changes)) => changes.complete(&mut plan),
                    (Admission::Pending(_) | Admission::Refused, Some(changes)) => changes.prepare(&mut plan),
                    (_, None) => {}
                }
                match admission {
                    Admission::Granted => {
                        used = usage::of_login(mount, &grant);
                        if grant.is_batch {
                            // It has no lease.
                            lease_places.clear();
                            self.store.count_encryption().await?;
                        }
                        Answer::Auth(Box::new(token::issue(&scope, &grant, &mut plan, &mut warnings)?))
                    }
                    Admission::Pending(auth) => {
                        lease_places.clear();
                        Answer::Auth(auth)
                    }
                    Admission::Refused => {
                        lease_places.clear();
                        refusal = Some(Error::Denied);
                        Answer::Done
                    }
                }
            }
        };
        if let (Some(_), Answer::Data(data)) = (permit.list_filter(), &answer) {
            answer = filtered(data, permitted, &place.namespace).unwrap_or(Answer::NotFound);
        }
        if let (Answer::Data(_) | Answer::Leased(..) | Answer::Auth(_), Some(endpoint)) = (&answer, &place.endpoint) {
            let names = endpoint.unrecognized(&request.body, &request.query);
            warnings.extend((!names.is_empty()).then(|| ignored(&names)));
        }
        if let (Some(ttl), None) = (request.wrap_ttl, &refusal) {
            let is_stranger = !scope.caller.as_ref().is_some_and(|caller| caller.namespace.contains(&scope.namespace));
            if is_stranger && !matches!(answer, Answer::Auth(_)) {
                // Strangers write nothing.
                return Err(Error::Invalid("only a caller with a token can wrap this answer (leave out X-Vault-Wrap-TTL)".into()));
            }
            answer = wrapping::wrap(&scope, answer, ttl, &mut warnings, &mut plan)?;
        }
        if !plan.is_empty() || matches!(answer, Answer::Auth(_)) {
            self.expect_grounds(&scope, &mut plan)?;
        }
        Ok(Planned {
            plan,
            paths,
            answer,
            warnings,
            records: scope.records,
            continues,
            issuance,
            managed_reads,
            refusal,
            used,
            role,
            lease_places,
        })
    }

    /// Lets a plan hold only while the caller's right and the namespace's mounts are as they were.
    fn expect_grounds(&self, scope: &Scope<'_>, plan: &mut Plan) -> Result<(), Error> {
        if let Some(caller) = &scope.caller {
            caller.expect(plan);
        }
        let mounts = scope.records.mounts_revision(&scope.namespace)?;
        plan.expect(crate::mount::MountTable::name(&scope.namespace.id), mounts);
        Ok(())
    }

    /// Carries out what was planned. A batch token is in no record, but what it depends on must hold all the same.
    async fn commit_planned(&self, records: &Records, plan: &Plan, is_login: bool) -> Result<Option<Revision>, Error> {
        if plan.is_empty() && is_login {
            let holds = self.fresh().await?.view.meets(plan)?;
            return if holds { Ok(None) } else { Err(Error::Contended) };
        }
        self.commit(records, plan).await
    }

    fn turn(&self, path: &Path) -> &tokio::sync::Mutex<()> {
        let mut hasher = DefaultHasher::new();
        (self.turn_salt, path.as_str()).hash(&mut hasher);
        &self.turns[hasher.finish() as usize % TURNS]
    }

    /// Carries a plan out: the revision of what it wrote, if it wrote anything.
    pub(crate) async fn commit(&self, records: &Records, plan: &Plan) -> Result<Option<Revision>, Error> {
        if plan.is_empty() {
            return Ok(None);
        }
        if plan.listed_names() > LISTED_NAMES_MAX {
            return Err(Error::Invalid(format!(
                "a write may depend on lists of at most {LISTED_NAMES_MAX} names (list in a request of its own, or folder by folder)"
            )));
        }
        let committed = self.store.commit(&records.view, plan).await;
        if committed.is_ok() && job_queue::is_due_in(plan, self.clock.now()) {
            self.wake.send_replace(());
        }
        committed.map(Some).map_err(Error::from)
    }

    /// Longer after each attempt, and never the same for two writers.
    pub(crate) async fn pause(&self, attempt: u32) {
        let [jitter] = generate_bytes::<1>(&*self.rng);
        let longest = PAUSE_MAX.min(Duration::from_micros(250) * attempt);
        tokio::time::sleep(longest.mul_f64(f64::from(jitter) / 255.0)).await;
    }
}

/// Who asks, and what they may.
pub(super) struct Who {
    pub(super) caller: Option<Arc<Caller>>,
    pub(super) caller_policy: Option<CallerPolicy>,
}

/// A permitted request.
pub(super) struct Work<'a> {
    pub(super) request: &'a Request,
    pub(super) caller: Option<Arc<Caller>>,
    pub(super) place: &'a Place,
    pub(super) permitted: Permitted,
    /// Of which it consists; empty unless it is a transaction.
    pub(super) parts: Vec<PermittedPart>,
    /// The devices that have the request's record.
    pub(super) audit: &'a Broker,
}

impl Work<'_> {
    /// Where others are met who write the same: a transaction meets them at the first of its paths, not at its own, which all share.
    fn contended(&self) -> &Path {
        self.parts.iter().map(|part| &part.request.path).min_by_key(|path| path.as_str()).unwrap_or(&self.request.path)
    }
}

/// A permitted part of a transaction.
pub(super) struct PermittedPart {
    pub(super) request: Request,
    pub(super) place: Place,
    pub(super) permitted: Permitted,
}

/// What a part of a transaction came to: the status that it would have by itself, and its data, to the byte.
#[derive(serde::Serialize)]
struct PartResult {
    status: u16,
    #[serde(skip_serializing_if = "Option::is_none")]
    data: Option<Box<RawValue>>,
}

impl PartResult {
    fn of(answer: &Answer) -> Result<PartResult, Error> {
        let (status, data) = match answer {
            Answer::Data(data) | Answer::Leased(data, _) => (200, Some(data)),
            Answer::Gone(data) => (404, Some(data)),
            Answer::Partial { status, data } => (*status, Some(data)),
            Answer::NotFound => (404, None),
            Answer::Done => (204, None),
            Answer::Accepted => (202, None),
            Answer::Auth(_) | Answer::Wrapped(_) | Answer::Raw(_) | Answer::Stream(_) | Answer::Messages(_) => return Err(Error::Internal),
        };
        // EXPOSE: it becomes part of the whole answer.
        let data = data.map(|data| serde_json::from_slice(data.expose())).transpose().map_err(|error| Error::internal(&error))?;
        Ok(PartResult { status, data })
    }
}

/// What to commit, and what to answer then.
struct Planned {
    plan: Plan,
    /// Of what it takes and writes, to be recorded before.
    paths: Option<Json>,
    answer: Answer,
    warnings: Vec<String>,
    /// What it was made from.
    records: Records,
    /// See [`Outcome::continues`].
    continues: Option<Continuation>,
    /// A credential to be created or renewed once the plan was committed.
    issuance: Option<Issuance>,
    /// The managed secrets that the answer holds.
    managed_reads: Vec<ManagedRead>,
    /// In place of the answer: see [`Reply::Refused`].
    refusal: Option<Error>,
    /// What a new token was created with.
    used: Vec<UsageKey>,
    /// The role of a login, for alerts: its path does not name it.
    role: Option<String>,
    /// Of the lease that it creates, in each quota.
    lease_places: Vec<LeasePlace>,
}

/// As Vault warns of names that mean nothing, which are no error. Where the answer has no body it says nothing, so that clients which wait for
/// a 204 get one. Never their values.
fn ignored(names: &[String]) -> String {
    let shorten = |name: &String| name.chars().take(IGNORED_NAME_CHARS_MAX).collect::<String>();
    let shown: Vec<String> = names.iter().take(IGNORED_NAMES_MAX).map(shorten).collect();
    let more = if names.len() > IGNORED_NAMES_MAX { " ..." } else { "" };
    format!("Endpoint ignored these unrecognized parameters: [{}{more}]", shown.join(" "))
}

/// A list with those of its keys that may be shown; `None` when none is left. What is known of a key stays the text that it is, whatever somebody
/// has written there.
fn filtered(data: &Json, permitted: &Permitted, namespace: &Namespace) -> Option<Answer> {
    // EXPOSE: names are looked at to leave some out.
    let mut shown: BTreeMap<String, &RawValue> = serde_json::from_slice(data.expose()).ok()?;
    let mut keys: Vec<String> = serde_json::from_str(shown.get("keys")?.get()).ok()?;
    keys.retain(|key| permitted.shows(namespace, key));
    if let Some(page) = &permitted.page {
        page.cut(&mut keys);
    }
    if keys.is_empty() {
        return None;
    }
    let info = match shown.get("key_info") {
        Some(info) => {
            let mut info: BTreeMap<String, &RawValue> = serde_json::from_str(info.get()).ok()?;
            info.retain(|name, _| keys.contains(name));
            Some(to_raw_value(&info).ok()?)
        }
        None => None,
    };
    let keys = to_raw_value(&keys).ok()?;
    shown.insert("keys".into(), &keys);
    if let Some(info) = &info {
        shown.insert("key_info".into(), info);
    }
    Some(Answer::Data(backend::json(&shown)))
}

/// An error that says which part of a transaction it is about, where it says anything at all.
pub(super) fn of_part(at: usize, error: Error) -> Error {
    match error {
        Error::Invalid(_)
        | Error::NoMount(_)
        | Error::NotFound(_)
        | Error::Forbidden(_)
        | Error::TooMany(_)
        | Error::Gone(_)
        | Error::Failed(_)
        | Error::UnsupportedPath
        | Error::UnsupportedOperation => Error::Invalid(format!("operations[{at}]: {error}")),
        other => other,
    }
}
