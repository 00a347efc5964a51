//! `/containerLogs`: a container's log for `kubectl logs`.

use super::Endpoints;
use super::log_reader::LogReader;
use super::response::{self, Response};
use super::router::Query;
use bytes::Bytes;
use http::StatusCode;
use jiff::{SignedDuration, Timestamp};
use k8s_openapi::api::core::v1::{ContainerStatus, PodStatus};
use nodeagent_core::{LogOptions, LogSelector, ObservedContainer};
use nodeagent_server_pods::pod::PodManager;
use nodeagent_server_runtime::context::Context;
use std::path::PathBuf;
use std::sync::Arc;
use std::time::Duration;
use tokio::sync::mpsc;
use tokio::time::sleep;

/// How often a followed log is checked.
const POLL_INTERVAL: Duration = Duration::from_millis(200);
/// The number of chunks that are buffered for a slow client.
const BACKLOG: usize = 1;

pub(super) async fn handle(
    endpoints: &Arc<Endpoints>,
    namespace: &str,
    pod: &str,
    container: &str,
    query: &Query,
) -> Response {
    let options = match options(query, endpoints.context.env.clock.now()) {
        Ok(options) => options,
        Err(error) => return response::text(StatusCode::BAD_REQUEST, error.to_string()),
    };
    let Some(view) = endpoints.pods.find(namespace, pod) else {
        return response::not_found(format!("pod \"{pod}\""));
    };
    if view.model.container(container).is_none() {
        let text = format!("container {container} is not valid for pod {pod}");
        return response::text(StatusCode::BAD_REQUEST, text);
    }
    let found = if query.flag(&["previous"]) {
        last_ended(&view.status, container)
            .and_then(|id| view.observed.attempts(container).find(|c| c.id == id))
    } else {
        view.observed.latest(container)
    };
    let Some(found) = found.cloned() else {
        let text = if query.flag(&["previous"]) {
            format!("previous terminated container \"{container}\" in pod \"{pod}\" not found")
        } else {
            let why = waiting_reason(&view.status, container);
            format!("container \"{container}\" in pod \"{pod}\" is waiting to start: {why}")
        };
        return response::text(StatusCode::BAD_REQUEST, text);
    };
    let path = match endpoints.context.runtime.log_path(&found.id).await {
        Ok(path) => PathBuf::from(path),
        Err(error) => return response::text(StatusCode::INTERNAL_SERVER_ERROR, error.to_string()),
    };
    let (sender, receiver) = mpsc::channel(BACKLOG);
    let log = Log {
        context: Arc::clone(&endpoints.context),
        pods: Arc::clone(&endpoints.pods),
        container: found,
        namespace: namespace.to_owned(),
        pod: pod.to_owned(),
        path,
        sender,
    };
    // Stream the log in a separate task, which ends when the client disconnects or the log is complete.
    support::panics::spawn("stream", log.send(options, query.flag(&["follow"])));
    response::stream(receiver)
}

/// Returns the container ID from `lastState`. While a container waits for a restart, that ID is
/// its most recent run.
fn last_ended<'a>(status: &'a PodStatus, container: &str) -> Option<&'a str> {
    let found = statuses(status).find(|s| s.name == container)?;
    let ended = found.last_state.as_ref()?.terminated.as_ref()?;
    let (_, id) = ended.container_id.as_ref()?.split_once("://")?;
    Some(id)
}

fn waiting_reason(status: &PodStatus, container: &str) -> String {
    let found = statuses(status).find(|s| s.name == container);
    let waiting = found.and_then(|s| s.state.as_ref()?.waiting.as_ref());
    let text = match waiting.and_then(|w| w.reason.as_deref()) {
        Some("ErrImagePull") => "image can't be pulled",
        Some("ImagePullBackOff") => "trying and failing to pull image",
        reason => reason.unwrap_or("ContainerCreating"),
    };
    text.to_owned()
}

fn statuses(status: &PodStatus) -> impl Iterator<Item = &ContainerStatus> {
    let lists = [
        &status.container_statuses,
        &status.init_container_statuses,
        &status.ephemeral_container_statuses,
    ];
    lists.into_iter().flat_map(|list| list.iter().flatten())
}

#[derive(Debug, thiserror::Error)]
enum OptionError {
    #[error("{0}: {1:?} is not a valid number")]
    Number(&'static str, String),
    #[error("sinceSeconds: must be greater than 0")]
    SinceSeconds,
    #[error("sinceTime: {0:?} is not an RFC 3339 time")]
    SinceTime(String),
}

fn options(query: &Query, now: Timestamp) -> Result<LogOptions, OptionError> {
    fn number<T: std::str::FromStr>(query: &Query, name: &'static str) -> Result<Option<T>, OptionError> {
        let Some(text) = query.get(name).filter(|t| !t.is_empty()) else {
            return Ok(None);
        };
        text.parse()
            .map(Some)
            .map_err(|_| OptionError::Number(name, text.to_owned()))
    }
    let since = match number::<i64>(query, "sinceSeconds")? {
        Some(..=0) => return Err(OptionError::SinceSeconds),
        // If the subtraction overflows, the whole log is selected.
        Some(seconds) => now.checked_sub(SignedDuration::from_secs(seconds)).ok(),
        None => query
            .get("sinceTime")
            .map(|text| {
                text.parse::<Timestamp>()
                    .map_err(|_| OptionError::SinceTime(text.to_owned()))
            })
            .transpose()?,
    };
    Ok(LogOptions {
        // A negative number of lines means all of them.
        tail_lines: number::<i64>(query, "tailLines")?.and_then(|n| usize::try_from(n).ok()),
        since,
        timestamps: query.flag(&["timestamps"]),
        limit_bytes: number::<usize>(query, "limitBytes")?,
        only_stderr: match query.get("stream") {
            Some("Stdout") => Some(false),
            Some("Stderr") => Some(true),
            _ => None,
        },
    })
}

struct Log {
    context: Arc<Context>,
    pods: Arc<PodManager>,
    container: ObservedContainer,
    namespace: String,
    pod: String,
    path: PathBuf,
    sender: mpsc::Sender<Bytes>,
}

impl Log {
    async fn send(self, options: LogOptions, follow: bool) {
        let host = &self.context.host;
        let Ok(log) = host.read_part(&self.path, 0, 0).await else {
            return;
        };
        let offset = options.tail_lines.map_or(0, |_| log.file_bytes);
        let mut reader = LogReader::new(Arc::clone(host), self.path.clone(), log.file, offset);
        if !follow {
            reader.stop_at(log.file_bytes);
        }
        reader.rewind(options.tail_lines.unwrap_or(0)).await;
        let mut selector = LogSelector::new(options);
        while !self.sender.is_closed() {
            // Check whether the container runs before reading, so that its final output isn't missed.
            let running = follow && self.is_running();
            let lines = reader.next().await;
            let mut out = Vec::new();
            let more = selector.push_all(&lines, &mut out);
            if !out.is_empty() && self.sender.send(Bytes::from(out)).await.is_err() || !more {
                return;
            }
            if lines.is_empty() {
                if !running {
                    return;
                }
                tokio::select! {
                    biased;
                    () = self.sender.closed() => return,
                    () = sleep(POLL_INTERVAL) => {}
                }
            }
        }
    }

    fn is_running(&self) -> bool {
        let view = self.pods.find(&self.namespace, &self.pod);
        view.is_some_and(|view| {
            let mut containers = view.observed.containers.iter();
            containers.any(|c| c.id == self.container.id && c.is_running())
        })
    }
}
