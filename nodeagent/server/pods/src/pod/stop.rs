//! Stops containers and sandboxes, and reads the message that a container has left.

use super::action::{ActionResult, ActionState, free, without_ids};
use super::directory;
use super::handlers;
use super::log_files;
use super::network_readiness;
use super::sources;
use kubeclient::EventKind;
use nodeagent_core::{
    LogOptions, ObservedContainer, PodModel, PodObservation, StopCause, handler_target, parse_stream,
};
use nodeagent_server_runtime::context::Context;
use nodeagent_server_runtime::runtime::RuntimeError;
use std::time::Duration;
use tokio::time::Instant;

/// The maximum size of a termination message. Upstream allows 4096 bytes per container, or 2048
/// if it comes from the log.
const MAX_MESSAGE: usize = 4096;
const MAX_LOG_MESSAGE: usize = 2048;
const LOG_MESSAGE_LINES: usize = 80;
/// How much of a log's end is searched for the fallback termination message.
/// This is enough for several log entries of the maximum size.
const LOG_END_BYTES: usize = 64 << 10;
/// The shortest time that a container gets to stop, even if its preStop hook has used up the grace period.
const MIN_GRACE_SECONDS: i64 = 2;

/// Runs the preStop hook, then stops the container, killing it after the grace period.
/// Returns true on success.
#[allow(clippy::too_many_arguments)]
pub(super) async fn stop_container(
    context: &Context,
    model: &PodModel,
    observed: &PodObservation,
    shared: &ActionState,
    id: &str,
    name: &str,
    grace_seconds: i64,
    cause: &StopCause,
) -> bool {
    let started = Instant::now();
    if shared.is_first_stop(id) {
        let kind = EventKind::Normal;
        let text = cause.message(model, name);
        context.event(model, Some(name), kind, "Killing", text);
        run_pre_stop(context, model, observed, id, name, grace_seconds).await;
    }
    let used = i64::try_from(started.elapsed().as_secs()).unwrap_or(i64::MAX);
    let left = grace_seconds.saturating_sub(used).max(MIN_GRACE_SECONDS);
    match context.runtime.stop_container(id, left).await {
        Ok(()) => true,
        Err(error) => {
            tracing::warn!( container = %name, %error, "failed to stop a container");
            if *cause == StopCause::PodStops {
                report_kill(context, model, "KillContainer", name, &error);
            }
            false
        }
    }
}

pub(super) async fn run_pre_stop(
    context: &Context,
    model: &PodModel,
    observed: &PodObservation,
    id: &str,
    name: &str,
    grace_seconds: i64,
) {
    // Without a grace period there is no time for a hook.
    let Some(container) = model.container(name).filter(|_| grace_seconds > 0) else {
        return;
    };
    let hooks = container.spec.lifecycle.as_ref();
    let Some(target) = hooks.and_then(|hooks| handler_target(hooks.pre_stop.as_ref()?, container)) else {
        return;
    };
    let ips = sources::pod_ips(context, model, observed);
    let timeout = Duration::from_secs(u64::try_from(grace_seconds).unwrap_or(0));
    if let Err(error) = handlers::run_hook(context, model, id, &ips, &target, timeout).await {
        // Events don't get the hook's command and output, which may have secrets.
        let error = format!("{error:#}");
        tracing::debug!(container = name, error, "failed to run a preStop hook");
        context.warn(model, Some(name), "FailedPreStopHook", "PreStopHook failed");
    }
}

pub(super) async fn stop_sandbox(
    context: &Context,
    model: &PodModel,
    shared: &ActionState,
    id: String,
) -> ActionResult {
    // Some sandboxes stop without the network, so the attempt follows in any case.
    network_readiness::wait(context, model).await;
    let Err(error) = context.runtime.stop_sandbox(&id).await else {
        shared.succeeded(&id);
        return ActionResult::SandboxStopped { id };
    };
    context.trials.doubt();
    report_kill(context, model, "KillPodSandbox", &model.uid, &error);
    free(id, Err(error), shared, "stop a sandbox").await
}

fn report_kill(context: &Context, model: &PodModel, action: &str, target: &str, error: &RuntimeError) {
    let error = without_ids(&error.with_code());
    let text =
        format!("error killing pod: failed to {action:?} for {target:?} with {action}Error: {error:?}");
    context.warn(model, None, "FailedKillPod", &text);
}

/// Reads the container's termination message, or the end of its log with `FallbackToLogsOnError`.
pub(super) async fn termination_message(
    context: &Context,
    model: &PodModel,
    container: &ObservedContainer,
) -> String {
    let spec = model.container(&container.name);
    let logs = directory::locate(context, &model.uid, directory::CONTAINERS).await;
    let path = logs.join(directory::termination_log(&container.name, container.attempt));
    let file = context.host.read_end(&path, MAX_MESSAGE).await;
    let text = tail(&file.unwrap_or_default(), MAX_MESSAGE);
    let from_logs = spec.and_then(|c| c.spec.termination_message_policy.as_deref());
    if !text.is_empty() || container.exit_code == 0 || from_logs != Some("FallbackToLogsOnError") {
        return text;
    }
    let log = log_files::file(context, model, &container.name, container.attempt);
    let data = context
        .host
        .read_end(&log, LOG_END_BYTES)
        .await
        .unwrap_or_default();
    let options = LogOptions {
        tail_lines: Some(LOG_MESSAGE_LINES),
        ..LogOptions::default()
    };
    tail(&parse_stream(&data, &options), MAX_LOG_MESSAGE)
}

fn tail(data: &[u8], max: usize) -> String {
    let from = data.len().saturating_sub(max);
    String::from_utf8_lossy(&data[from..]).into_owned()
}
