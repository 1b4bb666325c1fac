//! [`NodeInfo`]: what a node tells of itself – metrics, requests under way, the machine it runs on, since when it leads.
//!
//! Always: no fact holds a secret, a token or a path beyond its mount; every metric has a real source. Telling costs a request
//! a few atomic additions and two short locks.
//! Knows nothing of who may ask.

mod certificates;
mod host;
mod in_flight;
mod leading;
pub mod metrics;
mod traffic;

use std::collections::BTreeMap;
use std::net::{IpAddr, SocketAddr};
use std::sync::Arc;

use axum::extract::Request;
use axum::response::{IntoResponse as _, Response};
use backend::Outbound;
use futures::StreamExt as _;
use futures::future::BoxFuture;
use futures::stream::BoxStream;
use http::header::{CACHE_CONTROL, CONTENT_TYPE, HeaderName, HeaderValue};
use http::{Method, Uri};
use proto::peer::{ActivityReport, ActivityResponse, CountRequest, CountResponse};
use serde_json::Value;
use service::{AuditSpools, DeclaredDevice};
use types::{Clock, RequestId, Timestamp};

use crate::config::{Config, StoragePlace};
use crate::locations::Locations;
use crate::outbound::{HttpOutbound, OperatorOutbound};
use crate::peers::LeaderPeer;
use crate::telemetry::Monitor;

use in_flight::InFlight;
use metrics::{Metrics, Scrape};
use traffic::Traffic;

pub(crate) use certificates::{Certificates, certificate_end};
pub(crate) use leading::{Elections, Leading, follow};

const HOSTNAME_HEADER: HeaderName = HeaderName::from_static("x-vault-hostname");
const NODE_ID_HEADER: HeaderName = HeaderName::from_static("x-vault-raft-node-id");
/// The text format of Prometheus, version 0.0.4.
const PROMETHEUS_MEDIA_TYPE: HeaderValue = HeaderValue::from_static("text/plain; version=0.0.4; charset=utf-8");

/// What a node tells of itself.
pub struct NodeInfo {
    /// The version that clients are told.
    api_version: String,
    /// As `sys/seal-status` names it.
    storage_type: &'static str,
    prometheus: bool,
    headers: Vec<(HeaderName, HeaderValue)>,
    /// As `sys/config/state/sanitized` shows it.
    configuration: Value,
    started: Timestamp,
    clock: Arc<dyn Clock>,
    leading: Leading,
    in_flight: InFlight,
    metrics: Metrics,
    traffic: Traffic,
    monitor: Monitor,
    certificates: Certificates,
    locations: Locations,
    outbound: HttpOutbound,
    operator_outbound: OperatorOutbound,
    /// `None` in tests.
    audit_spools: Option<Arc<AuditSpools>>,
    audit_devices: Vec<DeclaredDevice>,
    /// `None` in tests.
    leader_peer: Option<LeaderPeer>,
    /// `None` in tests.
    witness_identity: Option<service::WitnessIdentity>,
}

/// In which form metrics are told.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub enum MetricsFormat {
    /// Vault's own JSON.
    Json,
    /// The text format of Prometheus.
    Prometheus,
}

/// Why metrics are not told.
#[derive(Debug, Clone, PartialEq, Eq, thiserror::Error)]
pub enum MetricsError {
    /// The configuration says so.
    #[error("prometheus is not enabled (set telemetry.prometheus_retention_time above 0)")]
    PrometheusOff,
    /// No such format.
    #[error("metric response format {0:?} unknown (ask for \"prometheus\", or for none)")]
    UnknownFormat(String),
}

/// Metrics, ready to be sent.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct RenderedMetrics {
    /// The value of `Content-Type`.
    pub media_type: HeaderValue,
    /// The text.
    pub body: String,
}

impl NodeInfo {
    pub(crate) fn new(config: &Config, clock: Arc<dyn Clock>) -> NodeInfo {
        let hostname = host::name();
        let mut headers = Vec::new();
        if config.node_headers.hostname
            && let Ok(value) = HeaderValue::from_str(&hostname)
        {
            headers.push((HOSTNAME_HEADER, value));
        }
        if config.node_headers.node_id
            && let Ok(value) = HeaderValue::from_str(config.storage.node_id.as_str())
        {
            headers.push((NODE_ID_HEADER, value));
        }
        NodeInfo {
            api_version: config.api_version.clone(),
            storage_type: match config.storage.place {
                StoragePlace::Folder { .. } => "raft",
                StoragePlace::Memory => "inmem",
            },
            prometheus: config.telemetry.prometheus,
            headers,
            configuration: config.shown(),
            started: clock.now(),
            clock,
            leading: Leading::default(),
            in_flight: InFlight::default(),
            metrics: Metrics::default(),
            traffic: Traffic::default(),
            monitor: Monitor::default(),
            certificates: Certificates::default(),
            locations: Locations::default(),
            outbound: HttpOutbound::new(config.outbound.clone(), config.seal.hsm_keys().cloned().collect()),
            operator_outbound: OperatorOutbound::new(&config.outbound),
            audit_spools: None,
            audit_devices: config.audit_devices.clone(),
            leader_peer: None,
            witness_identity: None,
        }
    }

    /// Ends this node's sessions for the keys in HSMs.
    pub(crate) fn log_out_of_hsms(&self) {
        self.outbound.log_out_of_hsms();
    }

    /// The same, with the traces that may be followed.
    pub(crate) fn with_monitor(self, monitor: Monitor) -> NodeInfo {
        NodeInfo { monitor, ..self }
    }

    /// The same, with a way to the leader's counters.
    pub(crate) fn with_leader(self, leader_peer: LeaderPeer) -> NodeInfo {
        NodeInfo { leader_peer: Some(leader_peer), ..self }
    }

    /// Signs what it has seen of audit logs.
    pub(crate) fn with_witness_identity(self, witness_identity: Option<service::WitnessIdentity>) -> NodeInfo {
        NodeInfo { witness_identity, ..self }
    }

    /// The same, with a place for records that wait for the sinks of audit devices.
    pub(crate) fn with_audit_spools(self, audit_spools: Arc<AuditSpools>) -> NodeInfo {
        NodeInfo { audit_spools: Some(audit_spools), ..self }
    }

    /// The Vault-like version that clients are told.
    pub fn api_version(&self) -> &str {
        &self.api_version
    }

    /// `raft` or `inmem`.
    pub fn storage_type(&self) -> &'static str {
        self.storage_type
    }

    /// When this process started.
    pub fn started(&self) -> Timestamp {
        self.started
    }

    /// Since when this node leads; `None` while it does not.
    pub fn leading_since(&self) -> Option<Timestamp> {
        self.leading.since()
    }

    pub(crate) fn leading(&self) -> &Leading {
        &self.leading
    }

    /// Of which certificates it tells.
    pub(crate) fn certificates(&self) -> &Certificates {
        &self.certificates
    }

    /// Where callers are.
    pub(crate) fn locations(&self) -> &Locations {
        &self.locations
    }

    /// The registry, to be given further sources.
    pub fn metrics(&self) -> &Metrics {
        &self.metrics
    }

    /// All metrics. `format`: the query parameter of that name; `accept`: the header.
    ///
    /// # Errors
    /// See [`MetricsError`].
    pub fn render_metrics(&self, format: Option<&str>, accept: Option<&str>) -> Result<RenderedMetrics, MetricsError> {
        let format = match (format.unwrap_or_default(), accept.unwrap_or_default()) {
            ("prometheus", _) => MetricsFormat::Prometheus,
            ("", accept) if accept.contains("application/openmetrics-text") || accept.contains("prometheus/telemetry") => {
                MetricsFormat::Prometheus
            }
            ("", _) => MetricsFormat::Json,
            (other, _) => return Err(MetricsError::UnknownFormat(other.chars().take(40).collect())),
        };
        if format == MetricsFormat::Prometheus && !self.prometheus {
            return Err(MetricsError::PrometheusOff);
        }
        let now = self.clock.now();
        let mut scrape = self.metrics.scrape();
        scrape.gauge("vault_core_in_flight_requests", "Requests under way.", &[], self.in_flight.count() as f64);
        scrape.gauge("process_start_time_seconds", "When the process started, in seconds since 1970.", &[], self.started.0 as f64 / 1000.0);
        self.traffic.measure(&mut scrape);
        self.certificates.measure(&mut scrape);
        host::measure_process(&mut scrape);
        Ok(match format {
            MetricsFormat::Prometheus => RenderedMetrics { media_type: PROMETHEUS_MEDIA_TYPE, body: scrape.to_prometheus() },
            MetricsFormat::Json => {
                let body = scrape.to_json(&rfc3339(now), now.since(self.started)).to_string();
                RenderedMetrics { media_type: HeaderValue::from_static("application/json"), body }
            }
        })
    }

    /// Lists a request while it is under way.
    pub(crate) fn observe(&self, id: RequestId, remote: Option<SocketAddr>, method: &Method, uri: &Uri) -> Observed<'_> {
        let listed = self.in_flight.enter(id, self.clock.now(), remote, method, uri);
        Observed { node_info: self, _listed: listed }
    }

    /// The machine, as `sys/host-info` shows it. What the system does not tell is left out. Reads a few files of `/proc`.
    pub fn host_info(&self) -> Value {
        host::info(&rfc3339(self.clock.now()))
    }

    /// The requests under way by id, as `sys/in-flight-req` shows them; of a path only what names the mount.
    pub fn in_flight(&self) -> Value {
        self.in_flight.to_json()
    }
}

/// A request under way. It is listed until this is dropped.
pub(crate) struct Observed<'a> {
    node_info: &'a NodeInfo,
    _listed: in_flight::Listed<'a>,
}

impl Observed<'_> {
    /// Counts the answer, and names the node in it.
    pub(crate) fn answered(self, mut response: Response) -> Response {
        let node_info = self.node_info;
        node_info.metrics.answered(response.status());
        for (name, value) in &node_info.headers {
            response.headers_mut().insert(name, value.clone());
        }
        response
    }
}

/// `GET /v1/sys/metrics` where the listener serves it without a token.
pub(crate) fn serve_metrics(node_info: &NodeInfo, request: &Request) -> Response {
    if !matches!(*request.method(), Method::GET | Method::HEAD) {
        return (http::StatusCode::METHOD_NOT_ALLOWED, [(http::header::ALLOW, "GET,HEAD")]).into_response();
    }
    let parameters = request.uri().query().unwrap_or_default().split('&');
    let format = parameters.filter_map(|pair| pair.strip_prefix("format=")).next_back();
    let accept = request.headers().get(http::header::ACCEPT).and_then(|value| value.to_str().ok());
    let (status, media_type, body) = match node_info.render_metrics(format, accept) {
        Ok(rendered) => (http::StatusCode::OK, rendered.media_type, rendered.body),
        Err(error) => {
            let body = serde_json::json!({ "errors": [error.to_string()] }).to_string();
            (http::StatusCode::BAD_REQUEST, HeaderValue::from_static("application/json"), body)
        }
    };
    let mut response = Response::new(axum::body::Body::from(body));
    *response.status_mut() = status;
    response.headers_mut().insert(CONTENT_TYPE, media_type);
    response.headers_mut().insert(CACHE_CONTROL, HeaderValue::from_static("no-store"));
    response
}

impl service::Node for NodeInfo {
    fn locate(&self, address: IpAddr) -> Option<service::Location> {
        self.locations.find(address)
    }

    fn outbound(&self) -> &dyn Outbound {
        &self.outbound
    }

    fn operator_outbound(&self) -> &dyn Outbound {
        &self.operator_outbound
    }

    fn audit_spools(&self) -> Option<&Arc<AuditSpools>> {
        self.audit_spools.as_ref()
    }

    fn declared_audit_devices(&self) -> &[DeclaredDevice] {
        &self.audit_devices
    }

    fn version(&self) -> String {
        self.api_version.clone()
    }

    fn software(&self) -> service::Software {
        service::Software { version: crate::VERSION.to_owned(), source_date: source_date() }
    }

    fn host_info(&self) -> Value {
        self.host_info()
    }

    fn in_flight(&self) -> Value {
        self.in_flight()
    }

    fn metrics(&self, format: Option<&str>, accept: Option<&str>) -> Result<(String, String), String> {
        let rendered = self.render_metrics(format, accept).map_err(|error| error.to_string())?;
        Ok((rendered.media_type.to_str().unwrap_or("text/plain").to_owned(), rendered.body))
    }

    fn configuration(&self) -> Value {
        self.configuration.clone()
    }

    fn follow_traces(
        &self,
        level: service::TraceLevel,
        format: service::TraceFormat,
    ) -> Option<BoxStream<'static, std::io::Result<bytes::Bytes>>> {
        Some(self.monitor.follow(level, format)?.boxed())
    }

    fn witness_identity(&self) -> Option<&service::WitnessIdentity> {
        self.witness_identity.as_ref()
    }

    fn count(&self, counted: service::Counted<'_>) {
        self.traffic.count(counted);
    }

    fn count_at_leader(&self, request: CountRequest) -> BoxFuture<'_, Option<CountResponse>> {
        Box::pin(async move { self.leader_peer.as_ref()?.count(request).await })
    }

    fn report_activity(&self, report: ActivityReport) -> BoxFuture<'_, Option<ActivityResponse>> {
        Box::pin(async move { self.leader_peer.as_ref()?.report(report).await })
    }

    fn members(&self) -> u64 {
        self.leader_peer.as_ref().map_or(1, LeaderPeer::members)
    }

    fn routes(&self) -> Vec<backend::route::Outline> {
        backend::route::outlines(crate::http::SYSTEM_ROUTES)
    }
}

/// When the sources of this build are from: seconds since 1970, where the builder says it (reproducible-builds.org). The time of
/// the build itself is not in it, so that it can be repeated.
const SOURCE_DATE: Option<&str> = option_env!("SOURCE_DATE_EPOCH");

/// As clients read it; empty when the builder did not say.
pub(crate) fn source_date() -> String {
    let seconds = SOURCE_DATE.and_then(|text| text.parse::<u64>().ok());
    seconds.map_or_else(String::new, |seconds| rfc3339(Timestamp(seconds.saturating_mul(1000))))
}

/// As Go writes times. A time after the year 9999 shows as the last one in it.
pub(crate) fn rfc3339(time: Timestamp) -> String {
    let milliseconds = i64::try_from(time.0).unwrap_or(i64::MAX);
    jiff::Timestamp::from_millisecond(milliseconds).unwrap_or(jiff::Timestamp::MAX).to_string()
}

/// The seals that this node was told to use, at each scrape.
pub(crate) fn measure_seals(scrape: &mut Scrape, seals: &[barrier::SealHealth]) {
    let failing = seals.iter().filter(|seal| seal.failing_since.is_some()).count();
    scrape.gauge("conclave_seals_failing", "Seals besides the shares that failed when this node called them last.", &[], failing as f64);
}

/// What the floors below know, at each scrape.
pub(crate) fn measure_node(scrape: &mut Scrape, raft: &raft::Raft, is_open: bool, is_locked: bool, traces_lost: u64) {
    let status = raft.status();
    let leads = status.role == raft::Role::Leader;
    let index = |index: Option<types::Index>| index.map_or(0, |index| index.0);
    let (committed, applied) = (index(status.committed), index(status.applied));
    scrape.gauge("vault_core_unsealed", "1 while the barrier of this node is open.", &[], f64::from(u8::from(is_open)));
    scrape.gauge("vault_core_active", "1 while this node leads.", &[], f64::from(u8::from(leads)));
    scrape.gauge("vault_raft_storage_stats_commit_index", "The newest entry that is committed.", &[], committed as f64);
    scrape.gauge("vault_raft_storage_stats_applied_index", "The newest entry that is applied.", &[], applied as f64);
    let pending = committed.saturating_sub(applied) as f64;
    scrape.gauge("vault_raft_storage_stats_fsm_pending", "Entries that are committed and not applied.", &[], pending);
    scrape.gauge("vault_raft_peers", "Members of the cluster.", &[], status.members.len() as f64);
    scrape.gauge("conclave_raft_term", "Raft's term.", &[], status.term.0 as f64);
    scrape.gauge("conclave_raft_has_leader", "1 while this node knows a leader.", &[], f64::from(u8::from(status.leader.is_some())));
    let level = raft.feature_level().0;
    scrape.gauge("conclave_feature_level", "The cluster's feature level, as this node has applied it.", &[], f64::from(level));
    let highest = raft.feature_levels().max.0;
    scrape.gauge("conclave_feature_level_max", "The highest feature level that this node's release knows.", &[], f64::from(highest));
    measure_raft(scrape, &status, &raft.gauges());
    if let Some(members) = raft.members_here() {
        let help = "At the leader: 1 while all members are well.";
        scrape.gauge("vault_autopilot_healthy", help, &[], f64::from(u8::from(members.is_healthy())));
        let help = "At the leader: how many more voters may fail before the cluster does.";
        scrape.gauge("vault_autopilot_failure_tolerance", help, &[], members.failure_tolerance() as f64);
    }
    let stats = raft.log_stats();
    scrape.gauge("conclave_log_segments", "Segments of the log.", &[], stats.segments as f64);
    scrape.gauge("conclave_log_queued_bytes", "Bytes that wait to be written to the log.", &[], stats.queued_bytes as f64);
    scrape.counter("conclave_log_syncs_total", "Syncs of the log.", &[], stats.syncs);
    scrape.seconds("conclave_log_sync_seconds_total", "Time that the syncs of the log took, in seconds.", stats.sync_time.as_secs_f64());
    scrape.counter("conclave_log_frames_total", "Frames written to the log.", &[], stats.frames);
    scrape.counter("conclave_log_written_bytes_total", "Bytes written to the log.", &[], stats.bytes_written);
    scrape.counter("conclave_trace_lines_lost_total", "Lines of the trace that nobody read in time.", &[], traces_lost);
    let locked = "1 while the process's memory is locked, so that no key is swapped out.";
    scrape.gauge("conclave_memory_locked", locked, &[], f64::from(u8::from(is_locked)));
    scrape.gauge("conclave_build_info", "1; the labels tell the software's version.", &[("version", crate::VERSION)], 1.0);
}

/// Where this node and the others are, and how large what they hold is.
fn measure_raft(scrape: &mut Scrape, status: &raft::Status, gauges: &raft::Gauges) {
    for (role, name) in [
        (raft::Role::Leader, "leader"),
        (raft::Role::Follower, "follower"),
        (raft::Role::Candidate, "candidate"),
        (raft::Role::Learner, "learner"),
    ] {
        let is = f64::from(u8::from(status.role == role));
        scrape.gauge("conclave_raft_role", "1 for what this node does in Raft.", &[("role", name)], is);
    }
    let voters = status.members.iter().filter(|member| member.voter).count();
    scrape.gauge("conclave_raft_voters", "Members that vote.", &[], voters as f64);
    let index = |index: Option<types::Index>| index.map_or(0, |index| index.0);
    scrape.gauge("conclave_raft_last_index", "The newest entry in the log.", &[], index(gauges.last) as f64);
    scrape.gauge("conclave_raft_purged_index", "The newest entry that is in the log no more.", &[], index(gauges.purged) as f64);
    scrape.gauge("conclave_snapshot_index", "The newest entry in the kept snapshot; 0 without one.", &[], index(gauges.snapshot) as f64);
    scrape.gauge("conclave_table_keys", "Keys in the table.", &[], gauges.table_keys as f64);
    if let Some(free) = gauges.disk_free_bytes {
        scrape.gauge("conclave_disk_free_bytes", "Bytes that may still be written to the disk of the data folder.", &[], free as f64);
    }
    let full = "1 while the disk has so little room that no writes are taken.";
    scrape.gauge("conclave_disk_full", full, &[], f64::from(u8::from(gauges.disk_is_full)));
    let help = "Proposals and log entries that this node refused, as no member with the cluster's keys has made them.";
    scrape.counter("conclave_unproven_proposals_total", help, &[], gauges.unproven);
    if let Some(silence) = gauges.quorum_silence {
        let help = "At the leader: seconds since a quorum has answered it.";
        scrape.gauge("conclave_raft_quorum_silence_seconds", help, &[], silence.as_secs_f64());
    }
    for follower in &gauges.followers {
        let labels = [("member", follower.id.as_str())];
        let lag = index(gauges.last).saturating_sub(index(follower.matched));
        scrape.gauge("conclave_raft_member_lag", "At the leader: entries that a member lacks.", &labels, lag as f64);
        if let Some(silence) = follower.silence {
            let help = "At the leader: seconds since a member has answered it.";
            scrape.gauge("conclave_raft_member_silence_seconds", help, &labels, silence.as_secs_f64());
        }
    }
}

/// What takes this node's disk, at each scrape.
pub(crate) fn measure_space(scrape: &mut Scrape, raft: &raft::Raft) {
    let raft::Sizes { live, log, table, snapshot } = raft.sizes();
    for (name, help, bytes) in [
        ("conclave_storage_live_bytes", "Bytes of all names and values, as ciphertext: what the rest is in proportion to.", live),
        ("conclave_storage_log_bytes", "Bytes of the disk that the log takes.", log),
        ("conclave_storage_table_bytes", "Bytes of the disk that the table takes.", table),
        ("conclave_storage_snapshot_bytes", "Bytes of the disk that the kept snapshot takes.", snapshot),
    ] {
        scrape.gauge(name, help, &[], bytes as f64);
    }
    let check = raft.last_check();
    let index = check.as_ref().map_or(0, |check| check.index.0);
    scrape.gauge("conclave_check_index", "The entry at which replicas were compared last; 0 before.", &[], index as f64);
    for (member, disagrees) in check.as_ref().map(raft::disagreeing).unwrap_or_default() {
        let help = "1 for a member that held another state than the majority when they were compared last.";
        scrape.gauge("conclave_check_divergent", help, &[("member", member.as_str())], f64::from(u8::from(disagrees)));
    }
    let help = "1 if replicas held different states when they were compared last.";
    let is_divergent = check.as_ref().is_some_and(raft::Check::is_divergent);
    scrape.gauge("conclave_check_divergence", help, &[], f64::from(u8::from(is_divergent)));
    let scrubbed = raft.scrubbed().unwrap_or_default();
    let help = "How much of its files was not as it was written, when this node read them all last.";
    scrape.gauge("conclave_scrub_faults", help, &[], scrubbed.faults as f64);
    let help = "How much of that was not mended while the node ran.";
    scrape.gauge("conclave_scrub_faults_unmended", help, &[], scrubbed.unmended as f64);
    let help = "When this node has last read all its own files once more, in seconds since 1970; 0 before.";
    scrape.gauge("conclave_scrub_last_complete_timestamp_seconds", help, &[], scrubbed.at.0 as f64 / 1000.0);
    let rejoining = "1 while this node has lost what it had, and does not vote until it has caught up.";
    scrape.gauge("conclave_raft_rejoining", rejoining, &[], f64::from(u8::from(raft.is_rejoining())));
}

/// What there is to say of this node's journal, at each scrape. `joined`: the last entry in the audit log, while the node is open.
pub(crate) fn measure_journal(scrape: &mut Scrape, journal: &dyn barrier::Journal, joined: Option<u64>) {
    scrape.gauge("conclave_journal_entries", "The number of the journal's last entry.", &[], journal.last() as f64);
    let help = "Acts on the cluster's keys that could not be written to the journal.";
    scrape.counter("conclave_journal_failures_total", help, &[], journal.failures());
    if let Some(joined) = joined {
        scrape.gauge("conclave_journal_joined", "The last of the journal's entries that is in the audit log.", &[], joined as f64);
    }
}

/// How the schedules of snapshots go.
pub(crate) fn measure_snapshots(scrape: &mut Scrape, figures: service::SnapshotFigures) {
    let seconds = |time: types::Timestamp| time.0 as f64 / 1000.0;
    let help = "When the newest scheduled snapshot was made, in seconds since 1970; 0 without one.";
    scrape.gauge("conclave_snapshot_last_saved_timestamp_seconds", help, &[], seconds(figures.saved));
    let help = "When the newest snapshot was made that a restore drill has found good, in seconds since 1970; 0 without one.";
    scrape.gauge("conclave_snapshot_last_restorable_timestamp_seconds", help, &[], seconds(figures.restorable));
    let help = "Scheduled snapshots and drills in vain since the last good ones, of all schedules together.";
    scrape.gauge("conclave_snapshot_schedules_failing", help, &[], figures.failing as f64);
}

/// What quotas have refused.
pub(crate) fn measure_quotas(scrape: &mut Scrape, refusals: &service::QuotaRefusals) {
    for ((kind, name), count) in refusals {
        let (metric, help) = match kind {
            service::QuotaKind::RateLimit => ("vault_quota_rate_limit_violation", "Requests that a rate-limit quota refused."),
            service::QuotaKind::LeaseCount => ("vault_quota_lease_count_violation", "Requests that a lease-count quota refused."),
            service::QuotaKind::DryRun => ("conclave_quota_dry_run_violation", "Requests that a quota with dry_run would have refused."),
        };
        scrape.counter(metric, help, &[("name", name)], *count);
    }
}

/// Alerts, at the leader; and what alerts may have missed.
pub(crate) fn measure_alerts(scrape: &mut Scrape, open: &BTreeMap<String, u64>, lost_reports: u64) {
    for (severity, count) in open {
        let help = "At the leader: alerts about unusual use of secrets that are open.";
        scrape.gauge("conclave_alerts_open", help, &[("severity", severity)], *count as f64);
    }
    let help = "Reports about requests that no leader took in time: alerts may be missing.";
    scrape.counter("conclave_alert_reports_lost", help, &[], lost_reports);
}

/// What the clocks of the members say, at the leader.
pub(crate) fn measure_clocks(scrape: &mut Scrape, clocks: &[service::MemberClock]) {
    for clock in clocks {
        let Some(ahead_ms) = clock.ahead_ms else { continue };
        let help = "At the leader: by how many seconds a member's clock is ahead of the leader's.";
        scrape.gauge("conclave_member_clock_ahead_seconds", help, &[("member", clock.node_id.as_str())], ahead_ms as f64 / 1000.0);
    }
}

/// How many tokens and leases there are, at the node that counts them.
pub(crate) fn measure_usage_counts(scrape: &mut Scrape, usage_counts: service::UsageCounts) {
    let help = "At the leader: service tokens that are kept, counted once a minute.";
    scrape.gauge("vault_token_count", help, &[], usage_counts.tokens as f64);
    let help = "At the leader: leases that will end, those of tokens too, counted once a minute.";
    scrape.gauge("vault_expire_num_leases", help, &[], usage_counts.leases as f64);
    let help = "At the leader: leases that have ended and that could not be undone yet, counted once a minute.";
    scrape.gauge("vault_expire_num_irrevocable_leases", help, &[], usage_counts.irrevocable_leases as f64);
    for state in ["ok", "failing", "overdue", "waiting", "paused"] {
        let help = "At the leader: rotated secrets by state, counted once a minute. waiting: for a person.";
        let count = usage_counts.rotations.get(state).copied().unwrap_or_default();
        scrape.gauge("conclave_rotations", help, &[("state", state)], count as f64);
    }
}

/// What this node has seen of audit logs, at each scrape.
pub(crate) fn measure_audit_logs(scrape: &mut Scrape, faults: usize) {
    let help = "Audit logs, of any node, that do not continue what this node has seen of them.";
    scrape.gauge("conclave_audit_log_faults", help, &[], faults as f64);
}

/// What the sinks of audit devices have yet to get, at each scrape.
pub(crate) fn measure_sinks(scrape: &mut Scrape, sinks: &[service::SinkLag]) {
    for sink in sinks {
        let device = &[("device", sink.device.as_str())][..];
        scrape.gauge(
            "conclave_audit_sink_lag_records",
            "Audit records that wait to be sent to the device's sink.",
            device,
            sink.records as f64,
        );
        scrape.gauge("conclave_audit_sink_lag_bytes", "Disk space of the audit records that wait to be sent.", device, sink.bytes as f64);
        scrape.gauge(
            "conclave_audit_sink_lag_seconds",
            "How long the oldest audit record has waited to be sent.",
            device,
            sink.age.as_secs_f64(),
        );
        scrape.counter(
            "conclave_audit_sink_failures_total",
            "Failed attempts to send audit records. They are repeated.",
            device,
            sink.failures,
        );
        scrape.gauge(
            "conclave_audit_sink_unconfirmed_records",
            "Audit records that were sent and may still be lost, because the sink confirms nothing. They are sent again if the connection fails.",
            device,
            sink.unconfirmed as f64,
        );
        let help = "Audit records that a sink refused, usually for their size. It got a short note of each.";
        scrape.counter("conclave_audit_sink_shortened_total", help, device, sink.shortened);
    }
}

/// What the service counts since this node was opened, at each scrape.
pub(crate) fn measure_service(scrape: &mut Scrape, audit: &service::AuditFailures, jobs: service::JobCounts) {
    scrape.counter(
        "vault_audit_log_request_failure",
        "Requests that no audit device recorded, and that were refused.",
        &[],
        audit.requests,
    );
    scrape.counter(
        "vault_audit_log_response_failure",
        "Answers that no audit device recorded, and that were not told.",
        &[],
        audit.responses,
    );
    for (device, failures) in &audit.devices {
        let help = "Records that a device did not take, whether another did or not.";
        scrape.counter("conclave_audit_device_failures_total", help, &[("device", device)], *failures);
    }
    scrape.counter(
        "conclave_chores_done_total",
        "Jobs that this node did while it led: ends of tokens and leases, and clearing up.",
        &[],
        jobs.done,
    );
    scrape.counter("conclave_chores_failed_total", "Failed background job attempts. Failed jobs are retried.", &[], jobs.failed);
}
