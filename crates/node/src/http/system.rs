//! The few routes that work while sealed, without a token: init, unseal, a test of one share, seal status, health, leader.

use std::net::SocketAddr;

use axum::response::Response;
use backend::route::{Captures, Field, FieldKind, Method, Route};
use backend::{Body, Error, Fields, ParameterGroup, Request, RoutedRequest, request};
use barrier::{InitError, KnownShare, SealStatus, SealsStatus, ShareError, UndoError};
use crypto::{SecretBytes, Share, Zeroizing};
use http::StatusCode;
use http::request::Parts;
use proto::http as body;
use raft::Role;
use recipients::Recipient;
use serde_json::{Value, json};
use service::{ShareRequest, ShareTextError};
use types::Path;
use types::capability::Verb;

use super::joining::{AnswerJoin, Challenge, Join, Renew};
use super::{AppState, Failure, joining, read, render};
use crate::VERSION;
use crate::node_info::{rfc3339, source_date};
use crate::peers::{FoundError, JoinFailure};

/// What a method of this page does.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub(crate) enum Act {
    IsInitialized,
    Init,
    Unseal,
    VerifyShare,
    SealStatus,
    Health,
    Leader,
    RaftJoin,
    JoinChallenge,
    JoinAnswer,
    JoinRenew,
}

request! {
    /// Reads the node's state. The status code is enough for a load balancer.
    struct ReadHealth {
        paging codes: HealthCodes,
    }

    /// Reads whether the cluster is initialized.
    struct ReadInitialized {}

    /// Creates the cluster's keys, once, and returns the shares and the first root token.
    struct Init {
        group shares: ShareRequest,
        /// An OpenPGP key, in base64, to encrypt the root token with.
        body root_token_pgp_key: Option<String>,
        /// An OpenPGP key or an age recipient, in place of root_token_pgp_key.
        body root_token_recipient: Option<String>,
        group unavailable: Unavailable,
    }

    /// Reads which node leads.
    struct ReadLeader {}

    /// Reads whether the node is sealed, and how many shares were entered.
    struct ReadSealStatus {}

    /// Enters a share, at any node.
    struct Unseal {
        /// The share, in hex or base64. With reset, it is only the proof of a holder.
        body key: Option<Zeroizing<String>>,
        /// Discards the shares that were entered.
        body reset: Option<bool>,
        /// Replaces the static seals by those of the configuration, once the cluster is unsealed.
        body migrate: Option<bool>,
        /// The share is one of the cluster that a forced restore has replaced. A quorum of them restores its records, as long as no quorum
        /// of the snapshot's shares was entered.
        body undo_restore: Option<bool>,
        /// Members that the shares do not unseal, because they are in other hands.
        body without: Option<Vec<String>>,
    }

    /// Reads whether a share is one of this cluster, and whose.
    struct VerifyShare {
        /// The share, in hex or base64.
        body key: Option<Zeroizing<String>>,
    }
}

const fn method<R: Request>(verb: Verb, handler: Act) -> Method<Act> {
    Method { verb, summary: R::SUMMARY, fields: R::BODY, query: R::QUERY, handler }
}

const fn read<R: Request>(handler: Act) -> Method<Act> {
    method::<R>(Verb::Read, handler)
}

const fn write<R: Request>(handler: Act) -> Method<Act> {
    method::<R>(Verb::Write, handler)
}

/// Every route that works while sealed, without a token. A new one is a decision: the test below names them all.
pub(crate) static ROUTES: &[Route<Act>] = &[
    Route::new("sys/health", "The state of the node that answers, for load balancers and probes.", &[], &[read::<ReadHealth>(Act::Health)])
        .public(),
    Route::new(
        "sys/init",
        "The initialization of the cluster.",
        &[],
        &[read::<ReadInitialized>(Act::IsInitialized), write::<Init>(Act::Init)],
    )
    .public(),
    Route::new("sys/leader", "The leader of the cluster.", &[], &[read::<ReadLeader>(Act::Leader)]).public(),
    Route::new("sys/seal-status", "The seal of the node that answers.", &[], &[read::<ReadSealStatus>(Act::SealStatus)]).public(),
    Route::new(
        "sys/storage/raft/bootstrap/answer",
        "The second request of a node that joins.",
        &[],
        &[write::<AnswerJoin>(Act::JoinAnswer)],
    )
    .public(),
    Route::new(
        "sys/storage/raft/bootstrap/challenge",
        "The first request of a node that joins.",
        &[],
        &[write::<Challenge>(Act::JoinChallenge)],
    )
    .public(),
    Route::new(
        "sys/storage/raft/bootstrap/renew",
        "A new certificate for a member that cannot reach its peers with the old one.",
        &[],
        &[write::<Renew>(Act::JoinRenew)],
    )
    .public(),
    Route::new("sys/storage/raft/join", "The join of this node to a cluster.", &[], &[write::<Join>(Act::RaftJoin)]).public(),
    Route::new("sys/unseal", "Unsealing of the cluster.", &[], &[write::<Unseal>(Act::Unseal)]).public(),
    Route::new("sys/verify-share", "A test of a share, without effect.", &[], &[write::<VerifyShare>(Act::VerifyShare)]).public(),
];

/// The largest body of `sys/init`: with the keys of all holders.
const INIT_BODY_BYTES_MAX: usize = 1 << 20;

/// How large the body of a route may be, and whether a large one is taken now.
pub(super) fn body_bytes_max(route: &Route<Act>) -> usize {
    if route.pattern == "sys/init" { INIT_BODY_BYTES_MAX } else { super::SYSTEM_BODY_BYTES_MAX }
}

/// The route at `path`, if it is one of them.
pub(super) fn find(path: &Path) -> Option<&'static Route<Act>> {
    backend::route::find(ROUTES, path).map(|(route, _)| route)
}

/// Whether a route is there in every namespace, and not only in the root: as OpenBao.
pub(super) fn is_in_every_namespace(route: &Route<Act>) -> bool {
    matches!(route.pattern, "sys/seal-status" | "sys/leader")
}

/// Answers.
pub(super) async fn handle(
    app: &AppState,
    route: &Route<Act>,
    head: &Parts,
    body: SecretBytes,
    remote: SocketAddr,
) -> Result<Response, Failure> {
    let (verb, query) = match head.method {
        http::Method::GET | http::Method::HEAD => (Verb::Read, read::query(head.uri.query().unwrap_or_default())?),
        // Without the query: a share in a URL would be in many logs.
        http::Method::PUT | http::Method::POST => (Verb::Write, Vec::new()),
        _ => return Err(Failure::Method),
    };
    let act = route.method(verb).ok_or(Failure::Method)?.handler;
    let request = RoutedRequest { verb, path: &Path::root(), body: &Body::new(body), query: &query, captures: &Captures::default() };
    answer(app, act, &request, remote).await
}

/// The request that a route declares.
pub(super) fn parse<R: Request>(request: &RoutedRequest<'_>) -> Result<R, Failure> {
    R::read(request).map_err(|error| Failure::Ceremony(error.to_string()))
}

async fn answer(app: &AppState, act: Act, request: &RoutedRequest<'_>, remote: SocketAddr) -> Result<Response, Failure> {
    match act {
        Act::IsInitialized => {
            let initialized = waits_for_shares(app) || app.barrier.is_initialized().await.map_err(|error| internal(&error))?;
            Ok(render::json(StatusCode::OK, &body::Initialized { initialized }))
        }
        Act::Init => init(app, &parse(request)?).await,
        Act::Unseal => unseal(app, &parse(request)?, remote).await,
        Act::VerifyShare => verify_share(app, &parse(request)?, remote).await,
        Act::SealStatus => Ok(render::json(StatusCode::OK, &seal_status(app, &status(app).await?))),
        Act::Health => health(app, parse::<ReadHealth>(request)?.codes).await,
        Act::Leader => Ok(render::json(StatusCode::OK, &leader(app))),
        Act::RaftJoin => joining::join(app, parse(request)?, remote).await,
        Act::JoinChallenge => joining::challenge(app, request, remote),
        Act::JoinAnswer => joining::answer(app, request, remote).await,
        Act::JoinRenew => joining::renew(app, request, remote).await,
    }
}

fn internal(error: &dyn std::error::Error) -> Failure {
    tracing::error!(%error, "a system route failed");
    Failure::Internal
}

/// The seals of the cluster that this node joins by its shares are as good as its own.
fn waits_for_shares(app: &AppState) -> bool {
    app.peering.managed().is_some_and(|managed| managed.waiting_status().is_some())
}

async fn status(app: &AppState) -> Result<SealStatus, Failure> {
    let mut status = app.barrier.status().await.map_err(|error| internal(&error))?;
    if let Some(waiting) = app.peering.managed().and_then(|managed| managed.waiting_status()) {
        status.initialized = true;
        status.quorum = Some(waiting.quorum);
        status.progress = u8::try_from(waiting.entered.len()).unwrap_or(u8::MAX);
        status.entered = waiting.entered;
        status.cluster = Some(waiting.cluster);
    }
    Ok(status)
}

fn seal_status(app: &AppState, status: &SealStatus) -> body::SealStatus {
    let (id, name) = status.cluster.as_ref().map(|(id, name)| (id.to_string(), name.clone())).unwrap_or_default();
    body::SealStatus {
        kind: "shamir".into(),
        initialized: status.initialized,
        sealed: status.sealed,
        t: status.quorum.map_or(0, |quorum| quorum.threshold().into()),
        n: status.quorum.map_or(0, |quorum| quorum.shares().into()),
        progress: status.progress.into(),
        nonce: status.nonce.clone(),
        version: app.node_info.api_version().into(),
        conclave_version: VERSION.into(),
        build_date: source_date(),
        commit_date: source_date(),
        migration: status.migration,
        cluster_name: name,
        cluster_id: id,
        recovery_seal: false,
        storage_type: app.node_info.storage_type().into(),
        holders_present: None,
        holders_missing: None,
        seals: app.barrier.seal_health().iter().map(seal_health).collect(),
        sealed_members: status.sealed_members.iter().map(ToString::to_string).collect(),
    }
}

fn seal_health(seal: &barrier::SealHealth) -> body::SealHealth {
    body::SealHealth {
        kind: seal.kind.to_owned(),
        healthy: seal.failing_since.is_none(),
        unhealthy_since: seal.failing_since.map(rfc3339).unwrap_or_default(),
    }
}

/// The first parameter of Vault's that is set, and that is not available here.
struct Unavailable(Option<String>);

/// Parameters for recovery keys, with their usual numbers, which Vault's client always sends, and the parameters of the unseal keys. There are no
/// recovery keys: the unseal keys are used in their place.
const RECOVERY: &[(&str, u64, &str)] = &[("recovery_shares", 5, "secret_shares"), ("recovery_threshold", 3, "secret_threshold")];

const NO_RECOVERY_KEYS: &str = "there are no recovery keys: the unseal keys are used in their place (leave out recovery_shares and recovery_threshold, and \
                                set the number of unseal keys: secret_shares and secret_threshold, or -key-shares and -key-threshold)";

impl ParameterGroup for Unavailable {
    const FIELDS: &'static [Field] = &[];

    fn read(fields: &Fields<'_>) -> Result<Unavailable, Error> {
        let is_known = |name: &str, value: &Value| match RECOVERY.iter().find(|(recovery, ..)| *recovery == name) {
            Some((_, usual, here)) => value.as_u64() == Some(*usual) || fields.any(here).as_ref() == Some(value),
            // Clients send it with Shamir's seal too, where it has no meaning: a stored share is the auto-unseal's.
            None => name == "stored_shares" || Init::BODY.iter().any(|field| field.name == name),
        };
        let is_set = |name: &&str| fields.any(name).is_some_and(|value| !asks_for_nothing(&value) && !is_known(name, &value));
        Ok(Unavailable(fields.names().find(is_set).map(str::to_owned)))
    }
}

fn asks_for_nothing(value: &Value) -> bool {
    match value {
        Value::Null => true,
        Value::Bool(value) => !value,
        Value::Number(number) => number.as_f64() == Some(0.0),
        Value::String(text) => text.is_empty(),
        Value::Array(values) => values.is_empty(),
        Value::Object(fields) => fields.is_empty(),
    }
}

impl Init {
    /// The shares to create, and the key to encrypt the root token with.
    fn check(&self, now: types::Timestamp) -> Result<(service::ShareOrder, Option<Recipient>), Failure> {
        let refuse = |text: String| Failure::Ceremony(text);
        if let Some(name) = &self.unavailable.0 {
            if RECOVERY.iter().any(|(recovery, ..)| recovery == name) {
                return Err(refuse(NO_RECOVERY_KEYS.into()));
            }
            return Err(refuse(format!("{name} is not available (leave it out)")));
        }
        let shares = self.shares.check(now).map_err(|error| refuse(error.to_string()))?;
        let [pgp_key, recipient] = [&self.root_token_pgp_key, &self.root_token_recipient].map(|key| key.as_deref().unwrap_or_default());
        let (name, parsed) = match (pgp_key, recipient) {
            ("", "") => return Ok((shares, None)),
            (key, "") => ("root_token_pgp_key", Recipient::openpgp(key.as_bytes(), now)),
            ("", key) => ("root_token_recipient", Recipient::parse(key.as_bytes(), now)),
            _ => return Err(refuse("give root_token_pgp_key or root_token_recipient, not both".into())),
        };
        Ok((shares, Some(parsed.map_err(|error| refuse(format!("{name}: {error}")))?)))
    }
}

async fn init(app: &AppState, request: &Init) -> Result<Response, Failure> {
    let (order, recipient) = request.check(app.clock.now())?;
    if let Some(managed) = app.peering.managed() {
        managed.found().await.map_err(|error| match error {
            FoundError::Joined => Failure::Ceremony(error.to_string()),
            FoundError::Bootstrap(_) => internal(&error),
        })?;
    }
    let mut root_token = None;
    let found = |keyring: &barrier::Keyring| {
        let (plan, token) = service::found(keyring, app.clock.now(), &*app.rng);
        root_token = Some(token);
        plan
    };
    let initialized = app.barrier.initialize(order.split(), &app.cluster_name, found).await.map_err(|error| match error {
        InitError::AlreadyInitialized => Failure::Ceremony("Vault is already initialized".into()),
        InitError::NoLeader => Failure::Unavailable("no leader with a quorum: start the other nodes, then init again".into()),
        InitError::DiskFull => Failure::Unavailable("the disk is almost full: make room on the nodes' disks, then init again".into()),
        InitError::Seal(error) if error.is_temporary() => Failure::Unavailable(error.to_string()),
        InitError::Seal(_) => Failure::Ceremony(error.to_string()),
        InitError::Record(_) | InitError::Failed(_) => internal(&error),
    })?;
    let root_token = root_token.expect("an initialized cluster was founded");
    // The answer is the only place that ever shows them; it is not traced.
    let shown = order.show(&initialized.shares, &*app.rng);
    let answer = body::InitResponse {
        keys: shown.keys.iter().map(|key| key.to_string()).collect(),
        keys_base64: shown.keys_base64.iter().map(|key| key.to_string()).collect(),
        root_token: match &recipient {
            Some(recipient) => service::encrypt_text(&root_token, recipient, &*app.rng),
            None => root_token.to_string(),
        },
    };
    Ok(render::json(StatusCode::OK, &answer))
}

fn parse_share(app: &AppState, text: &str, remote: SocketAddr) -> Result<Share, Failure> {
    app.refused_shares.read(text, &app.barrier, Some(remote.ip()), app.clock.now()).map_err(|error| match error {
        ShareTextError::Malformed(error) => Failure::Ceremony(format!("'key' is no share: {error}")),
        ShareTextError::TooMany(error) => Failure::TooMany(error.to_string()),
    })
}

fn no_key() -> Failure {
    Failure::Ceremony("'key' must be specified in request body as JSON".into())
}

/// How long the answer to the last share with which a node joins waits for it to open.
const OPEN_AFTER_JOIN_MAX: std::time::Duration = std::time::Duration::from_secs(3);

/// Counts a share that was refused.
fn counted<T>(app: &AppState, remote: SocketAddr, done: Result<T, ShareError>) -> Result<T, Failure> {
    done.map_err(|error| {
        if service::is_share_refused(&error) {
            app.refused_shares.count(Some(remote.ip()), app.clock.now());
        }
        share_failure(&error)
    })
}

async fn unseal(app: &AppState, request: &Unseal, remote: SocketAddr) -> Result<Response, Failure> {
    let is_reset = request.reset.unwrap_or(false);
    let share = match request.key.as_ref().filter(|key| !key.is_empty()) {
        Some(key) => parse_share(app, key, remote)?,
        None if is_reset => {
            let text = "a reset needs one of the shares as 'key', so that nobody else can cancel a ceremony (a wrong share needs no reset: \
                        it is not counted)";
            return Err(Failure::Ceremony(text.into()));
        }
        None => return Err(no_key()),
    };
    if is_reset {
        let status = counted(app, remote, app.barrier.reset_ceremony(&share).await)?;
        return Ok(render::json(StatusCode::OK, &seal_status(app, &status)));
    }
    if request.undo_restore.unwrap_or(false) {
        let status = app.barrier.undo_restore(share).await.map_err(|error| match error {
            UndoError::Share(error) => counted(app, remote, Err::<(), _>(error)).map_or_else(|failure| failure, |()| Failure::Internal),
            error @ (UndoError::Nothing | UndoError::Unseal(_) | UndoError::Keyring(_)) => Failure::Ceremony(error.to_string()),
            error @ UndoError::Restore(_) => Failure::Unavailable(error.to_string()),
        })?;
        return Ok(render::json(StatusCode::OK, &seal_status(app, &status)));
    }
    if let Some(managed) = app.peering.managed()
        && managed.waiting_status().is_some()
    {
        if let Some(Err(error)) = managed.enter_share(share).await {
            return Err(match error {
                JoinFailure::Share(error) => {
                    counted(app, remote, Err::<(), _>(error)).map_or_else(|failure| failure, |()| Failure::Internal)
                }
                error => joining::failure(&error),
            });
        }
        // After the last share it has joined, and opens once it has the cluster's records; the answer should already show it.
        let opened = async {
            let mut open = app.barrier.watch_open();
            open.wait_for(|open| *open).await.map(drop)
        };
        if !waits_for_shares(app) && tokio::time::timeout(OPEN_AFTER_JOIN_MAX, opened).await.is_err() {
            tracing::warn!("this node has joined, and does not have the cluster's records yet");
        }
        return Ok(render::json(StatusCode::OK, &seal_status(app, &status(app).await?)));
    }
    let (number, without) = (share.number(), request.without.as_deref().unwrap_or_default());
    let status = counted(app, remote, app.barrier.enter_share_without(share, request.migrate.unwrap_or(false), without).await)?;
    let mut answer = seal_status(app, &status);
    tell_holders(app, &status, number, &mut answer).await;
    Ok(render::json(StatusCode::OK, &answer))
}

/// Who has entered a share is told who else has, by name, and who is still to come.
async fn tell_holders(app: &AppState, status: &SealStatus, number: u8, answer: &mut body::SealStatus) {
    // What was not taken has not shown that who gave it holds a share.
    if !status.entered.contains(&number) {
        return;
    }
    let Ok(seals) = app.barrier.seals().await else { return };
    if let Some([present, missing]) = holders(status, &seals) {
        answer.holders_present = Some(present);
        answer.holders_missing = Some(missing);
    }
}

/// The names of those who have come to open the cluster, and of those who still can; `None` where nobody has one.
fn holders(status: &SealStatus, seals: &SealsStatus) -> Option<[Vec<String>; 2]> {
    // Numbers of two splits would name the wrong people.
    if seals.next.is_some() || seals.shamir.holders.iter().all(|known| known.holder.name.is_empty()) {
        return None;
    }
    let fitting = |is_here: bool| -> Vec<String> {
        let numbered = (1..=u8::MAX).zip(&seals.shamir.holders);
        let fitting = numbered.filter(|(number, known)| status.entered.contains(number) == is_here && !known.holder.name.is_empty());
        fitting.map(|(_, known)| known.holder.name.clone()).collect()
    };
    Some([fitting(true), fitting(false)])
}

/// A test of one share. The share itself is the proof that its holder asks, who may know the others.
async fn verify_share(app: &AppState, request: &VerifyShare, remote: SocketAddr) -> Result<Response, Failure> {
    let share = parse_share(app, request.key.as_ref().filter(|key| !key.is_empty()).ok_or_else(no_key)?, remote)?;
    let KnownShare { number, holder, is_next, .. } = counted(app, remote, app.barrier.know_share(&share).await)?;
    let (status, seals) = (status(app).await?, app.barrier.seals().await.map_err(|error| internal(&error))?);
    let cluster_name = status.cluster.as_ref().map(|(_, name)| name.as_str()).unwrap_or_default();
    let mut answer = json!({
        "number": number,
        "holder": holder,
        "valid": true,
        "is_next": is_next,
        "cluster_name": cluster_name,
        "progress": status.entered.len(),
        "shamir": service::shown_split(&seals.shamir),
    });
    if let Some([present, missing]) = holders(&status, &seals).filter(|_| !status.entered.is_empty()) {
        answer["holders_present"] = json!(present);
        answer["holders_missing"] = json!(missing);
    }
    Ok(render::json(StatusCode::OK, &answer))
}

fn share_failure(error: &ShareError) -> Failure {
    match error {
        ShareError::NotInitialized
        | ShareError::OtherCluster { .. }
        | ShareError::OtherSplit { .. }
        | ShareError::WrongSplit { .. }
        | ShareError::UnknownPurpose
        | ShareError::Repeated { .. }
        | ShareError::Malformed(_)
        | ShareError::SealedMeanwhile
        | ShareError::ResetMeanwhile
        | ShareError::SnapshotChanged
        | ShareError::CannotLeaveOut(_)
        | ShareError::NoMember(_)
        | ShareError::Refused(_) => Failure::Ceremony(error.to_string()),
        ShareError::NoRecordsYet | ShareError::NoCoordinator | ShareError::NoCoordinatorForAct => Failure::Unavailable(error.to_string()),
        ShareError::Unseal(_) | ShareError::Keyring(_) | ShareError::Record(_) => internal(error),
    }
}

/// Go's zero time: this node does not lead.
const ZERO_TIME: &str = "0001-01-01T00:00:00Z";

fn leader(app: &AppState) -> body::Leader {
    let status = app.raft.status();
    let leader = status.leader.as_ref().and_then(|id| status.members.iter().find(|member| member.id == *id));
    body::Leader {
        ha_enabled: true,
        is_self: status.role == Role::Leader,
        active_time: app.node_info.leading_since().map_or_else(|| ZERO_TIME.into(), rfc3339),
        leader_address: leader.map(|leader| leader.member.api_address.clone()).unwrap_or_default(),
        leader_cluster_address: leader.map(|leader| leader.member.cluster_address.clone()).unwrap_or_default(),
        performance_standby: false,
        performance_standby_last_remote_wal: 0,
        raft_committed_index: status.committed.map_or(0, |index| index.0),
        raft_applied_index: status.applied.map_or(0, |index| index.0),
    }
}

/// What a load balancer is told of a node: a code for each state, all of which parameters change.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
struct HealthCodes {
    active: StatusCode,
    standby: StatusCode,
    sealed: StatusCode,
    uninitialized: StatusCode,
}

const fn status_code(name: &'static str, about: &'static str) -> Field {
    Field::optional(name, FieldKind::Integer, about)
}

impl ParameterGroup for HealthCodes {
    const FIELDS: &'static [Field] = &[
        Field::optional("standbyok", FieldKind::Boolean, "Whether a standby answers as an active node does."),
        Field::optional("perfstandbyok", FieldKind::Boolean, "As standbyok."),
        status_code("activecode", "The status code of an active node. 200 by default."),
        status_code("standbycode", "The status code of a standby. 429 by default."),
        status_code("sealedcode", "The status code of a sealed node. 503 by default."),
        status_code("uninitcode", "The status code of a node whose cluster is not initialized. 501 by default."),
        status_code("drsecondarycode", "The status code of a disaster recovery secondary, which no node here is."),
        status_code("performancestandbycode", "The status code of a performance standby, which no node here is."),
        status_code("haunhealthycode", "The status code of a standby that does not reach the leader. 474 by default."),
    ];

    /// As in Vault. The codes of states that no node here is ever in (a secondary's, a removed node's) are checked all the same.
    fn read(fields: &Fields<'_>) -> Result<HealthCodes, Error> {
        let flag = |name: &str| match fields.text(name)? {
            None => Ok(false),
            Some("" | "1" | "t" | "T" | "true" | "True" | "TRUE") => Ok(true),
            Some("0" | "f" | "F" | "false" | "False" | "FALSE") => Ok(false),
            Some(_) => Err(Error::Invalid(format!("bad value for {name} parameter (write true or false)"))),
        };
        let code = |name: &str, default: StatusCode| {
            let bad = || Error::Invalid(format!("bad value for {name} parameter (write a status code, 200 to 599)"));
            let Some(text) = fields.text(name)? else { return Ok(default) };
            let number = text.parse::<u16>().ok().filter(|number| (200..600).contains(number)).ok_or_else(bad)?;
            StatusCode::from_u16(number).map_err(|_| bad())
        };
        for name in ["drsecondarycode", "performancestandbycode", "removedcode"] {
            code(name, StatusCode::OK)?;
        }
        let active = code("activecode", StatusCode::OK)?;
        let standby_ok = flag("standbyok")? | flag("perfstandbyok")?;
        // A node that knows no leader is what Vault calls a standby, and newer ones a standby without a healthy connection: who
        // names that code means it, whether or not standbys are to be fine. Some releases misspell the name.
        let mut standby = code("standbycode", StatusCode::TOO_MANY_REQUESTS)?;
        if standby_ok {
            standby = active;
        }
        for name in ["haunhealhty", "haunhealhtycode", "haunhealthycode"] {
            standby = code(name, standby)?;
        }
        let sealed = code("sealedcode", StatusCode::SERVICE_UNAVAILABLE)?;
        let uninitialized = code("uninitcode", StatusCode::NOT_IMPLEMENTED)?;
        Ok(HealthCodes { active, standby, sealed, uninitialized })
    }
}

/// A leader that has not heard a quorum for so long serves nobody, nor does a follower that has not heard its leader. Neither knows whether
/// another node leads.
const SILENCE_MAX: std::time::Duration = std::time::Duration::from_secs(5);

/// Whether this node has nobody to ask: it hears no leader, or, leading itself, no quorum.
fn is_alone(app: &AppState) -> bool {
    let status = app.raft.status();
    match &status.leader {
        None => true,
        Some(leader) if *leader == app.node_id => {
            let has_others = status.members.iter().filter(|info| info.voter).count() > 1;
            has_others && app.raft.gauges().quorum_silence.is_some_and(|silence| silence > SILENCE_MAX)
        }
        // Raft names the last leader until there is another.
        Some(_) => app.raft.gauges().leader_silence.is_none_or(|silence| silence > SILENCE_MAX),
    }
}

/// Every unsealed node serves reads and writes, so each is "active" to a load balancer (200), unless it reaches no leader, or leads without a quorum:
/// then it is a standby (429). Parameters change the codes, as Vault's do.
async fn health(app: &AppState, codes: HealthCodes) -> Result<Response, Failure> {
    let status = status(app).await?;
    let standby = is_alone(app);
    let code = match (status.initialized, status.sealed, standby) {
        // Whatever codes are asked for: a load balancer is to send nothing more.
        _ if app.stopping.is_cancelled() => StatusCode::SERVICE_UNAVAILABLE,
        (false, _, _) => codes.uninitialized,
        (true, true, _) => codes.sealed,
        (true, false, true) => codes.standby,
        (true, false, false) => codes.active,
    };
    let (cluster_id, cluster_name) = status.cluster.map(|(id, name)| (id.to_string(), name)).unwrap_or_default();
    let answer = body::Health {
        initialized: status.initialized,
        sealed: status.sealed,
        standby,
        performance_standby: false,
        replication_performance_mode: "disabled".into(),
        replication_dr_mode: "disabled".into(),
        server_time_utc: app.clock.now().seconds(),
        version: app.node_info.api_version().into(),
        cluster_name,
        cluster_id,
    };
    let mut response = render::json(code, &answer);
    let headers = response.headers_mut();
    if let Ok(value) = http::HeaderValue::from_str(VERSION) {
        headers.insert("x-conclave-version", value);
    }
    if let Ok(value) = http::HeaderValue::from_str(app.node_id.as_str()) {
        headers.insert("x-vault-raft-node-id", value);
    }
    Ok(response)
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn the_routes_without_a_token_are_these() {
        assert_eq!(backend::route::check(ROUTES), Vec::<String>::new());
        let routes: Vec<&str> = ROUTES.iter().map(|route| route.pattern).collect();
        assert_eq!(
            routes,
            [
                "sys/health",
                "sys/init",
                "sys/leader",
                "sys/seal-status",
                "sys/storage/raft/bootstrap/answer",
                "sys/storage/raft/bootstrap/challenge",
                "sys/storage/raft/bootstrap/renew",
                "sys/storage/raft/join",
                "sys/unseal",
                "sys/verify-share"
            ]
        );
    }

    #[test]
    fn health_answers_with_the_codes_that_are_asked_for() {
        let codes = |text: &str| HealthCodes::read(&Body::default().fields_with(&read::query(text).unwrap()).unwrap());
        let numbers = |text: &str| {
            let codes = codes(text).unwrap_or_else(|error| panic!("{text}: {error}"));
            [codes.active, codes.standby, codes.sealed, codes.uninitialized].map(|code| code.as_u16())
        };
        assert_eq!(numbers(""), [200, 429, 503, 501]);
        assert_eq!(numbers("activecode=299&standbycode=298&sealedcode=297&uninitcode=296"), [299, 298, 297, 296]);
        assert_eq!(numbers("activecode=204&standbyok"), [204, 204, 503, 501]);
        assert_eq!(numbers("standbyok=true&standbycode=500"), [200, 200, 503, 501]);
        assert_eq!(numbers("perfstandbyok=1&standbyok=false"), [200, 200, 503, 501]);
        assert_eq!(numbers("standbyok=0"), [200, 429, 503, 501]);
        assert_eq!(numbers("haunhealthycode=474"), [200, 474, 503, 501]);
        assert_eq!(numbers("haunhealhtycode=475&standbyok&standbycode=429"), [200, 475, 503, 501]);
        assert_eq!(numbers("drsecondarycode=472&performancestandbycode=473&removedcode=530&sealedcode=200"), [200, 429, 200, 501]);
        for bad in ["activecode=x", "sealedcode=", "uninitcode=99", "standbycode=100", "drsecondarycode=1000", "standbyok=maybe"] {
            let error = codes(bad).unwrap_err().to_string();
            assert!(error.contains(bad.split('=').next().unwrap()), "{bad}: {error}");
        }
    }

    #[test]
    fn init_refuses_what_it_cannot_do_instead_of_ignoring_it() {
        let fits = |text: &str| {
            let (body, captures) = (Body::new(text.as_bytes().to_vec().into()), Captures::default());
            let request = RoutedRequest { verb: Verb::Write, path: &Path::root(), body: &body, query: &[], captures: &captures };
            let (order, _) = parse::<Init>(&request)?.check(types::Timestamp(1))?;
            Ok::<_, Failure>((order.split().quorum().shares(), order.split().quorum().threshold()))
        };
        assert_eq!(fits(r#"{"secret_shares":5,"secret_threshold":3}"#).unwrap(), (5, 3));
        assert_eq!(fits(r#"{"secret_shares":1,"secret_threshold":1,"pgp_keys":null,"stored_shares":1}"#).unwrap(), (1, 1));
        let as_vault_sends_it =
            r#"{"secret_shares":7,"secret_threshold":4,"recovery_shares":5,"recovery_threshold":3,"recovery_pgp_keys":null}"#;
        assert_eq!(fits(as_vault_sends_it).unwrap(), (7, 4));
        assert_eq!(fits(r#"{"secret_shares":7,"secret_threshold":4,"recovery_shares":7,"recovery_threshold":4}"#).unwrap(), (7, 4));
        for (text, names) in [
            (r#"{"secret_shares":5,"secret_threshold":3,"recovery_shares":7,"recovery_threshold":4}"#, "there are no recovery keys"),
            (r#"{"secret_shares":5,"secret_threshold":3,"pgp_keys":["k"]}"#, "pgp_keys"),
            (r#"{"secret_shares":5,"secret_threshold":3,"root_token_pgp_key":"k"}"#, "root_token_pgp_key"),
            (r#"{"secret_shares":1,"secret_threshold":1,"recipients":["nobody"]}"#, "recipients: key 1"),
            (r#"{"secret_shares":2,"secret_threshold":2,"holders":["Ada"]}"#, "1 holders were named for 2 shares"),
            (r#"{"secret_shares":1,"secret_threshold":1,"root_token_recipient":"nobody"}"#, "root_token_recipient"),
            (r#"{"secret_shares":1,"secret_threshold":1,"recovery_pgp_keys":["k"]}"#, "recovery_pgp_keys"),
            (r#"{"secret_shares":5}"#, "secret_threshold"),
            (r#"{"secret_shares":2,"secret_threshold":3}"#, "threshold"),
            (r#"{"secret_shares":256,"secret_threshold":3}"#, "shares"),
            (r#"{"secret_shares":3,"secret_threshold":1}"#, "threshold"),
            (r#"[]"#, "object"),
        ] {
            let error = fits(text).unwrap_err().to_string();
            assert!(error.contains(names), "{text}: {error}");
        }
    }
}
