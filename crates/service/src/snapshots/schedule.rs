//! Snapshots that are taken by themselves: `sys/storage/raft/snapshot-auto/…`, in the shape of Vault Enterprise's.
//!
//! Always: the node that leads takes them, into a folder of its own; a file has its name only once it is whole and durable; older ones go
//! only after a newer one is there; after each a drill shows that it could be restored. What went wrong is kept, and told by metrics.
//! Records: `core/snapshot-auto/config/<name>` and `core/snapshot-auto/status/<name>`.

use std::collections::HashMap;
use std::io::{self, Write};
use std::path::{Path, PathBuf};
use std::sync::{Arc, Mutex, PoisonError};
use std::time::Duration;

use backend::route::{Field, FieldKind};
use backend::{Answer, Error, Operation, Outcome, PathParameter, request, shown_time};
use barrier::{Barrier, Name, Plan};
use crypto::SecretBytes;
use prost::Message;
use proto::stored;
use serde_json::{Value, json};
use storage::backup_archive::{BackupArchive, Unpacker};
use storage::datadir;
use storage::disk::{Disk, DiskFile, OpenMode, TEMPORARY_SUFFIX};
use storage::snapshot::SNAPSHOT_BYTES_MAX;
use types::{Revision, Timestamp};

use super::{barrier as barrier_of, chain};
use crate::outcome::{Scope, ServiceContext, SystemRoute, delete, list, read, write};
use crate::pipeline::Service;
use crate::records::Records;

/// Schedules, at most.
const SCHEDULES_MAX: usize = 32;
/// Files of one schedule, at most.
const RETAIN_MAX: u64 = 10_000;
/// The longest name of a schedule, and of what files' names begin with, in bytes.
const NAME_BYTES_MAX: usize = 64;
const PATH_BYTES_MAX: usize = 1024;
/// How often the leader looks whether one is due, and every node how the schedules went.
const LOOK_PAUSE: Duration = Duration::from_secs(1);
/// How far the clocks of two nodes may differ.
const CLOCK_DIFFERENCE_MAX: Duration = Duration::from_secs(60);
/// After one in vain, the next comes after this, doubled with each, up to the interval.
const RETRY_FIRST: Duration = Duration::from_secs(10);
/// The longest account of a failure that is kept, in characters.
const ERROR_CHARS_MAX: usize = 400;
/// Bytes that are written or read at once.
const PIECE_BYTES: usize = 256 << 10;
const SUFFIX: &str = ".snap";
/// The folder of the scratch table's name; one schedule after another.
const SCRATCH: &str = "drill";

request! {
    /// Lists the schedules' names.
    struct ListSchedules {}

    /// Reads a schedule.
    struct ReadSchedule {
        path name: ScheduleName,
    }

    /// Creates or replaces a schedule.
    struct WriteSchedule {
        path name: ScheduleName,
        /// The time between two snapshots. At least a second.
        body interval: Duration,
        /// The number of files to keep. 1 by default.
        body retain: Option<u64>,
        /// The folder for the files: an absolute path. The folder can exist already.
        body path_prefix: String,
        /// How the files' names begin. conclave-snapshot by default.
        body file_prefix: Option<String>,
        /// local. Other types are not available.
        body storage_type: String,
        /// The maximum size of all files together, in bytes.
        body local_max_space: u64,
        /// Whether each snapshot is restored into a scratch state, as a test. True by default.
        body drill: Option<bool>,
    }

    /// Deletes a schedule, but not its files.
    struct DeleteSchedule {
        path name: ScheduleName,
    }

    /// Reads the results of the last snapshot and the last drill, and the last error.
    struct ReadStatus {
        path name: ScheduleName,
    }

    /// Restores the file into a scratch state, and returns the result.
    struct Drill {
        path name: ScheduleName,
    }
}

const NAME: &[Field] = &[Field::required("name", FieldKind::Text, "The schedule's name.")];

/// The routes of schedules.
pub(crate) static ROUTES: &[SystemRoute] = &[
    SystemRoute::new("storage/raft/snapshot-auto/config", "Schedules of automatic snapshots.", &[], &[list::<ListSchedules>()]).sudo(),
    SystemRoute::new(
        "storage/raft/snapshot-auto/config/{name}",
        "A schedule: when the leader saves a snapshot, in which of its folders, and how many files it keeps.",
        NAME,
        &[read::<ReadSchedule>(), write::<WriteSchedule>(), delete::<DeleteSchedule>()],
    )
    .sudo(),
    SystemRoute::new("storage/raft/snapshot-auto/status/{name}", "The status of a schedule.", NAME, &[read::<ReadStatus>()]).sudo(),
    SystemRoute::new(
        "storage/raft/snapshot-auto/drill/{name}",
        "A restore drill with the newest file of a schedule, at the node that has it.",
        NAME,
        &[write::<Drill>()],
    )
    .sudo(),
];

struct ScheduleName(String);

impl PathParameter for ScheduleName {
    fn read(_: &'static str, text: &str) -> Result<ScheduleName, Error> {
        if text.len() > NAME_BYTES_MAX {
            return Err(Error::Invalid(format!("'name' is longer than {NAME_BYTES_MAX} bytes")));
        }
        Ok(ScheduleName(text.to_owned()))
    }
}

fn config_folder() -> Name {
    Name::new("core/snapshot-auto/config")
}

fn status_name(name: &str) -> Name {
    Name::new("core/snapshot-auto/status").join(name)
}

fn read_config(records: &Records, name: &str) -> Result<Option<stored::SnapshotSchedule>, Error> {
    let Some(value) = records.view.read(&config_folder().join(name))?.value else { return Ok(None) };
    // EXPOSE: the record is decoded.
    stored::SnapshotSchedule::decode(value.expose()).map(Some).map_err(|_| Error::Malformed)
}

fn read_status(records: &Records, name: &str) -> Result<(stored::SnapshotScheduleStatus, Revision), Error> {
    let found = records.view.read(&status_name(name))?;
    let Some(value) = found.value else { return Ok((stored::SnapshotScheduleStatus::default(), found.revision)) };
    // EXPOSE: the record is decoded.
    let status = stored::SnapshotScheduleStatus::decode(value.expose()).map_err(|_| Error::Malformed)?;
    Ok((status, found.revision))
}

fn names(records: &Records) -> Result<Vec<String>, Error> {
    Ok(records.view.children(&config_folder())?.iter().map(|child| child.as_str().to_owned()).collect())
}

fn configured(records: &Records, name: &str) -> Result<stored::SnapshotSchedule, Error> {
    read_config(records, name)?.ok_or_else(|| Error::NotFound(format!("there is no schedule {name:?}")))
}

#[boxed::boxed]
impl Operation<ServiceContext> for ListSchedules {
    async fn plan(&self, scope: &Scope<'_>) -> Result<Outcome, Error> {
        Ok(Outcome::list(names(&scope.records)?))
    }
}

#[boxed::boxed]
impl Operation<ServiceContext> for ReadSchedule {
    async fn plan(&self, scope: &Scope<'_>) -> Result<Outcome, Error> {
        let Some(config) = read_config(&scope.records, &self.name.0)? else { return Ok(Outcome::answer(Answer::NotFound)) };
        Ok(Outcome::data(&json!({
            "interval": config.interval_s,
            "retain": config.retain,
            "path_prefix": config.path_prefix,
            "file_prefix": config.file_prefix,
            "storage_type": "local",
            "local_max_space": config.local_max_space,
            "drill": !config.without_drill,
        })))
    }
}

impl WriteSchedule {
    /// The schedule, checked by itself.
    fn schedule(&self, now: Timestamp) -> Result<stored::SnapshotSchedule, Error> {
        let invalid = |text: String| Err(Error::Invalid(text));
        let kind = &self.storage_type;
        if kind != "local" {
            return invalid(format!("storage_type {kind:?} is not available: use \"local\", and copy the files from the nodes' folders"));
        }
        if self.interval < Duration::from_secs(1) {
            return invalid("'interval' must be at least a second".into());
        }
        let retain = self.retain.unwrap_or(1);
        if !(1..=RETAIN_MAX).contains(&retain) {
            return invalid(format!("'retain' must be 1 to {RETAIN_MAX}"));
        }
        let path_prefix = &self.path_prefix;
        let is_plain = Path::new(path_prefix).is_absolute()
            && path_prefix.len() <= PATH_BYTES_MAX
            && !path_prefix.chars().any(char::is_control)
            && !path_prefix.split('/').any(|part| part == "..");
        if !is_plain {
            return invalid("'path_prefix' must be the absolute path of a folder, without ..".into());
        }
        let file_prefix = self.file_prefix.as_deref().filter(|text| !text.is_empty()).unwrap_or("conclave-snapshot");
        let is_name =
            file_prefix.bytes().all(|byte| byte.is_ascii_alphanumeric() || b"._-".contains(&byte)) && !file_prefix.starts_with('.');
        if !is_name || file_prefix.len() > NAME_BYTES_MAX {
            return invalid("'file_prefix' must be letters, digits, dots, dashes and underscores, and not begin with a dot".into());
        }
        if self.local_max_space == 0 {
            return invalid("'local_max_space' must be given, in bytes".into());
        }
        Ok(stored::SnapshotSchedule {
            interval_s: self.interval.as_secs(),
            retain,
            path_prefix: path_prefix.clone(),
            file_prefix: file_prefix.to_owned(),
            local_max_space: self.local_max_space,
            without_drill: self.drill == Some(false),
            changed_ms: now.0,
            unknown_fields: None,
        })
    }
}

#[boxed::boxed]
impl Operation<ServiceContext> for WriteSchedule {
    async fn plan(&self, scope: &Scope<'_>) -> Result<Outcome, Error> {
        let (name, schedule) = (&self.name.0, self.schedule(scope.now)?);
        let known = names(&scope.records)?;
        if known.len() >= SCHEDULES_MAX && !known.contains(name) {
            return Err(Error::Invalid(format!("there are {SCHEDULES_MAX} schedules, and no more are taken")));
        }
        for other in known.iter().filter(|other| *other != name) {
            let other_config = configured(&scope.records, other)?;
            if other_config.path_prefix == schedule.path_prefix && other_config.file_prefix == schedule.file_prefix {
                return Err(Error::Invalid(format!(
                    "the schedule {other:?} writes files of the same names: choose another folder or file_prefix"
                )));
            }
        }
        let mut plan = Plan::new();
        let record =
            |before: stored::SnapshotSchedule| stored::SnapshotSchedule { unknown_fields: before.unknown_fields, ..schedule.clone() };
        scope.records.view.replace(&mut plan, config_folder().join(name), record)?;
        Ok(Outcome::written(plan, Answer::Done))
    }
}

#[boxed::boxed]
impl Operation<ServiceContext> for DeleteSchedule {
    async fn plan(&self, _: &Scope<'_>) -> Result<Outcome, Error> {
        let mut plan = Plan::new();
        plan.delete(config_folder().join(&self.name.0));
        plan.delete(status_name(&self.name.0));
        Ok(Outcome::written(plan, Answer::Done))
    }
}

#[boxed::boxed]
impl Operation<ServiceContext> for ReadStatus {
    async fn plan(&self, scope: &Scope<'_>) -> Result<Outcome, Error> {
        let config = configured(&scope.records, &self.name.0)?;
        let (config, status) = without_future(config, read_status(&scope.records, &self.name.0)?.0, scope.now);
        let time = |ms: u64| if ms == 0 { Value::Null } else { shown_time(Timestamp(ms)).into() };
        let next = if status.next_start_ms == 0 { next_start(&config, &status) } else { status.next_start_ms };
        let url = if status.last_file.is_empty() { String::new() } else { format!("file://{}", status.last_file) };
        Ok(Outcome::data(&json!({
            "consecutive_errors": status.consecutive_errors,
            "last_snapshot_start": time(status.last_start_ms),
            "last_snapshot_end": time(status.last_end_ms),
            "last_snapshot_error": status.last_error,
            "last_snapshot_url": url,
            "next_snapshot_start": time(next),
            "node_id": status.last_node,
            "last_restorable_snapshot": time(status.restorable_saved_ms),
            "last_drill": time(status.drill_ms),
            "last_drill_error": status.drill_error,
            "last_drill_records": status.drill_records,
            "last_drill_state_hash": status.drill_state_hash,
        })))
    }
}

#[boxed::boxed]
impl Operation<ServiceContext> for Drill {
    async fn plan(&self, scope: &Scope<'_>) -> Result<Outcome, Error> {
        let name = &self.name.0;
        configured(&scope.records, name)?;
        let (mut status, revision) = read_status(&scope.records, name)?;
        if status.last_file.is_empty() {
            return Err(Error::NotFound("this schedule has made no snapshot yet".into()));
        }
        let barrier = barrier_of(scope)?;
        if status.last_node != barrier.node_id().as_str() {
            return Err(Error::Invalid(format!("the newest file is at node {}: ask that one", status.last_node)));
        }
        let _one =
            scope.snapshots.drilling.try_lock().map_err(|_| Error::Unavailable("a drill is under way at this node: try again".into()))?;
        drilled(barrier, PathBuf::from(&status.last_file), scope.now, &mut status).await;
        let mut plan = Plan::new();
        plan.expect(status_name(name), revision);
        plan.put(status_name(name), SecretBytes::from(status.encode_to_vec()));
        let shown = json!({
            "file": status.last_file,
            "node_id": status.last_node,
            "restorable": status.drill_error.is_empty(),
            "error": status.drill_error,
            "records": status.drill_records,
            "state_hash": status.drill_state_hash,
        });
        Ok(Outcome::written(plan, Answer::data(&shown)))
    }
}

/// The same, without times that lie in the future: a clock has told them that was wrong, and is right again. They count as none, so that nobody waits for
/// them.
fn without_future(
    mut config: stored::SnapshotSchedule,
    mut status: stored::SnapshotScheduleStatus,
    now: Timestamp,
) -> (stored::SnapshotSchedule, stored::SnapshotScheduleStatus) {
    let latest = now.0.saturating_add(CLOCK_DIFFERENCE_MAX.as_millis() as u64);
    let times = [
        &mut config.changed_ms,
        &mut status.last_start_ms,
        &mut status.last_end_ms,
        &mut status.last_saved_ms,
        &mut status.restorable_saved_ms,
        &mut status.drill_ms,
    ];
    let mut is_from_future = false;
    for time in times.into_iter().filter(|time| **time > latest) {
        (*time, is_from_future) = (0, true);
    }
    if is_from_future {
        status.next_start_ms = 0;
    }
    (config, status)
}

/// When the next one is due.
fn next_start(config: &stored::SnapshotSchedule, status: &stored::SnapshotScheduleStatus) -> u64 {
    let interval = config.interval_s.saturating_mul(1000);
    let begun = status.last_start_ms;
    if begun == 0 || config.changed_ms > begun {
        return config.changed_ms;
    }
    if status.consecutive_errors == 0 {
        return begun.saturating_add(interval);
    }
    let doubled = (RETRY_FIRST.as_millis() as u64).saturating_mul(1 << (status.consecutive_errors - 1).min(20));
    begun.saturating_add(doubled.min(interval))
}

/// How each schedule went last on this node, in case that it cannot be written down.
#[derive(Default)]
pub(super) struct Unwritten(HashMap<String, stored::SnapshotScheduleStatus>);

impl Unwritten {
    fn note(&mut self, name: &str, status: &stored::SnapshotScheduleStatus) {
        self.0.insert(name.to_owned(), status.clone());
    }

    /// What is known of a schedule: as recorded, or here if that began later.
    fn newer_of(&self, name: &str, recorded: stored::SnapshotScheduleStatus) -> stored::SnapshotScheduleStatus {
        match self.0.get(name) {
            Some(here) if here.last_start_ms > recorded.last_start_ms => here.clone(),
            _ => recorded,
        }
    }

    fn keep_only(&mut self, names: &[String]) {
        self.0.retain(|name, _| names.contains(name));
    }
}

/// How all schedules went, for metrics.
#[derive(Debug, Clone, Copy, Default, PartialEq, Eq)]
pub struct SnapshotFigures {
    /// When the newest scheduled snapshot was made; 0: there is none.
    pub saved: Timestamp,
    /// When the newest one was made that a drill has found good; 0: there is none.
    pub restorable: Timestamp,
    /// Attempts in vain since the last good one, of all schedules together.
    pub failing: u64,
}

/// What is kept of the schedules on this node.
#[derive(Default)]
pub(crate) struct Figures(Mutex<SnapshotFigures>);

impl Figures {
    pub(crate) fn get(&self) -> SnapshotFigures {
        *self.0.lock().unwrap_or_else(PoisonError::into_inner)
    }

    fn set(&self, figures: SnapshotFigures) {
        *self.0.lock().unwrap_or_else(PoisonError::into_inner) = figures;
    }
}

impl Service {
    /// Takes the snapshots that are due if this node leads. Returns the pause until the next time. May be dropped at any time: a file that is half
    /// written then has no name, and is removed with the next one.
    pub(crate) async fn run_snapshots(&self) -> Duration {
        if let Err(error) = self.snapshot_round().await {
            tracing::debug!(%error, "read the schedules of snapshots");
        }
        LOOK_PAUSE
    }

    async fn snapshot_round(&self) -> Result<(), Error> {
        let Some(barrier) = self.store().keys() else { return Ok(()) };
        let records = self.fresh().await.map_err(|refusal| Error::Unavailable(refusal.to_string()))?;
        let mut figures = SnapshotFigures::default();
        let names = names(&records)?;
        self.snapshots().unwritten().keep_only(&names);
        for name in names {
            let (Some(config), (status, revision)) = (read_config(&records, &name)?, read_status(&records, &name)?) else { continue };
            let now = self.clock().now();
            let (config, mut status) = without_future(config, self.snapshots().unwritten().newer_of(&name, status), now);
            if self.store().leads() && next_start(&config, &status) <= now.0 {
                let _one = self.snapshots().drilling.lock().await;
                take(barrier, &config, now, &mut status).await;
                status.last_end_ms = self.clock().now().0;
                status.next_start_ms = 0;
                status.next_start_ms = next_start(&config, &status);
                if !config.without_drill && status.consecutive_errors == 0 {
                    drilled(barrier, PathBuf::from(&status.last_file), self.clock().now(), &mut status).await;
                }
                let mut plan = Plan::new();
                // Another one may have been told to end it meanwhile.
                plan.expect(status_name(&name), revision);
                plan.put(status_name(&name), SecretBytes::from(status.encode_to_vec()));
                // Else the record would say for ever that it is due: with no room for records, the next second.
                self.snapshots().unwritten().note(&name, &status);
                let view = self.fresh().await.map_err(|refusal| Error::Unavailable(refusal.to_string()))?.view;
                if let Err(error) = self.store().commit(&view, &plan).await {
                    tracing::warn!(%error, schedule = name, "write down how a scheduled snapshot went");
                }
            }
            figures.saved = figures.saved.max(Timestamp(status.last_saved_ms));
            figures.restorable = figures.restorable.max(Timestamp(status.restorable_saved_ms));
            figures.failing += status.consecutive_errors + u64::from(!status.drill_error.is_empty());
        }
        self.snapshots().figures.set(figures);
        Ok(())
    }
}

/// Takes a snapshot, and writes down how it went.
async fn take(barrier: &Barrier, config: &stored::SnapshotSchedule, now: Timestamp, status: &mut stored::SnapshotScheduleStatus) {
    status.last_start_ms = now.0;
    let saved = async {
        let backup = barrier.backup().await.map_err(|error| error.to_string())?;
        let saved_ms = backup.about().saved_ms;
        let (disk, config) = (barrier.disk(), config.clone());
        let writing = barrier.run_blocking(move || write_file(&*disk, &config, &backup));
        let file = writing.await.map_err(|_| "the node is stopping".to_owned())??;
        Ok::<_, String>((file, saved_ms))
    };
    match saved.await {
        Ok((file, saved_ms)) => {
            tracing::info!(file, "took a scheduled snapshot");
            (status.consecutive_errors, status.last_saved_ms) = (0, saved_ms);
            status.last_error.clear();
            status.last_file = file;
            status.last_node = barrier.node_id().to_string();
        }
        Err(error) => {
            tracing::error!(error, "a scheduled snapshot was not taken");
            status.consecutive_errors = status.consecutive_errors.saturating_add(1);
            status.last_error = error.chars().take(ERROR_CHARS_MAX).collect();
        }
    }
}

/// Tries whether a file could be restored, and writes down what was found.
async fn drilled(barrier: &Barrier, file: PathBuf, now: Timestamp, status: &mut stored::SnapshotScheduleStatus) {
    status.drill_ms = now.0;
    let (drilling, shown) = (barrier.clone(), file.display().to_string());
    let tried = barrier.run_blocking(move || {
        let archive = read_file(&drilling, &file)?;
        drilling.drill(SCRATCH, archive).map_err(|error| FileError { text: chain(&error), is_full: is_full(&error) })
    });
    let tried = tried.await.unwrap_or_else(|_| Err(FileError { text: "the node is stopping".into(), is_full: false }));
    match tried {
        Ok(drilled) => {
            tracing::info!(file = shown, records = drilled.records, "a snapshot was restored into a scratch state");
            status.drill_error.clear();
            status.restorable_saved_ms = status.restorable_saved_ms.max(drilled.saved.0);
            status.drill_records = drilled.records;
            status.drill_state_hash = drilled.state_hash;
        }
        Err(FileError { text, is_full }) => {
            match is_full {
                true => tracing::warn!(file = shown, error = text, "no restore drill: this node's disk has no room for a scratch state"),
                false => tracing::error!(file = shown, error = text, "A SNAPSHOT COULD NOT BE RESTORED"),
            }
            status.drill_error = text.chars().take(ERROR_CHARS_MAX).collect();
        }
    }
}

/// Why a file was not restored into a scratch state.
struct FileError {
    text: String,
    /// Nothing is known of the file: the disk has no room for a look.
    is_full: bool,
}

fn is_full(error: &(dyn std::error::Error + 'static)) -> bool {
    let is_it = |error: &(dyn std::error::Error + 'static)| {
        error.downcast_ref::<io::Error>().is_some_and(|error| error.kind() == io::ErrorKind::StorageFull)
    };
    std::iter::successors(Some(error), |error| error.source()).any(is_it)
}

/// Files of a schedule in its folder, oldest first: names sort as times do.
fn files_of(disk: &dyn Disk, folder: &Path, config: &stored::SnapshotSchedule) -> io::Result<Vec<String>> {
    let begins = format!("{}-", config.file_prefix);
    let is_time = |text: &str| text.len() == STAMP_BYTES && text.bytes().all(|byte| byte.is_ascii_digit() || b"TZ.".contains(&byte));
    let is_own = |name: &String| name.strip_prefix(&begins).and_then(|rest| rest.strip_suffix(SUFFIX)).is_some_and(is_time);
    Ok(disk.list(folder)?.into_iter().filter(is_own).collect())
}

/// `20261124T161500.123Z`: sorts as time does.
fn stamp(at: u64) -> String {
    let time = shown_time(Timestamp(at - at % 1000));
    let digits: String = time.chars().filter(|letter| letter.is_ascii_digit() || *letter == 'T').collect();
    format!("{digits}.{:03}Z", at % 1000)
}

const STAMP_BYTES: usize = 20;

/// Refuses a folder that is in the data folder of a node: a file more there can cost it its data. Each node looks for itself.
fn check_place(folder: &Path) -> Result<(), String> {
    match datadir::find_around(folder) {
        Ok(None) => Ok(()),
        Ok(Some(found)) => {
            Err(format!("{} is the data folder of a node, where only its own files may be: choose another path_prefix", found.display()))
        }
        Err(error) => Err(format!("look for {}: {error}", folder.display())),
    }
}

fn write_file(disk: &dyn Disk, config: &stored::SnapshotSchedule, backup: &barrier::Backup) -> Result<String, String> {
    let folder = Path::new(&config.path_prefix);
    let told = |act: &str, path: &Path, error: &dyn std::fmt::Display| format!("{act} {}: {error}", path.display());
    check_place(folder)?;
    let is_there = disk.exists(folder).map_err(|error| told("look for", folder, &error))?;
    if !is_there {
        // One that is there keeps the rights that its owner has given it.
        disk.create_dir_all(folder).map_err(|error| told("make", folder, &error))?;
    }
    let listed = |error: io::Error| told("list", folder, &error);
    for left in disk
        .list(folder)
        .map_err(listed)?
        .into_iter()
        .filter(|name| name.starts_with(&config.file_prefix) && name.ends_with(TEMPORARY_SUFFIX))
    {
        disk.remove(&folder.join(left)).map_err(listed)?;
    }
    let known = files_of(disk, folder, config).map_err(listed)?;
    let length = |name: &String| disk.open(&folder.join(name), OpenMode::Read).and_then(|file| file.len());
    let used: u64 = known.iter().map(length).sum::<io::Result<u64>>().map_err(listed)?;
    let needed = backup.size_bytes().map_err(|error| error.to_string())?;
    if used.saturating_add(needed) > config.local_max_space {
        return Err(format!("local_max_space is {} bytes: {used} are used, and the snapshot needs up to {needed}", config.local_max_space));
    }
    let free = disk.free_bytes(folder).map_err(|error| told("look at", folder, &error))?;
    if needed > free {
        return Err(format!("{} has room for {free} bytes, and the snapshot needs up to {needed}", folder.display()));
    }
    let path = folder.join(format!("{}-{}{SUFFIX}", config.file_prefix, stamp(backup.about().saved_ms)));
    let temporary = PathBuf::from(format!("{}{TEMPORARY_SUFFIX}", path.display()));
    let written = (|| {
        let file = disk.open(&temporary, OpenMode::Create)?;
        let mut out = Out { file: Arc::clone(&file), at: 0, piece: Vec::with_capacity(PIECE_BYTES) };
        backup.write(&mut out).map_err(|error| io::Error::other(chain(&error)))?;
        out.flush()?;
        file.sync_data()?;
        disk.rename(&temporary, &path)?;
        disk.sync_dir(folder)
    })();
    if let Err(error) = written {
        // The next one clears it away, should this not work.
        drop(disk.remove(&temporary));
        return Err(told("write", &path, &error));
    }
    // The new one counts.
    let keep = usize::try_from(config.retain).unwrap_or(usize::MAX).saturating_sub(1);
    let pruned = known.iter().take(known.len().saturating_sub(keep)).try_for_each(|old| disk.remove(&folder.join(old)));
    pruned.and_then(|()| disk.sync_dir(folder)).map_err(|error| told("remove an old snapshot in", folder, &error))?;
    Ok(path.display().to_string())
}

fn read_file(barrier: &Barrier, path: &Path) -> Result<BackupArchive, FileError> {
    let told = |error: &(dyn std::error::Error + 'static)| FileError {
        text: format!("{}: {}", path.display(), chain(error)),
        is_full: is_full(error),
    };
    let file = barrier.disk().open(path, OpenMode::Read).map_err(|error| told(&error))?;
    let scratch = barrier.scratch();
    let mut unpacker = Unpacker::new(SNAPSHOT_BYTES_MAX, Box::new(move |bytes| scratch.receive(bytes)));
    let (mut piece, mut at) = (vec![0; PIECE_BYTES], 0);
    loop {
        match file.read_at(&mut piece, at).map_err(|error| told(&error))? {
            0 => return unpacker.finish().map_err(|error| told(&error)),
            length => {
                at += length as u64;
                unpacker.write(&piece[..length]).map_err(|error| told(&error))?;
            }
        }
    }
}

/// Appends to a file, in pieces.
struct Out {
    file: Arc<dyn DiskFile>,
    at: u64,
    piece: Vec<u8>,
}

impl Write for Out {
    fn write(&mut self, bytes: &[u8]) -> io::Result<usize> {
        let taken = bytes.len().min(PIECE_BYTES - self.piece.len());
        self.piece.extend_from_slice(&bytes[..taken]);
        if self.piece.len() == PIECE_BYTES {
            self.flush()?;
        }
        Ok(taken)
    }

    fn flush(&mut self) -> io::Result<()> {
        self.file.write_at(&self.piece, self.at)?;
        self.at += self.piece.len() as u64;
        self.piece.clear();
        Ok(())
    }
}

#[cfg(test)]
mod tests {
    use types::capability::Verb;

    use super::*;
    use crate::testing::World;

    #[test]
    fn the_table_is_well_formed() {
        assert_eq!(backend::route::check(ROUTES), Vec::<String>::new());
    }

    #[test]
    fn files_names_sort_as_times_do() {
        assert_eq!(stamp(1_795_537_189_327), "20261124T161949.327Z");
        let stamps: Vec<String> = [0, 1, 999, 1000, 86_400_000, 1_795_537_189_327].into_iter().map(stamp).collect();
        assert!(stamps.windows(2).all(|pair| pair[0] < pair[1]) && stamps.iter().all(|stamp| stamp.len() == STAMP_BYTES), "{stamps:?}");
    }

    #[test]
    fn the_next_is_due_after_the_interval_and_sooner_after_a_failure() {
        let config = stored::SnapshotSchedule { interval_s: 3600, changed_ms: 1_000, ..Default::default() };
        let next = |last_start_ms, consecutive_errors| {
            next_start(&config, &stored::SnapshotScheduleStatus { last_start_ms, consecutive_errors, ..Default::default() })
        };
        for (begun, errors, want) in [
            (0, 0, 1_000),
            (500, 0, 1_000),
            (5_000, 0, 3_605_000),
            (5_000, 1, 15_000),
            (5_000, 2, 25_000),
            (5_000, 3, 45_000),
            (5_000, 60, 3_605_000),
        ] {
            assert_eq!(next(begun, errors), want, "{begun} {errors}");
        }
    }

    /// The clock of a leader was three hours ahead when it took a snapshot, and is right again.
    #[test]
    fn a_snapshot_from_the_future_counts_as_none() {
        const HOUR_MS: u64 = 3_600_000;
        let config = || stored::SnapshotSchedule { interval_s: 3600, changed_ms: 1_000, ..Default::default() };
        let taken = |at: u64| stored::SnapshotScheduleStatus {
            last_start_ms: at,
            last_saved_ms: at,
            restorable_saved_ms: at,
            next_start_ms: at + HOUR_MS,
            ..Default::default()
        };
        let now = Timestamp(10 * HOUR_MS);
        for (at, is_due, saved) in [
            (now.0 - HOUR_MS / 2, false, now.0 - HOUR_MS / 2),
            // Another leader's clock may be a little ahead.
            (now.0 + 5_000, false, now.0 + 5_000),
            (now.0 + 3 * HOUR_MS, true, 0),
        ] {
            let (config, status) = without_future(config(), taken(at), now);
            assert_eq!(next_start(&config, &status) <= now.0, is_due, "{at}");
            assert_eq!((status.last_saved_ms, status.restorable_saved_ms), (saved, saved), "{at}: what metrics and the status tell");
        }
        let changed = stored::SnapshotSchedule { changed_ms: now.0 + HOUR_MS, ..config() };
        let (config, status) = without_future(changed, taken(0), now);
        assert!(next_start(&config, &status) <= now.0, "it was set while the clock was ahead");
    }

    /// The leader's disk takes no records: what is due is not due again at once.
    #[test]
    fn a_status_that_could_not_be_written_counts_all_the_same() {
        let config = stored::SnapshotSchedule { interval_s: 3600, changed_ms: 1_000, ..Default::default() };
        let begun =
            |last_start_ms, consecutive_errors| stored::SnapshotScheduleStatus { last_start_ms, consecutive_errors, ..Default::default() };
        let mut unwritten = Unwritten::default();
        unwritten.note("daily", &begun(5_000, 0));
        assert_eq!(next_start(&config, &unwritten.newer_of("daily", begun(0, 0))), 3_605_000);
        unwritten.note("daily", &begun(6_000, 2));
        assert_eq!(next_start(&config, &unwritten.newer_of("daily", begun(0, 0))), 26_000, "failures add up as well");
        // Another node has led since, and could write it down; and another schedule is another.
        assert!(unwritten.newer_of("daily", begun(7_000, 1)) == begun(7_000, 1));
        assert!(unwritten.newer_of("hourly", begun(0, 0)) == begun(0, 0));
        unwritten.keep_only(&[]);
        assert!(unwritten.newer_of("daily", begun(0, 0)) == begun(0, 0));
    }

    #[test]
    fn a_drill_without_room_says_nothing_of_the_file() {
        let full = || io::Error::new(io::ErrorKind::StorageFull, "12 bytes do not fit");
        let file = PathBuf::from("/data/drill.tmp");
        let no_table = barrier::DrillError::Open(storage::table::OpenError::Io { file: file.clone(), source: full() });
        let no_copy =
            storage::backup_archive::ArchiveError::from(storage::snapshot::SnapshotError::Io { file: file.clone(), source: full() });
        let broken = storage::table::OpenError::Io { file, source: io::Error::other("a bad block") };
        assert!(is_full(&no_table) && is_full(&no_copy) && is_full(&full()) && !is_full(&broken));
    }

    #[test]
    fn no_snapshot_is_written_to_a_data_folder() {
        let dir = tempfile::tempdir().unwrap();
        let data = dir.path().join("data");
        drop(storage::DataDir::open(Arc::new(storage::FsDisk), &data, &types::NodeId::parse("n1").unwrap(), None).unwrap());
        assert!(check_place(&data.join("log")).unwrap_err().contains("data folder of a node"));
        assert_eq!(check_place(&dir.path().join("backups")), Ok(()));
    }

    #[tokio::test]
    async fn a_schedule_is_what_was_set_and_nothing_else_is_taken() {
        let world = World::new(1);
        let path = "sys/storage/raft/snapshot-auto/config/daily";
        let good =
            json!({ "interval": "24h", "path_prefix": "/backups", "storage_type": "local", "local_max_space": 1_000_000, "retain": 7 });
        for (name, value) in [
            ("interval", json!("0s")),
            ("path_prefix", json!("backups")),
            ("path_prefix", json!("/backups/../etc")),
            ("storage_type", json!("aws-s3")),
            ("local_max_space", json!(0)),
            ("retain", json!(0)),
            ("file_prefix", json!("../x")),
            ("file_prefix", json!(".x")),
        ] {
            let mut bad = good.clone();
            bad[name] = value.clone();
            let asked = world.ask(Verb::Write, path, bad).await;
            assert!(matches!(asked, Err(Error::Invalid(_))), "{name} {value}: {asked:?}");
        }
        assert_eq!(world.ask(Verb::Write, path, good.clone()).await, Ok(Value::Null));
        let read = world.ask(Verb::Read, path, Value::Null).await.unwrap();
        let want = json!({ "interval": 86_400, "retain": 7, "path_prefix": "/backups", "file_prefix": "conclave-snapshot", "storage_type": "local",
            "local_max_space": 1_000_000, "drill": true });
        assert_eq!(read, want);
        let twice = world.ask(Verb::Write, "sys/storage/raft/snapshot-auto/config/other", good).await;
        assert!(matches!(twice, Err(Error::Invalid(_))), "{twice:?}");
        let status = world.ask(Verb::Read, "sys/storage/raft/snapshot-auto/status/daily", Value::Null).await.unwrap();
        assert_eq!((status["consecutive_errors"].clone(), status["last_snapshot_end"].clone()), (json!(0), Value::Null));
        assert_eq!(world.ask(Verb::Delete, path, Value::Null).await, Ok(Value::Null));
        assert!(world.ask(Verb::Read, "sys/storage/raft/snapshot-auto/status/daily", Value::Null).await.is_err());
    }
}
