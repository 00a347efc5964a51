//! Applies the steps of an in-place resize.

use super::action::without_ids;
use super::sandbox::sandbox_of;
use anyhow::{Context as _, anyhow, bail};
use nodeagent_core::{
    LinuxResources, PodCgroups, PodModel, PodObservation, ResizeStep, cgroup_resources, linux_resources,
    qos_class, totals_as_limits,
};
use nodeagent_server_runtime::context::Context;

pub(super) async fn container(
    context: &Context,
    model: &PodModel,
    id: &str,
    name: &str,
    step: &ResizeStep,
) -> anyhow::Result<()> {
    let mut container = model.container(name).context("no such container")?.clone();
    container.spec.resources = Some(step.to.clone());
    let wanted = linux_resources(model, &container, &context.node_info());
    if step.lowers_memory_limit() {
        let usage = context.runtime.usage().await?;
        let usage = usage
            .iter()
            .find(|usage| usage.container_id == id && usage.usage_bytes > 0);
        let own = match usage.map(|usage| i64::try_from(usage.usage_bytes).unwrap_or(i64::MAX)) {
            Some(used) => excess(&format!("container {name:?}"), wanted.memory_limit_bytes, used),
            None if context.config.simulated.is_some() => None,
            None => Some(format!("missing container {name:?} memory usage")),
        };
        check_memory(context, model, own).await?;
    }
    let updated = context.runtime.update_resources(id, &wanted).await;
    updated.map_err(|error| anyhow!(without_ids(&error.with_code())))
}

pub(super) async fn pod(
    context: &Context,
    model: &PodModel,
    observed: &PodObservation,
    step: &ResizeStep,
) -> anyhow::Result<()> {
    let [old, new] = [&step.from, &step.to].map(|totals| totals_as_limits(&model.allocated, totals));
    if old == new {
        return Ok(());
    }
    if old.memory_limit_bytes != new.memory_limit_bytes {
        check_memory(context, model, None).await?;
    }
    if let Some(sandbox) = observed.ready_sandbox() {
        let mut config = sandbox_of(context, model, sandbox.attempt);
        let overhead = &config.overhead;
        // The kubelet passes on what a cgroup without a limit has.
        let no_memory_limit = if context.host_facts.has_cgroup_v2 {
            -1
        } else {
            i64::MAX & !0xfff
        };
        let net = |limit: i64, overhead: i64, none: i64| if limit > 0 { limit - overhead } else { none };
        config.resources = LinuxResources {
            cpu_shares: (new.cpu_shares - overhead.cpu_shares).max(0),
            cpu_quota_us: net(new.cpu_quota_us, overhead.cpu_quota_us, -1),
            memory_limit_bytes: net(
                new.memory_limit_bytes,
                overhead.memory_limit_bytes,
                no_memory_limit,
            ),
            ..new.clone()
        };
        // Some runtimes that lack this call don't say so by their status code.
        if let Err(error) = context.runtime.announce_resize(&sandbox.id, &config).await {
            tracing::debug!(%error, "failed to announce a pod's resize to the runtime");
        }
    }
    // Zero leaves a limit as it is. The start of a container may have set the other one to its final value.
    let changed = |old: i64, new: i64| if old == new { 0 } else { new };
    let limits = LinuxResources {
        cpu_quota_us: changed(old.cpu_quota_us, new.cpu_quota_us),
        memory_limit_bytes: changed(old.memory_limit_bytes, new.memory_limit_bytes),
        ..new
    };
    set_limits(context, model, &limits).await
}

/// Gives the pod's cgroup all resources of the spec at once.
pub(super) async fn limit_pod(context: &Context, model: &PodModel) -> anyhow::Result<()> {
    check_memory(context, model, None).await?;
    set_limits(context, model, &cgroup_resources(&model.allocated)).await
}

async fn set_limits(context: &Context, model: &PodModel, limits: &LinuxResources) -> anyhow::Result<()> {
    let limited = context
        .host
        .create_pod_cgroup(&cgroups(context, model), limits)
        .await;
    limited.context("failed to set the pod's cgroup limits")
}

/// Refuses a limit that would make the kernel kill a container (`validateMemoryResizeAction` in the kubelet).
async fn check_memory(
    context: &Context,
    model: &PodModel,
    container_excess: Option<String>,
) -> anyhow::Result<()> {
    let limit = cgroup_resources(&model.allocated).memory_limit_bytes;
    let usage = context.host.group_usage(&cgroups(context, model).pod).await;
    match (excess("pod", limit, usage.working_set_bytes), container_excess) {
        (Some(one), Some(other)) => bail!("cannot decrease memory limits: [{one}, {other}]"),
        (Some(one), None) | (None, Some(one)) => bail!("cannot decrease memory limits: {one}"),
        (None, None) => Ok(()),
    }
}

fn excess(what: &str, limit: i64, used: i64) -> Option<String> {
    (1..=used)
        .contains(&limit)
        .then(|| format!("attempting to set {what} memory limit ({limit}) below current usage ({used})"))
}

fn cgroups(context: &Context, model: &PodModel) -> PodCgroups {
    PodCgroups::new(&context.config.cgroup_root, qos_class(&model.pod), &model.uid)
}
