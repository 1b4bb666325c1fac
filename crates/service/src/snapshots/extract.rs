//! A secret, a folder or a mount out of a snapshot: what was deleted by mistake comes back, and all else stays as it is.
//!
//! Always: the snapshot is this cluster's own, by its keyring; it lies open in a scratch table only for as long as the request lives. What comes
//! back is taken and written as any caller would take and write it: it needs what `sys/copy` needs, and the source is judged by its path, as the
//! snapshot has it, and by the policies of now. Values are shown to nobody. All of it was planned before the first is written; what does not fit in one
//! transaction comes back in several, secret by secret whole, and what is there by then stays when the request ends half-way.

use std::collections::BTreeMap;
use std::sync::{Arc, Mutex, MutexGuard, PoisonError};

use backend::{Answer, BackendRequest, Body, Error, Operation, Outcome, Reply, request, shown_time};
use barrier::{Name, Past, Plan, RestoreError, View};
use engine::kv::Version;
use engine::kv::transfer::{self, End, Existing, Portion, Secret, Size, Terms, TransferError};
use futures::FutureExt;
use serde::{Deserialize, Serialize};
use serde_json::value::RawValue;
use serde_json::{Value, json};
use tokio::sync::OwnedSemaphorePermit;
use types::capability::Verb;
use types::{Path, Timestamp};

use super::restore::{of_restore, receive};
use super::{barrier as barrier_of, chain};
use crate::mount::{Mount, Route as MountRoute};
use crate::outcome::{Scope, ServiceContext, Single};
use crate::records::{Caches, Records};
use crate::registry;
use crate::registry::{Endpoint, Parsed};
use crate::sys::mounts::plan_mount;
use crate::sys::transfer::{TransferGate, kv_mount, no_kv_mount, of_transfer, paths};

/// The name of the scratch table.
const SCRATCH: &str = "extract";
/// What does not fit in one transaction comes back in parts of this size: so nobody waits long for the log.
const PART: Size = Size { records: 4_000, bytes: 4 << 20 };
/// Secrets that an answer tells of, at most.
const SHOWN_MAX: usize = 1_000;

request! {
    /// Extracts them from the snapshot in the body. Without apply, it only shows them.
    pub(super) struct ExtractSnapshot {
        /// A secret, as mount/path, or a folder or mount, with a slash at the end, as the snapshot has it.
        query from: Path,
        /// The new place, with a slash at the end exactly if from has one. By default that of from.
        query to: Option<Path>,
        /// Whether to write the secrets. By default they are only shown.
        query apply: Option<bool>,
        /// Whether to replace existing secrets, with their history.
        query overwrite: Option<bool>,
        /// Whether to keep existing secrets, and to write only the others.
        query skip_existing: Option<bool>,
        /// Only this version of a single secret of KV version 2, which becomes a new version of the secret.
        query version: Option<u64>,
    }
}

/// What to extract.
struct Extract {
    from: Path,
    to: Path,
    apply: bool,
    existing: Existing,
    version: Option<u64>,
}

/// A snapshot that lies open, one at a time.
struct Opened {
    past: Past,
    progress: Mutex<Progress>,
    _place: OwnedSemaphorePermit,
}

/// How far it has come.
#[derive(Default)]
struct Progress {
    /// What there is to do, once it was looked through.
    survey: Option<Arc<Survey>>,
    written: Reached,
    /// Where that is once the newest plan is carried out.
    planned: Reached,
}

#[derive(Default, Clone)]
struct Reached {
    /// Where the next portion begins; `None`: at the beginning, or there is none.
    next: Option<Name>,
    secrets: usize,
}

/// All that comes back, without what it holds.
#[derive(Default)]
struct Survey {
    secrets: usize,
    /// Of these: there already.
    existing: usize,
    transactions: usize,
    /// The mount that is made again for them.
    mounted: Option<String>,
    /// The first, by their names.
    shown: BTreeMap<String, Secret>,
}

impl Opened {
    fn progress(&self) -> MutexGuard<'_, Progress> {
        self.progress.lock().unwrap_or_else(PoisonError::into_inner)
    }
}

#[boxed::boxed]
impl Operation<ServiceContext> for ExtractSnapshot {
    async fn plan(&self, scope: &Scope<'_>) -> Result<Outcome, Error> {
        if self.version == Some(0) {
            return Err(Error::Invalid("version must be a number from 1 on".into()));
        }
        let existing = match (self.overwrite.unwrap_or(false), self.skip_existing.unwrap_or(false)) {
            (false, false) => Existing::Refuses,
            (true, false) => Existing::IsReplaced,
            (false, true) => Existing::Stays,
            (true, true) => return Err(Error::Invalid("overwrite and skip_existing exclude each other".into())),
        };
        let to = self.to.as_ref().unwrap_or(&self.from).clone();
        let extract = Extract { from: self.from.clone(), to, apply: self.apply.unwrap_or(false), existing, version: self.version };
        extract.plan(scope).await
    }
}

impl Extract {
    async fn plan(&self, scope: &Scope<'_>) -> Result<Outcome, Error> {
        let opened = open(scope).await?;
        let records = Records::new(opened.past.view().clone(), Arc::new(Caches::default()));
        let source = match records.namespace(&scope.namespace.path)? {
            Some(namespace) => kv_mount(&records, &namespace, &self.from)?,
            None => None,
        };
        let Some((source, source_version)) = source else {
            return Err(match no_kv_mount(scope, &self.from) {
                Error::NotFound(_) => Error::NotFound("the snapshot has nothing there".into()),
                error => error,
            });
        };
        let (target, target_version, mounting) = match self.gone_mount(scope, &source)? {
            Some((target, plan)) => (target, source_version, Some(plan)),
            None => {
                let target = kv_mount(&scope.records, &scope.namespace, &self.to)?;
                let (target, version) = target.ok_or_else(|| no_kv_mount(scope, &self.to))?;
                (target, version, None)
            }
        };
        let mounted = mounting.is_some().then(|| target.mount.path.clone());
        let ends = Ends { scope, opened: &opened, source, source_version, target, target_version, mounted };
        let mut outcome = match self.version {
            Some(version) => self.one_version(&ends, version),
            None => self.with_history(&ends).await,
        }?;
        if let Some(mounting) = mounting.filter(|_| self.apply) {
            outcome.plan.append(mounting);
        }
        let opened = Arc::clone(&opened);
        outcome.continues = Some(Box::new(move || {
            let mut progress = opened.progress();
            progress.written = progress.planned.clone();
            progress.written.next.is_some()
        }));
        Ok(outcome)
    }
}

/// Takes the snapshot in, and opens it; once for each request, however often it is planned.
async fn open(scope: &Scope<'_>) -> Result<Arc<Opened>, Error> {
    let barrier = barrier_of(scope)?;
    let upload = scope.request.upload.as_ref().ok_or_else(|| Error::Invalid("the body must be a snapshot".into()))?;
    if let Some(opened) = upload.kept::<Opened>() {
        return Ok(opened);
    }
    let busy = |_| Error::Unavailable("this node is reading another snapshot now: try again".into());
    let place = Arc::clone(&scope.snapshots.extracting).try_acquire_owned().map_err(busy)?;
    let begun = scope.snapshots.begin(scope.now)?;
    let archive = receive(barrier, upload, &begun).await?;
    begun.step("opening");
    let opening = barrier.clone();
    let past = barrier.run_blocking(move || opening.open_past(SCRATCH, archive)).await;
    let past = past.map_err(|_| Error::Unavailable("the node is stopping".into()))?.map_err(|error| match error {
        barrier::DrillError::Restore(RestoreError::NotAuthentic) => {
            Error::Invalid("the snapshot is not this cluster's own, or was changed: its keyring does not authenticate it".into())
        }
        barrier::DrillError::Restore(error) => of_restore(error),
        barrier::DrillError::Sealed => Error::Sealed,
        error => Error::Invalid(chain(&error)),
    })?;
    let opened = Arc::new(Opened { past, progress: Mutex::default(), _place: place });
    upload.keep(Arc::clone(&opened) as _);
    Ok(opened)
}

/// Both ends.
struct Ends<'a> {
    scope: &'a Scope<'a>,
    opened: &'a Opened,
    source: MountRoute,
    source_version: Version,
    target: MountRoute,
    target_version: Version,
    /// The target's mount, if it is made again.
    mounted: Option<String>,
}

impl Ends<'_> {
    /// Judges the single requests.
    fn gate(&self) -> TransferGate<'_> {
        TransferGate { scope: self.scope, source: &self.source.mount, target: &self.target.mount }
    }

    /// Judges a single request to one of the mounts.
    fn permit(&self, mount: &Arc<Mount>, request: BackendRequest, is_sudo: bool) -> Result<(), Error> {
        self.scope.permits.permit_at(self.scope, mount, Single { request, is_sudo })?;
        Ok(())
    }

    fn answer(&self, applied: bool, secrets: &[Value], survey: &Survey) -> Answer {
        let about = self.opened.past.about();
        Answer::Data(backend::json(&json!({
            "snapshot_id": about.id,
            "saved": shown_time(Timestamp(about.saved_ms)),
            "applied": applied,
            "count": survey.secrets,
            "existing": survey.existing,
            "transactions": survey.transactions,
            "mounted": survey.mounted,
            "secrets": secrets,
        })))
    }

    /// What the snapshot tells of a secret without its values; nothing of one of version 1.
    fn metadata(&self, secret: &Path) -> Result<Value, Error> {
        if self.source_version == Version::One {
            return Ok(Value::Null);
        }
        let path = Path::parse(&format!("metadata/{}", secret.as_str())).map_err(|_| Error::Malformed)?;
        match self.send(&self.source.mount, self.opened.past.view(), &BackendRequest::new(Verb::Read, path))?.reply {
            // EXPOSE: metadata is shown; no value is in it.
            Reply::Answer(Answer::Data(data)) => types::json::parse(data.expose()).map_err(|_| Error::Malformed),
            _ => Ok(Value::Null),
        }
    }

    /// What a request to one of the mounts comes to, on these records.
    fn send(&self, mount: &Mount, view: &View, request: &BackendRequest) -> Result<Outcome, Error> {
        let served_by = registry::served_by(mount).ok_or(Error::Malformed)?;
        let BackendRequest { verb, path, body, query } = request;
        let Parsed::Mount(operation) = Endpoint::resolve(served_by, *verb, path).parse(*verb, path, body, query)? else {
            return Err(Error::Malformed);
        };
        let context = self.scope.context_of(mount, view.below(&mount.root()));
        operation.plan(&context).now_or_never().ok_or(Error::Internal)?
    }
}

impl Extract {
    /// The mount that the secrets come back to, and the plan that makes it again, if it was where the snapshot has it and nothing is there now.
    fn gone_mount(&self, scope: &Scope<'_>, source: &MountRoute) -> Result<Option<(MountRoute, Plan)>, Error> {
        let was = &source.mount;
        let lies_there = self.to.starts_with(was.path.trim_end_matches('/').split('/'));
        if !lies_there || scope.records.mounts(&scope.namespace)?.route(&self.to).is_some() {
            return Ok(None);
        }
        let path = Path::parse(&format!("sys/mounts/{}", was.path.trim_end_matches('/')));
        let path = path.map_err(|error| Error::Invalid(error.to_string()))?;
        let body = mounting_body(was);
        let request = BackendRequest { body, ..BackendRequest::new(Verb::Write, path) };
        scope.permits.permit(scope, Single { request, is_sudo: false })?;
        // An identity of its own: what the old one has left is being erased.
        let new = Mount::make(&was.path, &was.kind, &was.description, was.options.clone(), scope.rng);
        let mount = Mount { uuid: new.uuid, accessor: new.accessor, upgrading: false, ..Mount::clone(was) };
        let rest = self.to.from_byte(mount.path.len()).ok_or(Error::Malformed)?;
        Ok(Some((MountRoute { mount: Arc::new(mount.clone()), rest }, plan_mount(scope, mount)?)))
    }

    async fn with_history(&self, ends: &Ends<'_>) -> Result<Outcome, Error> {
        let known = ends.opened.progress().survey.clone();
        let survey = match known {
            Some(survey) => survey,
            None => {
                let survey = Arc::new(self.survey(ends).await?);
                ends.opened.progress().survey = Some(Arc::clone(&survey));
                survey
            }
        };
        let shown = |mount: &MountRoute, path: &Path| format!("{}{}", mount.mount.path, path.as_str());
        let mut told = Vec::with_capacity(survey.shown.len());
        for secret in survey.shown.values() {
            told.push(json!({
                "from": shown(&ends.source, &secret.from),
                "to": shown(&ends.target, &secret.to),
                "replaced": secret.replaces,
                "metadata": ends.metadata(&secret.from)?,
            }));
        }
        let answer = ends.answer(self.apply, &told, &survey);
        if !self.apply {
            return Ok(Outcome::answer(answer));
        }
        let written = ends.opened.progress().written.clone();
        let partly = |error| match error {
            Error::Invalid(text) if written.secrets > 0 => {
                Error::Invalid(format!("{text}; {} secrets are back already (go on with skip_existing)", written.secrets))
            }
            error => error,
        };
        let most = if survey.transactions > 1 { PART } else { Size::MAX };
        let Portion { plan, secrets, next, .. } = self.portion(ends, written.next.as_ref(), most).map_err(partly)?;
        let paths = paths(&ends.source.mount, &ends.target.mount, &secrets);
        let existing = secrets.iter().filter(|secret| secret.replaces).count();
        if existing > 0 && self.existing == Existing::Refuses {
            return Err(partly(there_already(existing)));
        }
        ends.opened.progress().planned = Reached { next, secrets: written.secrets + secrets.len() };
        Ok(Outcome { paths: Some(paths), ..Outcome::written(plan, answer) })
    }

    /// Plans all of it, and keeps nothing: so what cannot be done is told before anything is.
    async fn survey(&self, ends: &Ends<'_>) -> Result<Survey, Error> {
        let (mut survey, mut after) = (Survey { mounted: ends.mounted.clone(), ..Survey::default() }, None);
        let mut whole = Size::default();
        loop {
            let Portion { secrets, size, next, .. } = self.portion(ends, after.as_ref(), PART)?;
            whole = whole.and(size);
            survey.secrets += secrets.len();
            survey.existing += secrets.iter().filter(|secret| secret.replaces).count();
            survey.transactions += usize::from(!secrets.is_empty());
            for secret in secrets {
                survey.shown.insert(secret.from.as_str().to_owned(), secret);
                if survey.shown.len() > SHOWN_MAX {
                    survey.shown.pop_last();
                }
            }
            after = next;
            if after.is_none() {
                break;
            }
            // Others are served in between.
            tokio::task::yield_now().await;
        }
        if whole.is_within(Size::MAX) {
            survey.transactions = survey.transactions.min(1);
        }
        if self.apply && survey.existing > 0 && self.existing == Existing::Refuses {
            return Err(there_already(survey.existing));
        }
        Ok(survey)
    }

    /// As much of it as `most`, each request that it stands for permitted.
    fn portion(&self, ends: &Ends<'_>, after: Option<&Name>, most: Size) -> Result<Portion, Error> {
        let (source_root, target_root) = (ends.source.mount.root(), ends.target.mount.root());
        let from = End { root: &source_root, version: ends.source_version, path: &ends.source.rest };
        let to = End { root: &target_root, version: ends.target_version, path: &ends.target.rest };
        let gate = ends.gate();
        let terms = Terms { gate: &gate, now: ends.scope.now, existing: self.existing };
        let planned = transfer::plan_from_past(ends.opened.past.view(), &ends.scope.records.view, from, to, after, most, terms);
        planned.map_err(|error| match error {
            TransferError::NotFound => Error::NotFound("the snapshot has nothing there".into()),
            TransferError::TooMuch => Error::Invalid(format!(
                "a secret with all its versions is too much for one transaction, which has at most {} bytes: take the versions of it that \
                 you need with version",
                transfer::TRANSFER_BYTES_MAX
            )),
            error => of_transfer(error),
        })
    }

    /// One version of one secret, as a new version of it: an ordinary write.
    fn one_version(&self, ends: &Ends<'_>, version: u64) -> Result<Outcome, Error> {
        #[derive(Deserialize)]
        struct Read<'a> {
            #[serde(borrow)]
            data: &'a RawValue,
            #[serde(borrow)]
            metadata: &'a RawValue,
        }
        #[derive(Serialize)]
        struct Write<'a> {
            data: &'a RawValue,
        }
        let is_one_secret =
            ends.source_version == Version::Two && ends.target_version == Version::Two && !self.from.is_folder() && !self.to.is_folder();
        if !is_one_secret {
            return Err(Error::Invalid("a version is taken of one secret of KV version 2: leave out version to take all of each".into()));
        }
        let data_path = |rest: &Path| Path::parse(&format!("data/{}", rest.as_str())).map_err(|_| Error::Malformed);
        let metadata = Path::parse(&format!("metadata/{}", ends.source.rest.as_str())).map_err(|_| Error::Malformed)?;
        ends.permit(&ends.source.mount, BackendRequest::new(Verb::Read, metadata), true)?;
        let path = data_path(&ends.source.rest)?;
        let read =
            || BackendRequest { query: vec![("version".into(), version.to_string())], ..BackendRequest::new(Verb::Read, path.clone()) };
        ends.permit(&ends.source.mount, read(), false)?;
        let Reply::Answer(Answer::Data(data)) = ends.send(&ends.source.mount, ends.opened.past.view(), &read())?.reply else {
            return Err(Error::NotFound("the snapshot has no such version, or it was deleted".into()));
        };
        // EXPOSE: the value goes on into a write, and to nobody else.
        let read: Read<'_> = serde_json::from_slice(data.expose()).map_err(|_| Error::Malformed)?;
        let path = data_path(&ends.target.rest)?;
        let write = || {
            let body = Body::new(backend::json(&Write { data: read.data }));
            BackendRequest { body, ..BackendRequest::new(Verb::Write, path.clone()) }
        };
        ends.permit(&ends.target.mount, write(), false)?;
        let told = json!({
            "from": format!("{}{}", ends.source.mount.path, ends.source.rest.as_str()),
            "to": format!("{}{}", ends.target.mount.path, ends.target.rest.as_str()),
            "replaced": false,
            "metadata": types::json::parse(read.metadata.get().as_bytes()).map_err(|_| Error::Malformed)?,
        });
        let answer =
            ends.answer(self.apply, &[told], &Survey { secrets: 1, transactions: 1, mounted: ends.mounted.clone(), ..Survey::default() });
        if !self.apply {
            return Ok(Outcome::answer(answer));
        }
        let written = ends.send(&ends.target.mount, &ends.scope.records.view, &write())?;
        let secret = Secret { from: ends.source.rest.clone(), to: ends.target.rest.clone(), replaces: false };
        let paths = paths(&ends.source.mount, &ends.target.mount, &[secret]);
        Ok(Outcome { paths: Some(paths), ..Outcome::written(written.plan.below(&ends.target.mount.root()), answer) })
    }
}

/// The body by which a caller would make this mount again.
fn mounting_body(mount: &Mount) -> Body {
    let settings = [
        ("default_lease_ttl", json!(mount.lease_ttl_default_s)),
        ("max_lease_ttl", json!(mount.lease_ttl_max_s)),
        ("listing_visibility", json!(mount.listing_visibility)),
        ("audit_non_hmac_request_keys", json!(mount.audit_non_hmac_request_keys)),
        ("audit_non_hmac_response_keys", json!(mount.audit_non_hmac_response_keys)),
        ("passthrough_request_headers", json!(mount.passthrough_request_headers)),
        ("allowed_response_headers", json!(mount.allowed_response_headers)),
        ("allowed_managed_keys", json!(mount.allowed_managed_keys)),
    ];
    let is_set = |value: &Value| !matches!(value.to_string().as_str(), "0" | "\"\"" | "[]");
    let config: BTreeMap<_, _> = settings.into_iter().filter(|(_, value)| is_set(value)).collect();
    let mut body = json!({ "type": mount.kind, "description": mount.description, "options": mount.options });
    if !config.is_empty() {
        body["config"] = json!(config);
    }
    Body::from(&body)
}

fn there_already(count: usize) -> Error {
    Error::Invalid(format!(
        "{count} of the secrets are at the target already (have them replaced with overwrite, or left with skip_existing)"
    ))
}
