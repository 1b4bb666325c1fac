//! `sys/mounts`, `sys/auth`, `sys/internal/ui/mounts`: creates, reads, tunes and deletes mounts.
//!
//! Always: a deleted mount disappears at once, on all nodes, and a job that is planned in the same batch erases its records.
//! A setting is stored and has its effect, or is rejected.

use std::collections::BTreeMap;
use std::sync::Arc;
use std::time::Duration;

use backend::route::{Field, FieldKind};
use backend::{Answer, Class, Error, Fields, FromRequest, Operation, Outcome, ParameterGroup, RoutedRequest, request};
use barrier::Plan;
use engine::kv::Version;
use proto::stored::chore::Task;
use proto::{http, stored};
use serde_json::{Map, Value, json};
use types::Path;
use types::capability::Capability;

use crate::auth::lockout::{LOCKOUT_MAX, LockoutSettings};
use crate::mount::{Mount, MountTable};
use crate::namespace::Namespace;
use crate::outcome::{Scope, ServiceContext, Settings, SystemRoute, delete, read, write};
use crate::{job_queue, managed, registry};

/// Names in one of a mount's lists, at most.
const NAMES_MAX: usize = 256;
/// Bytes of a mount's path, at most.
const PATH_BYTES_MAX: usize = 512;
/// Bytes of a description, an option or a name in a list, at most.
const TEXT_BYTES_MAX: usize = 4096;
/// Options of one mount, at most.
const OPTIONS_MAX: usize = 64;

request! {
    /// Reads all mounts of secret engines.
    struct ReadSecretMounts {}

    /// Reads all mounts of auth methods.
    struct ReadAuthMounts {}

    /// Reads a mount.
    struct ReadMount {
        whole path: MountPath,
    }

    /// Mounts a secret engine or an auth method.
    struct WriteMount {
        whole path: MountPath,
        group mount: NewMount,
    }

    /// Deletes a mount. Its tokens and leases end, and its records are erased.
    struct DeleteMount {
        whole path: MountPath,
    }

    /// Reads the effective settings.
    struct ReadTuning {
        whole path: MountPath,
    }

    /// Changes the given settings.
    struct WriteTuning {
        whole path: MountPath,
        group tuning: Tuning,
    }

    /// Reads the mounts that the caller can use.
    struct ReadVisibleMounts {}

    /// Reads the mount that serves a path.
    struct ReadMountOf {
        path path: Path,
    }
}

const MOUNT_PATH: &[Field] = &[Field::required("path", FieldKind::Text, "The mount's path.")];

/// The routes of mounts.
pub(super) const ROUTES: &[SystemRoute] = &[
    SystemRoute::new("mounts", "Mounts of secret engines.", &[], &[read::<ReadSecretMounts>()]),
    SystemRoute::new(
        "mounts/{path...}",
        "A secret engine's mount.",
        MOUNT_PATH,
        &[read::<ReadMount>(), write::<WriteMount>(), delete::<DeleteMount>()],
    ),
    SystemRoute::new("mounts/{path...}/tune", "A mount's settings.", MOUNT_PATH, &[read::<ReadTuning>(), write::<WriteTuning>()]),
    SystemRoute::new("auth", "Mounts of auth methods.", &[], &[read::<ReadAuthMounts>()]),
    SystemRoute::new(
        "auth/{path...}",
        "An auth method's mount.",
        MOUNT_PATH,
        &[read::<ReadMount>(), write::<WriteMount>(), delete::<DeleteMount>()],
    )
    .sudo(),
    SystemRoute::new("auth/{path...}/tune", "An auth method's settings.", MOUNT_PATH, &[read::<ReadTuning>(), write::<WriteTuning>()])
        .sudo(),
    SystemRoute::new(
        "internal/ui/mounts",
        "The mounts below which the token has any capability. Without a token, those that are visible to everybody.",
        &[],
        &[read::<ReadVisibleMounts>()],
    )
    .public(),
    // For every token, whatever its policies: they decide what is shown.
    SystemRoute::new(
        "internal/ui/mounts/{path...}",
        "The mount that serves a path, for callers that have any capability below the mount.",
        &[Field::required("path", FieldKind::Text, "Any path.")],
        &[read::<ReadMountOf>()],
    )
    .public(),
];

/// The mount that the request's path names.
struct MountPath {
    /// As the table has it: those of auth methods begin with `auth/`.
    path: String,
    /// Whether the request's path begins with `auth/`, not with `mounts/`, which also serves auth methods, as `mounts/auth/…`.
    is_below_auth: bool,
}

impl FromRequest for MountPath {
    fn read(request: &RoutedRequest<'_>) -> Result<MountPath, Error> {
        let is_below_auth = request.path.starts_with(["auth"]);
        let prefix = if is_below_auth { "auth/" } else { "" };
        Ok(MountPath { path: format!("{prefix}{}/", request.captures.text("path")), is_below_auth })
    }
}

impl MountPath {
    /// Checks that a caller of `mounts/auth/…/tune`, which Vault's CLI uses, has the capability at `auth/…/tune` too.
    fn check_permission(&self, scope: &Scope<'_>, capability: Capability) -> Result<(), Error> {
        if self.is_below_auth || !self.path.starts_with("auth/") {
            return Ok(());
        }
        let policy = scope.caller_policy()?.ok_or(Error::Denied)?;
        let own = Path::parse(&format!("sys/{}tune", self.path)).map_err(|_| Error::Malformed)?;
        let own = scope.full_paths(&own)?.0;
        let granted = policy.acl().capabilities(&own);
        let is_granted =
            granted == ["root"] || [capability, Capability::Sudo].iter().all(|capability| granted.contains(&capability.as_str()));
        if !is_granted {
            return Err(Error::Denied);
        }
        policy.acl().count_use_at(&own);
        Ok(())
    }
}

/// How a mount is shown.
fn shown(mount: &Mount, namespace: &Namespace) -> Value {
    let is_own = matches!(mount.kind.as_str(), "system" | "token" | "cubbyhole" | "identity");
    let kind = if is_own && !namespace.is_root() { format!("ns_{}", mount.kind) } else { mount.kind.clone() };
    let shown = http::Mount {
        kind,
        description: mount.description.clone(),
        accessor: mount.accessor.clone(),
        config: http::MountConfig {
            default_lease_ttl: mount.lease_ttl_default_s,
            max_lease_ttl: mount.lease_ttl_max_s,
            force_no_cache: mount.force_no_cache,
        },
        options: if mount.options.is_empty() { None } else { Some(mount.options.clone()) },
        local: mount.kind == "cubbyhole",
        seal_wrap: mount.kind == "system",
        external_entropy_access: false,
        uuid: mount.uuid.clone(),
        plugin_version: String::new(),
        running_plugin_version: String::new(),
        running_sha256: String::new(),
        deprecation_status: if is_own { String::new() } else { "supported".into() },
    };
    let mut shown = serde_json::to_value(shown).expect("a mount is plain data");
    let config = shown["config"].as_object_mut().expect("it was made so");
    settings(mount, config);
    if let Some(lockout) = &mount.user_lockout {
        config.insert("user_lockout_config".into(), Value::Object(shown_lockout(lockout)));
    }
    shown
}

/// The settings that are shown alike in a mount's `config` and in its tuning, those that say anything.
fn settings(mount: &Mount, shown: &mut Map<String, Value>) {
    if mount.is_auth() {
        shown.insert("token_type".into(), json!(if mount.token_type.is_empty() { "default-service" } else { &mount.token_type }));
    }
    if !mount.listing_visibility.is_empty() {
        shown.insert("listing_visibility".into(), json!(mount.listing_visibility));
    }
    for (name, list) in [
        ("audit_non_hmac_request_keys", &mount.audit_non_hmac_request_keys),
        ("audit_non_hmac_response_keys", &mount.audit_non_hmac_response_keys),
        ("passthrough_request_headers", &mount.passthrough_request_headers),
        ("allowed_response_headers", &mount.allowed_response_headers),
        ("allowed_managed_keys", &mount.allowed_managed_keys),
    ] {
        if !list.is_empty() {
            shown.insert(name.into(), json!(list));
        }
    }
}

fn shown_lockout(lockout: &stored::UserLockout) -> Map<String, Value> {
    Map::from_iter([
        ("user_lockout_threshold".into(), json!(lockout.threshold)),
        ("user_lockout_duration".into(), json!(lockout.duration_s)),
        ("user_lockout_counter_reset_duration".into(), json!(lockout.counter_reset_s)),
        ("user_lockout_disable".into(), json!(lockout.disabled)),
    ])
}

/// The settings as they work.
fn tuning(mount: &Mount, system: &Settings) -> Value {
    let (default, max) = mount.lease_ttls(system);
    let mut shown = Map::from_iter([
        ("description".into(), json!(mount.description)),
        ("default_lease_ttl".into(), json!(default.as_secs())),
        ("max_lease_ttl".into(), json!(max.as_secs())),
        ("force_no_cache".into(), json!(mount.force_no_cache)),
    ]);
    if !mount.options.is_empty() {
        shown.insert("options".into(), json!(mount.options));
    }
    settings(mount, &mut shown);
    shown.extend(mount.user_lockout.as_ref().map(shown_lockout).unwrap_or_default());
    Value::Object(shown)
}

fn listing(scope: &Scope<'_>, auth: bool) -> Result<Map<String, Value>, Error> {
    let table = scope.records.mounts(&scope.namespace)?;
    let part = table.iter().filter(|mount| mount.is_auth() == auth);
    Ok(part.map(|mount| (mount.shown_path().to_owned(), shown(mount, &scope.namespace))).collect())
}

#[boxed::boxed]
impl Operation<ServiceContext> for ReadSecretMounts {
    async fn plan(&self, scope: &Scope<'_>) -> Result<Outcome, Error> {
        Ok(Outcome::data(&listing(scope, false)?))
    }
}

#[boxed::boxed]
impl Operation<ServiceContext> for ReadAuthMounts {
    async fn plan(&self, scope: &Scope<'_>) -> Result<Outcome, Error> {
        Ok(Outcome::data(&listing(scope, true)?))
    }
}

#[boxed::boxed]
impl Operation<ServiceContext> for ReadMount {
    async fn plan(&self, scope: &Scope<'_>) -> Result<Outcome, Error> {
        let MountPath { path, is_below_auth } = &self.path;
        if let Some(mount) = scope.records.mounts(&scope.namespace)?.find(path) {
            return Ok(Outcome::data(&shown(mount, &scope.namespace)));
        }
        let problem = if *is_below_auth { "No auth engine" } else { "No secret engine mount" };
        Err(Error::Invalid(format!("{problem} at {}", path.strip_prefix("auth/").unwrap_or(path))))
    }
}

#[boxed::boxed]
impl Operation<ServiceContext> for ReadTuning {
    async fn plan(&self, scope: &Scope<'_>) -> Result<Outcome, Error> {
        self.path.check_permission(scope, Capability::Read)?;
        match scope.records.mounts(&scope.namespace)?.find(&self.path.path) {
            Some(mount) => Ok(Outcome::data(&tuning(mount, scope.settings))),
            None => Err(Error::Invalid(format!("cannot fetch sysview for path {:?}", self.path.path))),
        }
    }
}

/// The path of a mount from the root namespace on.
fn full_path(mount: &Mount, namespace: &Namespace) -> Result<Path, Error> {
    let path = Path::parse(&mount.path).map_err(|_| Error::Malformed)?;
    namespace.path.join(&path).map_err(|_| Error::Malformed)
}

#[boxed::boxed]
impl Operation<ServiceContext> for ReadVisibleMounts {
    async fn plan(&self, scope: &Scope<'_>) -> Result<Outcome, Error> {
        let policy = scope.caller_policy()?;
        let (mut auth, mut secret) = (Map::new(), Map::new());
        for mount in scope.records.mounts(&scope.namespace)?.iter() {
            let is_public = mount.listing_visibility == "unauth";
            let value = match &policy {
                Some(policy) if is_public || policy.acl().grants_below(&full_path(mount, &scope.namespace)?) => {
                    shown(mount, &scope.namespace)
                }
                None if is_public => {
                    let options = (!mount.options.is_empty()).then_some(&mount.options);
                    json!({ "type": mount.kind, "description": mount.description, "options": options })
                }
                _ => continue,
            };
            let part = if mount.is_auth() { &mut auth } else { &mut secret };
            part.insert(mount.shown_path().to_owned(), value);
        }
        Ok(Outcome::data(&json!({ "auth": auth, "secret": secret })))
    }
}

/// Clients send it before each KV request.
#[boxed::boxed]
impl Operation<ServiceContext> for ReadMountOf {
    async fn plan(&self, scope: &Scope<'_>) -> Result<Outcome, Error> {
        let policy = scope.caller_policy()?.ok_or(Error::Denied)?;
        // The path may lead through namespaces.
        let (mut namespace, mut rest) = (Arc::clone(&scope.namespace), self.path.clone());
        loop {
            if let Some(route) = scope.records.mounts(&namespace)?.route(&rest) {
                let full_path = full_path(&route.mount, &namespace)?;
                if !policy.acl().grants_below(&full_path) {
                    break;
                }
                let mut data = shown(&route.mount, &namespace);
                let within = namespace.path.strip_prefix(&scope.namespace.path).ok_or(Error::Malformed)?;
                data["path"] = if within.is_root() {
                    json!(route.mount.shown_path())
                } else {
                    json!(format!("{}/{}", within.as_str(), route.mount.shown_path()))
                };
                return Ok(Outcome::data(&data));
            }
            match scope.records.inner_namespace(&namespace, &rest)? {
                Some(inner) => (namespace, rest) = inner,
                None => break,
            }
        }
        let path = self.path.as_folder();
        Err(Error::Forbidden(format!(
            "preflight capability check returned 403, please ensure client's policies grant access to path {:?}",
            path.as_str()
        )))
    }
}

/// Where settings are read from.
#[derive(Clone, Copy, PartialEq, Eq)]
enum Source {
    /// The body of a request: what else it has is no setting, and is ignored with a warning.
    Body,
    /// The member `config` of a new mount: each of its members is a setting, or meant to be one.
    Config,
}

/// What may be said of a mount when it is made or tuned. `None`: stays as it is.
#[derive(Default)]
struct Tuning {
    lease_ttl_default: Option<Duration>,
    lease_ttl_max: Option<Duration>,
    description: Option<String>,
    options: Option<BTreeMap<String, String>>,
    force_no_cache: Option<bool>,
    listing_visibility: Option<String>,
    lists: [Option<Vec<String>>; 5],
    token_type: Option<String>,
    user_lockout: Option<LockoutTuning>,
}

/// As [`Tuning`], of the lock-out.
#[derive(Default)]
struct LockoutTuning {
    threshold: Option<u64>,
    duration: Option<Duration>,
    counter_reset: Option<Duration>,
    disabled: Option<bool>,
}

/// Clients send settings with their empty values; such a one need not be understood.
fn asks_for_nothing(value: &Value) -> bool {
    match value {
        Value::Null | Value::Bool(false) => true,
        Value::Bool(true) | Value::Number(_) => false,
        Value::String(text) => matches!(text.as_str(), "" | "0" | "false"),
        Value::Array(values) => values.is_empty(),
        Value::Object(fields) => fields.values().all(asks_for_nothing),
    }
}

fn invalid(text: impl Into<String>) -> Error {
    Error::Invalid(text.into())
}

/// Settings that Vault has and that mean nothing here.
const NOT_TAKEN: [&str; 5] = ["local", "seal_wrap", "external_entropy_access", "plugin_version", "plugin_name"];

/// Why a setting is not taken; for those that Vault has and that mean nothing here, what stands in their place.
fn refusal(name: &str) -> Error {
    let why = match name {
        "local" => "every node has every mount",
        "seal_wrap" | "external_entropy_access" => "there is one seal, for everything",
        "plugin_version" | "plugin_name" => "every engine is built in, in one version",
        _ => "there is no such setting",
    };
    invalid(format!("{name:?} cannot be set: {why} (leave it out)"))
}

/// Refuses settings that are not taken.
fn check_names(fields: &Fields<'_>, source: Source) -> Result<(), Error> {
    let is_setting = |name: &str| Tuning::FIELDS.iter().any(|field| field.name == name && name != "plugin_version");
    let is_refused = |name: &&str| match source {
        Source::Body => NOT_TAKEN.contains(name),
        Source::Config => !is_setting(name),
    };
    let asks = |name: &&str| !fields.value(name).is_none_or(|value| asks_for_nothing(&value));
    match fields.names().filter(is_refused).find(asks) {
        Some(name) => Err(refusal(name)),
        None => Ok(()),
    }
}

/// A duration; `system` is 0. The empty text says nothing: so the CLI sends what is not to be changed.
fn lease_ttl(fields: &Fields<'_>, name: &str) -> Result<Option<Duration>, Error> {
    match fields.text(name) {
        Ok(Some("")) => Ok(None),
        Ok(Some("system")) => Ok(Some(Duration::ZERO)),
        _ => fields
            .duration(name)
            .map_err(|_| invalid(format!(r#"{name} must be a duration: seconds, or a text such as "1h30m", or "system""#))),
    }
}

fn check_text(name: &str, text: &str) -> Result<(), Error> {
    if text.len() > TEXT_BYTES_MAX { Err(invalid(format!("{name} is longer than {TEXT_BYTES_MAX} bytes"))) } else { Ok(()) }
}

/// For people: one line, all of which can be seen.
fn description(fields: &Fields<'_>) -> Result<Option<String>, Error> {
    let Some(text) = fields.text("description")? else { return Ok(None) };
    types::text::check_line(text).map_err(|error| invalid(format!("description: {error}")))?;
    Ok(Some(text.to_owned()))
}

fn check_options(options: Option<&BTreeMap<String, String>>) -> Result<(), Error> {
    let Some(options) = options else { return Ok(()) };
    if options.len() > OPTIONS_MAX {
        return Err(invalid(format!("a mount has at most {OPTIONS_MAX} options")));
    }
    options.iter().try_for_each(|(name, text)| check_text("an option", name).and(check_text("an option", text)))
}

impl ParameterGroup for Tuning {
    const FIELDS: &'static [Field] = &[
        Field::optional("default_lease_ttl", FieldKind::Duration, "The default TTL of leases and tokens. system or 0: the system's."),
        Field::optional("max_lease_ttl", FieldKind::Duration, "Their maximum TTL. system or 0: the system's."),
        Field::optional("description", FieldKind::Text, "A description for people."),
        Field::optional("options", FieldKind::Map, "The engine's own options. kv has version."),
        Field::optional("force_no_cache", FieldKind::Boolean, "Stored and shown. No cache here returns stale data."),
        Field::optional("plugin_version", FieldKind::Text, "Only empty: every engine is built in, in one version."),
        Field::optional(
            "listing_visibility",
            FieldKind::Text,
            "unauth: visible to everybody. hidden: to callers with any capability below it.",
        ),
        Field::optional("audit_non_hmac_request_keys", FieldKind::List, "Members of request bodies that audit records show in clear."),
        Field::optional("audit_non_hmac_response_keys", FieldKind::List, "Members of answers that audit records show in clear."),
        Field::optional("passthrough_request_headers", FieldKind::List, "Headers that the engine can read. No engine uses any yet."),
        Field::optional("allowed_response_headers", FieldKind::List, "Headers that the engine can set. No engine uses any yet."),
        Field::optional("allowed_managed_keys", FieldKind::List, "Names of the keys of sys/managed-keys that the engine may use."),
        Field::optional("token_type", FieldKind::Text, "For auth methods: default-service, default-batch, service or batch."),
        Field::optional(
            "user_lockout_config",
            FieldKind::Map,
            "For approle, ldap, radius and userpass: lockout_threshold, lockout_duration, lockout_counter_reset_duration, lockout_disable.",
        ),
    ];

    fn read(fields: &Fields<'_>) -> Result<Tuning, Error> {
        Tuning::of(fields, Source::Body)
    }
}

impl Tuning {
    /// Reads the members that are settings. Settings of Vault that mean nothing here are refused, unless they ask for nothing.
    fn of(fields: &Fields<'_>, source: Source) -> Result<Tuning, Error> {
        const LISTS: [&str; 5] = [
            "audit_non_hmac_request_keys",
            "audit_non_hmac_response_keys",
            "passthrough_request_headers",
            "allowed_response_headers",
            "allowed_managed_keys",
        ];
        let mut tuning = Tuning {
            lease_ttl_default: lease_ttl(fields, "default_lease_ttl")?,
            lease_ttl_max: lease_ttl(fields, "max_lease_ttl")?,
            description: description(fields)?,
            options: fields.map("options")?,
            // The CLI sends false with every change.
            force_no_cache: fields.boolean("force_no_cache")?.filter(|asked| *asked),
            listing_visibility: fields.text("listing_visibility")?.map(str::to_owned),
            token_type: fields.text("token_type")?.filter(|text| !text.is_empty()).map(str::to_owned),
            ..Tuning::default()
        };
        check_text("description", tuning.description.as_deref().unwrap_or_default())?;
        check_options(tuning.options.as_ref())?;
        if let Some(visibility) = &tuning.listing_visibility
            && !["", "hidden", "unauth"].contains(&visibility.as_str())
        {
            return Err(invalid(format!("invalid listing_visibility {visibility:?} (use \"unauth\" or \"hidden\")")));
        }
        for (list, name) in tuning.lists.iter_mut().zip(LISTS) {
            *list = fields.list(name)?;
            if list.as_ref().is_some_and(|list| list.len() > NAMES_MAX) {
                return Err(invalid(format!("{name} has more than {NAMES_MAX} entries")));
            }
            list.iter().flatten().try_for_each(|text| check_text(name, text))?;
        }
        if let Some(kind) = &tuning.token_type
            && !["default-service", "default-batch", "service", "batch"].contains(&kind.as_str())
        {
            return Err(invalid("invalid value for 'token_type' (use \"default-service\", \"default-batch\", \"service\" or \"batch\")"));
        }
        if fields.value("user_lockout_config").is_some_and(|value| !asks_for_nothing(&value)) {
            tuning.user_lockout = fields.object("user_lockout_config")?.map(|lockout| LockoutTuning::of(&lockout.fields()?)).transpose()?;
        }
        check_names(fields, source)?;
        Ok(tuning)
    }

    /// Changes `mount`; an error text for the caller.
    fn apply(&self, mount: &mut Mount) -> Result<(), String> {
        fn set<T: Clone>(place: &mut T, value: &Option<T>) {
            if let Some(value) = value {
                place.clone_from(value);
            }
        }
        if self.token_type.is_some() && !mount.is_auth() {
            return Err("'token_type' can only be set on auth mounts".into());
        }
        if self.token_type.is_some() && mount.kind == "token" {
            return Err("'token_type' cannot be set for 'token' or 'ns_token' auth mounts".into());
        }
        set(&mut mount.lease_ttl_default_s, &self.lease_ttl_default.map(|ttl| ttl.as_secs()));
        set(&mut mount.lease_ttl_max_s, &self.lease_ttl_max.map(|ttl| ttl.as_secs()));
        set(&mut mount.description, &self.description);
        set(&mut mount.force_no_cache, &self.force_no_cache);
        set(&mut mount.listing_visibility, &self.listing_visibility);
        set(&mut mount.token_type, &self.token_type);
        let [request_keys, response_keys, request_headers, response_headers, managed_keys] = &self.lists;
        set(&mut mount.audit_non_hmac_request_keys, request_keys);
        set(&mut mount.audit_non_hmac_response_keys, response_keys);
        set(&mut mount.passthrough_request_headers, request_headers);
        set(&mut mount.allowed_response_headers, response_headers);
        set(&mut mount.allowed_managed_keys, managed_keys);
        if let Some(tuning) = &self.user_lockout {
            if !mount.is_auth() || registry::backend_of(mount).is_none_or(|backend| !backend.locks_names()) {
                return Err(format!("tuning of user lockout configuration for auth type {:?} not allowed", mount.kind));
            }
            tuning.apply(mount.user_lockout.get_or_insert_default());
        }
        Ok(())
    }
}

impl LockoutTuning {
    fn of(fields: &Fields<'_>) -> Result<LockoutTuning, Error> {
        let known = ["lockout_threshold", "lockout_duration", "lockout_counter_reset_duration", "lockout_disable"];
        if let Some(name) = fields.names().find(|name| !known.contains(name)) {
            return Err(invalid(format!("user_lockout_config has no {name:?} (it has {})", known.join(", "))));
        }
        let duration = |name: &str| match fields.duration(name)? {
            Some(duration) if duration > LOCKOUT_MAX => {
                Err(invalid(format!("{name} is longer than {} hours", LOCKOUT_MAX.as_secs() / 3600)))
            }
            duration => Ok(duration),
        };
        Ok(LockoutTuning {
            threshold: fields.integer("lockout_threshold")?,
            duration: duration("lockout_duration")?,
            counter_reset: duration("lockout_counter_reset_duration")?,
            disabled: fields.boolean("lockout_disable")?,
        })
    }

    fn apply(&self, lockout: &mut stored::UserLockout) {
        lockout.threshold = self.threshold.unwrap_or(lockout.threshold);
        lockout.duration_s = self.duration.map_or(lockout.duration_s, |duration| duration.as_secs());
        lockout.counter_reset_s = self.counter_reset.map_or(lockout.counter_reset_s, |duration| duration.as_secs());
        lockout.disabled = self.disabled.unwrap_or(lockout.disabled);
    }
}

/// Whether a new mount's lease times fit each other and the system's; an error text for the caller.
fn check_lease_ttls(mount: &Mount, system: &Settings) -> Result<(), String> {
    let (default, max) = (mount.lease_ttl_default_s, mount.lease_ttl_max_s);
    let system_max = system.lease_ttl_max.as_secs();
    if max != 0 && default > max {
        return Err("given default lease TTL greater than given max lease TTL".into());
    }
    if max == 0 && default > system_max {
        return Err(format!("given default lease TTL greater than system max lease TTL of {system_max}"));
    }
    Ok(())
}

/// Whether something may be mounted at this path at all; an error text for the caller.
pub(super) fn check_path(path: &str) -> Result<(), String> {
    let first = path.strip_prefix("auth/").unwrap_or(path).split('/').next().unwrap_or_default();
    let is_auth = path.starts_with("auth/");
    if !is_auth && ["sys", "auth", "audit", "identity", "cubbyhole"].contains(&first) {
        return Err(format!("cannot mount {path:?}"));
    }
    if path.split('/').any(|segment| segment == "tune") {
        return Err(format!("cannot mount {path:?}: \"tune\" is no name for a part of a mount's path"));
    }
    if path.len() > PATH_BYTES_MAX {
        return Err(format!("a mount's path has at most {PATH_BYTES_MAX} bytes"));
    }
    Ok(())
}

/// Plans that a mount at `path` and a namespace of its first segment never meet; an error when they would.
pub(super) fn expect_no_namespace(scope: &Scope<'_>, namespace: &Namespace, path: &str, plan: &mut Plan) -> Result<(), Error> {
    let first = path.split('/').next().unwrap_or_default();
    let inner = Path::parse(first).and_then(|first| namespace.path.join(&first)).map_err(|error| Error::Invalid(error.to_string()))?;
    if scope.records.namespace(&inner)?.is_some() {
        return Err(Error::Invalid(format!("existing mount at {first}/ (it is a namespace)")));
    }
    plan.expect(Namespace::name(&inner), types::Revision::ABSENT);
    Ok(())
}

/// The kind and options of what is to be mounted.
fn kind_and_options(path: &str, given: &str, mut options: BTreeMap<String, String>) -> Result<(String, BTreeMap<String, String>), Error> {
    if path.starts_with("auth/") {
        return match given {
            "token" => Err(invalid("token credential backend cannot be instantiated")),
            _ if !registry::is_known(given, Class::Auth) => Err(invalid(format!("plugin not found in the catalog: {given}"))),
            _ => Ok((given.to_owned(), options)),
        };
    }
    let kind = match given {
        // The name of the engine before it was called kv.
        "generic" => "kv",
        "kv-v1" | "kv-v2" => {
            options.insert("version".into(), given[4..].into());
            "kv"
        }
        "system" | "token" | "cubbyhole" | "identity" => return Err(invalid(format!("mount type of {given:?} is not mountable"))),
        _ => given,
    };
    if registry::backend(kind, &options).is_some_and(|backend| backend.class() == Class::Secret) {
        return Ok((kind.to_owned(), options));
    }
    match options.get("version") {
        Some(version) if kind == "kv" => Err(invalid(format!("kv has no version {version:?} (use \"1\" or \"2\")"))),
        _ => Err(invalid(format!("plugin not found in the catalog: {kind}"))),
    }
}

/// What a request says of a new mount.
struct NewMount {
    kind: String,
    config: Tuning,
    options: BTreeMap<String, String>,
}

impl ParameterGroup for NewMount {
    const FIELDS: &'static [Field] = &[
        Field::required("type", FieldKind::Text, "The secret engine, kv or kv-v2, or the auth method."),
        Field::optional("description", FieldKind::Text, "A description for people."),
        Field::optional("config", FieldKind::Map, "Settings, as for tune."),
        Field::optional("options", FieldKind::Map, "The engine's own options. kv has version."),
        Field::optional("local", FieldKind::Boolean, "Only false: every node has every mount."),
        Field::optional("seal_wrap", FieldKind::Boolean, "Only false: there is one seal, for everything."),
        Field::optional("external_entropy_access", FieldKind::Boolean, "Only false: there is one seal, for everything."),
        Field::optional("plugin_name", FieldKind::Text, "Only empty: every engine is built in."),
        Field::optional("plugin_version", FieldKind::Text, "Only empty: every engine is built in, in one version."),
    ];

    fn read(fields: &Fields<'_>) -> Result<NewMount, Error> {
        let kind = fields.text("type")?.filter(|kind| !kind.is_empty()).ok_or_else(|| {
            invalid(r#"backend type must be specified as a string: a JSON object with "type", for example {"type": "kv-v2"} or {"type": "approle"}"#)
        })?;
        // Settings belong into `config`.
        check_names(fields, Source::Body)?;
        let mut config = match fields.object("config")? {
            None => Tuning::default(),
            Some(config) => Tuning::of(&config.fields()?, Source::Config)?,
        };
        let (description, options) = (description(fields)?, fields.map("options")?);
        check_text("description", description.as_deref().unwrap_or_default())?;
        check_options(options.as_ref())?;
        config.description = description.or(config.description);
        let options = options.or_else(|| config.options.take()).unwrap_or_default();
        Ok(NewMount { kind: kind.to_owned(), config, options })
    }
}

#[boxed::boxed]
impl Operation<ServiceContext> for WriteMount {
    async fn plan(&self, scope: &Scope<'_>) -> Result<Outcome, Error> {
        let MountPath { path, is_below_auth } = &self.path;
        if !is_below_auth && path.starts_with("auth/") {
            return Err(invalid(format!("cannot mount {path:?}")));
        }
        check_path(path).map_err(invalid)?;
        let (kind, options) = kind_and_options(path, &self.mount.kind, self.mount.options.clone())?;
        let mut mount = Mount::make(path, &kind, "", options, scope.rng);
        self.mount.config.apply(&mut mount).map_err(invalid)?;
        Ok(Outcome::written(plan_mount(scope, mount)?, Answer::Done))
    }
}

/// Plans a new mount in the request's namespace; an error when its path is taken.
pub(crate) fn plan_mount(scope: &Scope<'_>, mount: Mount) -> Result<Plan, Error> {
    check_lease_ttls(&mount, scope.settings).map_err(Error::Invalid)?;
    let mut plan = Plan::new();
    expect_no_namespace(scope, &scope.namespace, &mount.path, &mut plan)?;
    let namespace_id = &scope.namespace.id;
    MountTable::load(&scope.records.view, namespace_id)?.with(mount).map_err(Error::Invalid)?.store(namespace_id, &mut plan);
    Ok(plan)
}

/// A mount disappears at once, and with it the tokens that an auth method has issued. One that does not exist is deleted already.
#[boxed::boxed]
impl Operation<ServiceContext> for DeleteMount {
    async fn plan(&self, scope: &Scope<'_>) -> Result<Outcome, Error> {
        let MountPath { path, is_below_auth } = &self.path;
        if path == "auth/token/" && *is_below_auth {
            return Err(invalid("token credential backend cannot be disabled"));
        }
        if ["sys/", "cubbyhole/", "identity/"].contains(&path.as_str()) || !is_below_auth && path.starts_with("auth/") {
            return Err(invalid(format!("cannot unmount {path:?}")));
        }
        let namespace_id = &scope.namespace.id;
        let mut plan = Plan::new();
        if let Some((table, mount)) = MountTable::load(&scope.records.view, namespace_id)?.without(path) {
            if let Some(backend) = registry::backend_of(&mount) {
                let released = backend.managed_secrets(&scope.context_of(&mount, scope.records.view.below(&mount.root())))?;
                managed::write(&scope.records, &scope.namespace, &released, scope.now, &mut plan)?;
            }
            table.store(namespace_id, &mut plan);
            let gone = stored::GoneMount {
                unknown_fields: None,
                namespace_id: namespace_id.clone(),
                path: mount.path.clone(),
                accessor: mount.accessor.clone(),
                after: String::new(),
            };
            job_queue::put_now(&mut plan, scope.now, &format!("leases-{}", mount.uuid), Task::EndMountLeases(gone));
            job_queue::put_now(&mut plan, scope.now, &format!("mount-{}", mount.uuid), Task::PurgeMount(mount.uuid.clone()));
        }
        Ok(Outcome::written(plan, Answer::Done))
    }
}

#[boxed::boxed]
impl Operation<ServiceContext> for WriteTuning {
    async fn plan(&self, scope: &Scope<'_>) -> Result<Outcome, Error> {
        self.path.check_permission(scope, Capability::Update)?;
        let (path, tuning) = (&self.path.path, &self.tuning);
        if ["sys/", "cubbyhole/"].contains(&path.as_str()) {
            let problem = match tuning {
                Tuning { description: Some(_), .. } => "description",
                Tuning { options: Some(_), .. } => "options",
                _ => "lease TTLs and visibility",
            };
            return Err(invalid(format!("cannot tune parameter {problem} of {path}")));
        }
        let namespace_id = &scope.namespace.id;
        let table = MountTable::load(&scope.records.view, namespace_id)?;
        let Some(mount) = table.find(path) else {
            return Err(Error::Invalid(format!("tune of path {path:?} failed: no mount entry found")));
        };
        let mut mount = Mount::clone(mount);
        let mut plan = Plan::new();
        let mut warnings = Vec::new();
        tuning.apply(&mut mount).map_err(Error::Invalid)?;
        if tuning.user_lockout.as_ref().is_some_and(|lockout| lockout.threshold == Some(0))
            && !mount.user_lockout.as_ref().is_some_and(|lockout| lockout.disabled)
        {
            let default = LockoutSettings::default().threshold;
            warnings.push(format!("a lockout_threshold of 0 means the default, {default} (to lock no names, set lockout_disable)"));
        }
        let (default, max) = (mount.lease_ttl_default_s, mount.lease_ttl_max_s);
        if max != 0 && default > max {
            return Err(Error::Invalid(format!(
                "backend max lease TTL of {max} would be less than backend default lease TTL of {default}"
            )));
        }
        check_lease_ttls(&mount, scope.settings).map_err(Error::Invalid)?;
        if let Some(options) = &tuning.options
            && change_options(&mut mount, options).map_err(Error::Invalid)?
        {
            // From here on nothing of version 1 is written; what there is is converted by a job.
            mount.options.insert("version".into(), "2".into());
            mount.upgrading = true;
            let mark = engine::kv::upgrade::step(&scope.records.view.below(&mount.root()), scope.now)?;
            plan.append(mark.plan.below(&mount.root()));
            let reference = stored::MountReference { unknown_fields: None, namespace_id: namespace_id.clone(), uuid: mount.uuid.clone() };
            job_queue::put_now(&mut plan, scope.now, &format!("upgrade-{}", mount.uuid), Task::UpgradeMount(reference));
            warnings.push(
                "Upgrading mount from version 1 to version 2. This mount will be unavailable for a brief period and will resume service \
                 shortly."
                    .to_owned(),
            );
        }
        table.replacing(mount).store(namespace_id, &mut plan);
        Ok(Outcome { warnings, ..Outcome::written(plan, Answer::Done) })
    }
}

/// Changes the options of an existing mount, and returns whether to upgrade it to KV version 2. The error is a text for the caller.
fn change_options(mount: &mut Mount, changes: &BTreeMap<String, String>) -> Result<bool, String> {
    let mut is_upgrade = false;
    for (name, value) in changes {
        if mount.kind != "kv" || name != "version" {
            mount.options.insert(name.clone(), value.clone());
            continue;
        }
        let version = |text: Option<&str>| Version::parse(text).map_err(|_| format!("invalid version provided: {value}"));
        match (version(mount.options.get(name).map(String::as_str))?, version(Some(value))?) {
            (Version::Two, Version::One) => return Err("cannot downgrade mount from version 2".into()),
            (Version::One, Version::Two) => is_upgrade = true,
            (Version::One, Version::One) | (Version::Two, Version::Two) => {}
        }
    }
    Ok(is_upgrade)
}

#[cfg(test)]
mod tests;
