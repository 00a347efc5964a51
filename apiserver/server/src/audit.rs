//! The audit log: requests with their users and results, as lines of JSON in a file.
//!
//! The policy decides what is logged (`apiserver_core::audit`). Events have the format of `audit.k8s.io/v1`.
//! An event is in the file before the response is sent, as in upstream's default mode. If the file can't be
//! written, the server logs an error and continues to serve. While a write hangs, the server refuses all
//! requests but health checks, so that clients leave it.

mod queue;

pub(crate) use queue::Hung;

use crate::http::{Response, full};
use crate::user::UserInfo;
use anyhow::Context as _;
use apiserver_core::audit::{Level, Policy, RequestAuditConfig};
use apiserver_core::field_validation::{BodyFormat, parse_json, parse_yaml};
use apiserver_core::{ApiError, RequestInfo, tree};
use bytes::Bytes;
use http::HeaderMap;
use http_body_util::BodyExt as _;
use jiff::{SignedDuration, Timestamp};
use jsontree::{Value, json};
use kubeview::meta_v1::ObjectMeta;
use kubeview::{Object, View};
use parking_lot::Mutex;
use queue::{Queue, Receipt};
use std::collections::BTreeMap;
use std::fs::{File, OpenOptions, Permissions};
use std::io::Write as _;
use std::net::SocketAddr;
use std::os::fd::AsFd as _;
use std::os::unix::fs::{OpenOptionsExt as _, PermissionsExt as _};
use std::path::{Path, PathBuf};
use std::sync::Arc;
use support::Env;

/// The defaults for the size at which the log is rotated, and for the number of rotated files to keep.
const LARGEST_FILE: u64 = 100 << 20;
const KEPT_FILES: usize = 100;
/// On a small file system, fewer rotated files are kept, but no fewer than these.
const FEWEST_FILES: u64 = 10;
/// On a small file system, the log is rotated earlier, but not below this size.
const SMALLEST_FILE: u64 = 1 << 20;
/// The path that stands for standard output, which is never rotated.
const STANDARD_OUTPUT: &str = "-";
/// The end of a rotated file's name.
const ROTATED_AT: &str = "%Y-%m-%dT%H-%M-%S%.3f";

/// An open audit log.
pub struct AuditLog {
    policy: Policy,
    queue: Queue,
}

/// When the log is rotated, and which rotated files are kept: upstream's `--audit-log-max*`.
#[derive(Debug, Clone, Copy, Default, PartialEq, Eq)]
pub struct AuditRotation {
    /// The size of a file in MiB; 0 turns rotation off. By default, it depends on the size of the disk.
    pub max_mebibytes: Option<u32>,
    /// The number of rotated files; 0 keeps all.
    pub max_backups: Option<u32>,
    /// The age of rotated files in days; 0 keeps all, which is the default.
    pub max_days: Option<u32>,
}

struct LogFile {
    path: PathBuf,
    file: File,
    size: u64,
    largest: u64,
    rotation: AuditRotation,
}

impl AuditLog {
    /// Reads the policy, and opens the log to append to it.
    ///
    /// # Errors
    /// When the policy is invalid, or the file can't be opened.
    pub fn open(policy: &str, path: &Path) -> anyhow::Result<Self> {
        Self::open_with(policy, path, AuditRotation::default())
    }

    /// Like [`AuditLog::open`], with other limits for the files.
    pub fn open_with(policy: &str, path: &Path, rotation: AuditRotation) -> anyhow::Result<Self> {
        let yaml::Object {
            value: policy,
            ignored,
        } = Policy::parse(policy)?;
        for part in ignored {
            tracing::warn!(%part, "a part of the audit policy is ignored");
        }
        let mut file = LogFile::open(path, LARGEST_FILE)
            .with_context(|| format!("failed to open the audit log {}", path.display()))?;
        if file.path.is_file()
            && let Ok(disk) = rustix::fs::fstatvfs(&file.file)
        {
            file.rotation = rotation;
            let disk_bytes = disk.f_blocks.saturating_mul(disk.f_frsize);
            file.largest = match rotation.max_mebibytes {
                None => largest_file(disk_bytes),
                Some(0) => u64::MAX,
                Some(size) => u64::from(size) << 20,
            };
            file.rotation
                .max_backups
                .get_or_insert(kept_files(disk_bytes, file.largest));
        }
        let queue = Queue::start(move |line, now| {
            if let Err(error) = file.append(line, now) {
                log_limit::error!(%error, path = %file.path.display(), "failed to write to the audit log; the event is lost");
            }
        });
        let queue = queue.context("failed to start the thread of the audit log")?;
        Ok(Self { policy, queue })
    }

    /// Whether the write of an event is overdue.
    pub(crate) fn hangs(&self) -> bool {
        self.queue.hangs()
    }

    /// Waits for the events that no request waits for, such as those of ended watches.
    pub(crate) async fn flush(&self, now: Timestamp) {
        if let Err(error) = self.queue.push(String::new(), now).wait().await {
            tracing::error!(%error, "failed to write the last events to the audit log");
        }
    }
}

impl AuditRotation {
    /// Whether a rotated file is kept that has this age, and so many newer ones.
    fn keeps(&self, newer: usize, age: SignedDuration) -> bool {
        let backups = self.max_backups.map_or(KEPT_FILES, |count| count as usize);
        let days = i64::from(self.max_days.unwrap_or(0));
        (backups == 0 || newer < backups) && (days == 0 || age <= SignedDuration::from_hours(24 * days))
    }
}

impl LogFile {
    fn open(path: &Path, largest: u64) -> std::io::Result<Self> {
        if path == Path::new(STANDARD_OUTPUT) {
            return Ok(Self {
                path: PathBuf::new(),
                file: File::from(std::io::stdout().as_fd().try_clone_to_owned()?),
                size: 0,
                largest: u64::MAX,
                rotation: AuditRotation::default(),
            });
        }
        let file = OpenOptions::new()
            .create(true)
            .append(true)
            .mode(0o600)
            .open(path)?;
        make_private(path);
        // If the directory can't be listed, the rotated files keep their modes. That doesn't affect logging.
        for old in old_files(path).unwrap_or_default() {
            make_private(&old);
        }
        Ok(Self {
            path: path.to_owned(),
            size: file.metadata()?.len(),
            file,
            largest,
            rotation: AuditRotation::default(),
        })
    }

    fn append(&mut self, line: &str, now: Timestamp) -> std::io::Result<()> {
        let length = u64::try_from(line.len()).unwrap_or(u64::MAX);
        if self.size > 0 && self.size.saturating_add(length) > self.largest {
            self.rotate(now)?;
        }
        self.file.write_all(line.as_bytes())?;
        self.size = self.size.saturating_add(length);
        Ok(())
    }

    /// Renames the log with a timestamp, starts a new file, and removes the rotated files that
    /// are too many or too old.
    fn rotate(&mut self, now: Timestamp) -> std::io::Result<()> {
        let name = self
            .path
            .file_name()
            .unwrap_or_default()
            .to_string_lossy()
            .into_owned();
        let directory = self.path.parent().unwrap_or(Path::new(".")).to_owned();
        let rotated = format!("{name}-{}", now.strftime(ROTATED_AT));
        std::fs::rename(&self.path, directory.join(rotated))?;
        *self = Self {
            rotation: self.rotation,
            ..Self::open(&self.path, self.largest)?
        };
        // Files such as `audit.log-copy` have no time, and aren't ours to remove.
        let with_time = |path: PathBuf| {
            let time = path.file_name()?.to_str()?.get(name.len() + 1..)?;
            let time = jiff::civil::DateTime::strptime(ROTATED_AT, time).ok()?;
            Some((path, jiff::tz::Offset::UTC.to_timestamp(time).ok()?))
        };
        let newest_first = old_files(&self.path)?.into_iter().rev().filter_map(with_time);
        for (newer, (path, time)) in newest_first.enumerate() {
            if !self.rotation.keeps(newer, now.duration_since(time)) {
                std::fs::remove_file(path)?;
            }
        }
        Ok(())
    }
}

/// Returns how many rotated files of this size fit into an eighth of their file system, but at least [`FEWEST_FILES`].
fn kept_files(disk_bytes: u64, file_bytes: u64) -> u32 {
    let fitting = match disk_bytes {
        0 => u64::MAX,
        _ => (disk_bytes / 8 / file_bytes).saturating_sub(1),
    };
    fitting.clamp(FEWEST_FILES, KEPT_FILES as u64) as u32
}

/// Returns the size of one file at which [`FEWEST_FILES`] and the log take an eighth of their file system.
/// Some file systems report no size.
fn largest_file(disk_bytes: u64) -> u64 {
    match disk_bytes {
        0 => LARGEST_FILE,
        _ => (disk_bytes / 8 / (FEWEST_FILES + 1)).clamp(SMALLEST_FILE, LARGEST_FILE),
    }
}

/// Returns the rotated files, oldest first.
fn old_files(log: &Path) -> std::io::Result<Vec<PathBuf>> {
    let prefix = format!("{}-", log.file_name().unwrap_or_default().to_string_lossy());
    let mut old: Vec<PathBuf> = std::fs::read_dir(log.with_file_name("."))?
        .flatten()
        .filter(|entry| entry.file_name().to_string_lossy().starts_with(&prefix))
        .map(|entry| entry.path())
        .collect();
    old.sort();
    Ok(old)
}

/// Restricts a world-readable file to mode 0600. Other modes, such as 0640, are the
/// administrator's choice and are kept.
fn make_private(path: &Path) {
    let is_public = path
        .symlink_metadata()
        .is_ok_and(|file| file.is_file() && file.permissions().mode() & 0o007 != 0);
    if is_public && let Err(error) = std::fs::set_permissions(path, Permissions::from_mode(0o600)) {
        tracing::warn!(%error, path = %path.display(), "failed to make the audit log private");
    }
}

/// The audit annotations that webhooks and policies add. They are kept in the request's extensions.
#[derive(Debug, Clone, Default)]
pub(crate) struct Annotations {
    /// The annotations so far. `None` if the request isn't audited.
    kept: Option<Arc<Mutex<BTreeMap<String, String>>>>,
    /// Whether to keep annotations that contain request data, such as patches.
    /// True at level `Request` and above.
    detailed: bool,
}

impl Annotations {
    pub(crate) fn from_parts(parts: &http::request::Parts) -> Self {
        parts.extensions.get::<Self>().cloned().unwrap_or_default()
    }

    pub(crate) fn are_kept(&self) -> bool {
        self.kept.is_some()
    }

    /// Adds an annotation, unless its key is already set.
    pub(crate) fn add(&self, key: String, value: &str) {
        if let Some(kept) = &self.kept {
            let mut kept = kept.lock();
            kept.entry(key).or_insert_with(|| value.to_owned());
        }
    }

    pub(crate) fn add_detail(&self, key: String, value: impl FnOnce() -> String) {
        if self.detailed {
            self.add(key, &value());
        }
    }

    pub(crate) fn extend(&self, annotations: Vec<(String, String)>) {
        for (key, value) in annotations {
            self.add(key, &value);
        }
    }
}

/// The audit event of a request in progress.
pub(crate) struct Record {
    annotations: Annotations,
    log: Arc<AuditLog>,
    env: Env,
    wanted: RequestAuditConfig,
    event: Value,
    /// Whether the request waits for its events.
    waits: bool,
    last: Option<Receipt>,
}

/// The attributes of an authenticated request that go into its audit event.
pub(crate) struct AuditedRequest<'a> {
    pub id: &'a str,
    pub uri: &'a http::Uri,
    pub headers: &'a HeaderMap,
    pub remote: SocketAddr,
    pub info: &'a RequestInfo,
    /// The authenticated user.
    pub user: &'a UserInfo,
    /// A health check never waits for the log, and has no events while the log hangs.
    pub is_health_check: bool,
}

impl Record {
    /// Begins an event. Returns `None` if the policy doesn't select the request.
    pub(crate) fn begin(log: &Arc<AuditLog>, env: &Env, request: &AuditedRequest<'_>) -> Option<Self> {
        let wanted = log.policy.evaluate(request.user.subject(), request.info);
        if wanted.level == Level::None || (request.is_health_check && log.hangs()) {
            return None;
        }
        let AuditedRequest { info, .. } = request;
        let agent = request.headers.get(http::header::USER_AGENT);
        let mut event = json!({
            "kind": "Event", "apiVersion": "audit.k8s.io/v1", "level": wanted.level.name(), "auditID": request.id,
            "requestURI": request.uri.path_and_query().map_or("/", |uri| uri.as_str()), "verb": info.verb,
            "user": request.user.to_json(), "sourceIPs": [request.remote.ip().to_string()],
            "userAgent": agent.and_then(|agent| agent.to_str().ok()).unwrap_or_default(),
            "requestReceivedTimestamp": time(env),
        });
        if info.is_resource_request {
            let mut object = json!({});
            for (field, value) in [
                ("resource", &info.resource),
                ("namespace", &info.namespace),
                ("name", &info.name),
                ("apiGroup", &info.api_group),
                ("apiVersion", &info.api_version),
                ("subresource", &info.subresource),
            ] {
                if !value.is_empty() {
                    object[field] = json!(value);
                }
            }
            event["objectRef"] = object;
        }
        let annotations = Annotations {
            kept: Some(Arc::default()),
            detailed: wanted.level >= Level::Request,
        };
        let mut record = Self {
            annotations,
            log: Arc::clone(log),
            env: env.clone(),
            wanted,
            event,
            waits: !request.is_health_check,
            last: None,
        };
        record.write("RequestReceived");
        Some(record)
    }

    /// Waits until the events so far are in the file. After a failure, the refusal doesn't wait again.
    pub(crate) async fn written(&mut self) -> Result<(), Hung> {
        let Some(receipt) = self.last.take().filter(|_| self.waits) else {
            return Ok(());
        };
        let outcome = receipt.wait().await;
        self.waits = outcome.is_ok();
        outcome
    }

    /// Records the impersonated user, and the verb that allowed a constrained impersonation.
    pub(crate) fn impersonates(&mut self, user: &UserInfo, constraint: Option<&str>) {
        self.event["impersonatedUser"] = user.to_json();
        if let Some(constraint) = constraint {
            self.event["authenticationMetadata"] = json!({"impersonationConstraint": constraint});
        }
    }

    /// Records the authorization decision. `denial` is the reason if the request was denied.
    pub(crate) fn decided(&mut self, denial: Option<&str>) {
        let decision = if denial.is_some() { "forbid" } else { "allow" };
        self.event["annotations"] = json!({
            "authorization.k8s.io/decision": decision,
            "authorization.k8s.io/reason": denial.unwrap_or_default(),
        });
    }

    /// Records why the request has failed. Below the level `Request`, only a refusal of access has its
    /// message recorded, because other messages can quote the object.
    pub(crate) fn failed(&mut self, error: &ApiError) {
        let mut status = json!({"metadata": {}, "status": "Failure", "reason": error.reason.as_str()});
        if matches!(error.code, 401 | 403) || self.wanted.level >= Level::Request {
            status["message"] = json!(error.message);
        }
        self.event["responseStatus"] = status;
    }

    /// Returns a handle through which admission adds annotations to this event.
    pub(crate) fn annotations(&self) -> Annotations {
        self.annotations.clone()
    }

    /// Records the name of a new object, which only the body has, and the body if the audit level requires it.
    pub(crate) fn sent(&mut self, body: &Bytes) {
        let reference = self.event.get("objectRef");
        let lacks_name = self.event["verb"] == "create"
            && reference.is_some_and(|reference| reference.get("name").is_none());
        let keeps_body = self.wanted.level >= Level::Request;
        let Some(object) = (lacks_name || keeps_body).then(|| self.object(body)).flatten() else {
            return;
        };
        let name = object["metadata"]["name"].as_str().unwrap_or_default();
        if lacks_name && !name.is_empty() {
            self.event["objectRef"]["name"] = json!(name);
        }
        if keeps_body {
            self.event["requestObject"] = object;
        }
    }

    /// Records the response and writes the final event.
    /// For a long-running request, the event is written when the response body is dropped.
    pub(crate) async fn complete(mut self, response: Response, long_running: bool) -> Result<Response, Hung> {
        let status = response.status().as_u16();
        if self.event.get("responseStatus").is_none() {
            self.event["responseStatus"] = json!({"metadata": {}});
        }
        self.event["responseStatus"]["code"] = json!(status);
        if long_running && response.status().is_success() {
            self.write("ResponseStarted");
            let mut open = Open(self);
            open.0.written().await?;
            return Ok(response.map(|body| {
                body.map_frame(move |frame| {
                    let _held = &open;
                    frame
                })
                .boxed_unsync()
            }));
        }
        if long_running || self.wanted.level < Level::RequestResponse {
            self.write("ResponseComplete");
            self.written().await?;
            return Ok(response);
        }
        let (parts, body) = response.into_parts();
        let body = body
            .collect()
            .await
            .map(|body| body.to_bytes())
            .unwrap_or_default();
        // Plain text may look like YAML.
        let content_type = parts.headers.get(http::header::CONTENT_TYPE);
        let format = BodyFormat::from_content_type(
            content_type
                .and_then(|value| value.to_str().ok())
                .unwrap_or_default(),
        );
        if let Some(object) = format.and_then(|_| self.object(&body)) {
            self.event["responseObject"] = object;
        }
        self.write("ResponseComplete");
        self.written().await?;
        Ok(http::Response::from_parts(parts, full(body)))
    }

    /// Decodes a body for the event. It uses the parsers of the verbs, so that a client can't keep an object
    /// out of the log by its encoding.
    fn object(&self, body: &Bytes) -> Option<Value> {
        let mut object: Value = if kubeschema::protobuf::is_protobuf(body) {
            kubeschema::protobuf::decode(body).ok()?.1
        } else if let Ok(parsed) = parse_json(body, None) {
            parsed.value
        } else {
            Some(parse_yaml(body, None).ok()?.value).filter(Value::is_object)?
        };
        if self.wanted.omit_managed_fields {
            Object::edit(&mut object)
                .metadata()
                .remove(ObjectMeta::MANAGED_FIELDS);
            for item in tree::list_mut(&mut object, &["items"]) {
                Object::edit(item).metadata().remove(ObjectMeta::MANAGED_FIELDS);
            }
        }
        Some(object)
    }

    fn write(&mut self, stage: &str) {
        if self.wanted.omit_stages.iter().any(|omitted| omitted == stage) {
            return;
        }
        let mut event = self.event.clone();
        event["stage"] = json!(stage);
        event["stageTimestamp"] = json!(time(&self.env));
        if let Some(kept) = &self.annotations.kept {
            let kept = kept.lock();
            for (key, value) in kept.iter() {
                event["annotations"][key] = json!(value);
            }
        }
        self.last = Some(self.log.queue.push(format!("{event}\n"), self.env.clock.now()));
    }
}

/// Writes the `ResponseComplete` event of a long-running request when it is dropped.
struct Open(Record);

impl Drop for Open {
    fn drop(&mut self) {
        self.0.write("ResponseComplete");
    }
}

fn time(env: &Env) -> String {
    env.clock.now().strftime("%Y-%m-%dT%H:%M:%S%.6fZ").to_string()
}

#[cfg(test)]
mod tests {
    use super::{KEPT_FILES, LogFile, kept_files, largest_file};
    use jiff::Timestamp;
    use std::fs::Permissions;
    use std::os::fd::AsRawFd as _;
    use std::os::unix::fs::PermissionsExt as _;

    #[test]
    fn a_dash_is_standard_output() {
        let log = LogFile::open("-".as_ref(), 10).expect("a log");
        let target = |fd: i32| std::fs::read_link(format!("/proc/self/fd/{fd}")).expect("open");
        assert_eq!(target(log.file.as_raw_fd()), target(1));
    }

    #[test]
    fn a_full_log_is_put_aside_and_the_oldest_go() {
        let directory = tempfile::tempdir().expect("a folder");
        let mut log = LogFile::open(&directory.path().join("audit.log"), 10).expect("a log");
        let foreign = directory.path().join("audit.log-0-copy");
        std::fs::write(&foreign, "").expect("written");
        for second in 0..120 {
            let now = Timestamp::from_second(second).expect("a time");
            log.append(&format!("line {second:02}\n"), now).expect("written");
        }
        std::fs::remove_file(foreign).expect("still there");
        let files = std::fs::read_dir(directory.path()).expect("a folder").count();
        assert_eq!(files, KEPT_FILES + 1);
        let last = std::fs::read_to_string(directory.path().join("audit.log")).expect("a file");
        assert_eq!(last, "line 119\n");
    }

    #[test]
    fn rotated_files_are_kept_by_number_and_by_age() {
        for (max_backups, max_days, kept) in [(0, 0, 19), (3, 0, 3), (0, 4, 5), (2, 4, 2)] {
            let directory = tempfile::tempdir().expect("a folder");
            let mut log = LogFile::open(&directory.path().join("audit.log"), 10).expect("a log");
            (log.rotation.max_backups, log.rotation.max_days) = (Some(max_backups), Some(max_days));
            for day in 0..20 {
                let now = Timestamp::from_second(day * 24 * 3600).expect("a time");
                log.append("one line\n", now).expect("written");
            }
            let files = std::fs::read_dir(directory.path()).expect("a folder").count();
            assert_eq!(files, kept + 1, "{max_backups} files, {max_days} days");
        }
    }

    #[test]
    fn the_files_are_smaller_on_a_small_disk() {
        assert_eq!(
            [0, 1, 100].map(|gib| largest_file(gib << 30) >> 20),
            [100, 11, 100]
        );
        let files = |gib: u64| kept_files(gib << 30, largest_file(gib << 30));
        assert_eq!([0, 1, 40, 100].map(files), [100, 10, 50, 100]);
    }

    #[test]
    fn other_users_can_read_neither_new_nor_existing_logs() {
        let directory = tempfile::tempdir().expect("a folder");
        let path = |name: &str| directory.path().join(name);
        let mode = |name: &str| path(name).metadata().expect("a file").permissions().mode() & 0o777;
        let files = [
            ("old", 0o644, 0o600),
            ("old-2026", 0o644, 0o600),
            ("shared", 0o640, 0o640),
            ("unrelated", 0o644, 0o644),
        ];
        for (name, before, _) in files {
            std::fs::write(path(name), "").expect("written");
            std::fs::set_permissions(path(name), Permissions::from_mode(before)).expect("changed");
        }
        for name in ["new", "old", "shared"] {
            LogFile::open(&path(name), 10).expect("a log");
        }
        assert_eq!(mode("new"), 0o600);
        for (name, _, after) in files {
            assert_eq!(mode(name), after, "{name}");
        }
    }
}
