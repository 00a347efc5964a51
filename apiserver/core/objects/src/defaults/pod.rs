//! Defaults of pods and of everything with a pod template (`pkg/apis/core/v1/defaults.go`, 1.36).

use std::sync::LazyLock;

use jsontree::{Value, json};
use kuberules::resources::{Side, is_huge_page, is_pod_level};
use kubeview::core_v1::{
    Container, ContainerPort, DownwardAPIVolumeFile, EmptyDirVolumeSource, HTTPGetAction, Pod, PodSpec,
    PodStatus, PodTemplateSpec, Probe, ResourceFieldSelector, ResourceRequirements, SecretVolumeSource,
    Volume,
};
use kubeview::{Edit, View};
use regex::Regex;

use super::{add_missing, canonicalize, storage};
use crate::pod::SpecResources;

/// Defaults a pod, which has more defaults than a template.
pub(super) fn pod(object: &mut Value) {
    let mut pod = Pod::edit(object);
    let mut spec = pod.spec();
    pod_spec(&mut spec);
    spec.enable_service_links().set_default(true);
    let host_network = spec.view().host_network();
    let finish = |mut container: Edit<'_, Container<'static>>| {
        requests_from_limits(container.resources());
        // Pod templates don't get default host ports, because those would remain after
        // `hostNetwork` is turned off.
        for mut port in container.ports().filter(|_| host_network) {
            if let Some(number) = port.view().get_as::<Option<i64>>(ContainerPort::CONTAINER_PORT) {
                port.host_port().set_if_zero(number);
            }
        }
    };
    spec.init_containers().for_each(finish);
    spec.containers().for_each(finish);
    pod_level_resources(&mut spec);
    if spec.view().termination_grace_period_seconds() < Some(0) {
        spec.termination_grace_period_seconds().set(1);
    }
    pod_ips(pod.status());
}

/// Defaults the status of an updated pod.
pub(super) fn status(new: &mut Value, old: &Value) {
    if !new["status"].shares(&old["status"]) {
        pod_ips(Pod::edit(new).status());
    }
}

/// Defaults pod-level resources from those of the containers (`defaultHugePagePodLimits`,
/// `defaultPodRequests`).
fn pod_level_resources(spec: &mut Edit<'_, PodSpec<'static>>) {
    let given = spec.view().resources();
    if given.limits().is_empty() && given.requests().is_empty() {
        return;
    }
    let container_totals = |side, wanted: &dyn Fn(&str) -> bool| -> Vec<(String, Value)> {
        let all = SpecResources(spec.view()).for_containers(side).into_iter();
        let missing = all.filter(|(name, _)| wanted(name) && !given.requests().contains_key(name));
        missing
            .map(|(name, amount)| (name, amount.to_stable_string().into()))
            .collect()
    };
    let limits = container_totals(Side::Limits, &|name| {
        is_huge_page(name) && !given.limits().contains_key(name)
    });
    let requests = container_totals(Side::Requests, &|name| matches!(name, "cpu" | "memory"));
    let mut resources = spec.resources();
    if !limits.is_empty() {
        resources.map_mut(ResourceRequirements::LIMITS).extend(limits);
    }
    let limits = resources
        .view()
        .limits()
        .iter()
        .filter(|(name, _)| is_pod_level(name));
    let limits: Vec<_> = limits
        .map(|(name, amount)| (name.to_owned(), amount.clone()))
        .collect();
    if resources.view().limits().is_empty() {
        return;
    }
    for (name, amount) in requests.into_iter().chain(limits) {
        resources
            .map_mut(ResourceRequirements::REQUESTS)
            .entry(name)
            .or_insert(amount);
    }
}

/// Keeps `podIP` equal to the first of `podIPs`. If they differ, `podIP` wins, because old
/// clients know only that.
fn pod_ips(mut status: Edit<'_, PodStatus<'static>>) {
    let single = status.view().pod_ip();
    let first = status.view().pod_ips().first().unwrap_or_default().ip();
    if single.is_empty() && !first.is_empty() {
        let first = first.to_owned();
        status.pod_ip().set(first);
    } else if single != first {
        let list = json!([{"ip": single}]);
        status.pod_ips().set(list);
    }
}

/// Defaults each missing request to the limit of the same resource.
fn requests_from_limits(mut resources: Edit<'_, ResourceRequirements<'static>>) {
    add_missing(
        &mut resources,
        ResourceRequirements::REQUESTS,
        ResourceRequirements::LIMITS,
    );
}

pub(super) fn template(mut template: Edit<'_, PodTemplateSpec<'static>>) {
    let mut spec = template.spec();
    pod_spec(&mut spec);
}

/// Applies the defaults that pods and pod templates share.
fn pod_spec(spec: &mut Edit<'_, PodSpec<'static>>) {
    spec.dns_policy().set_if_zero("ClusterFirst");
    spec.restart_policy().set_if_zero("Always");
    spec.security_context().ensure();
    spec.termination_grace_period_seconds().set_default(30);
    spec.scheduler_name().set_if_zero("default-scheduler");
    // `serviceAccount` is a deprecated alias of `serviceAccountName`; set both.
    let name = spec.view().service_account_name();
    let alias = spec.view().service_account();
    if name != alias {
        let account = if name.is_empty() { alias } else { name }.to_owned();
        spec.service_account_name().set(account.as_str());
        spec.service_account().set(account);
    }
    spec.init_containers().for_each(container);
    spec.containers().for_each(container);
    spec.ephemeral_containers().map(Edit::cast).for_each(container);
    resources(spec.resources());
    canonicalize(spec, &[PodSpec::OVERHEAD]);
    spec.volumes().for_each(volume);
}

fn resources(mut resources: Edit<'_, ResourceRequirements<'static>>) {
    canonicalize(
        &mut resources,
        &[ResourceRequirements::LIMITS, ResourceRequirements::REQUESTS],
    );
}

fn container(mut container: Edit<'_, Container<'static>>) {
    if container.view().image_pull_policy().is_empty() {
        let policy = pull_policy(container.view().image());
        container.image_pull_policy().set(policy);
    }
    container
        .termination_message_path()
        .set_if_zero("/dev/termination-log");
    container.termination_message_policy().set_if_zero("File");
    container.resources().ensure();
    resources(container.resources());
    for mut port in container.ports() {
        port.protocol().set_if_zero("TCP");
    }
    for mut variable in container.env() {
        if variable.view().value_from().is_set() {
            field_selectors(variable.value_from().cast());
        }
    }
    probe(container.liveness_probe());
    probe(container.readiness_probe());
    probe(container.startup_probe());
    if let Some(mut lifecycle) = container.lifecycle().present() {
        http_get(lifecycle.post_start().http_get());
        http_get(lifecycle.pre_stop().http_get());
    }
}

/// A valid image reference that has the tag `latest`, or neither a tag nor a digest
/// (`github.com/distribution/reference`).
static LATEST: LazyLock<Regex> = LazyLock::new(|| {
    let label = "[a-zA-Z0-9]([a-zA-Z0-9-]*[a-zA-Z0-9])?";
    let registry = format!(r"({label}(\.{label})*|\[[a-fA-F0-9:]+\])(:[0-9]+)?");
    let part = "[a-z0-9]+(([._]|__|-+)[a-z0-9]+)*";
    let digest = "sha256:[a-f0-9]{64}|sha384:[a-f0-9]{96}|sha512:[a-f0-9]{128}";
    Regex::new(&format!(
        "^({registry}/)?{part}(/{part})*(:latest(@({digest}))?)?$"
    ))
    .expect("the pattern is valid")
});

/// Returns the default pull policy, which is `Always` for the latest version of an image.
fn pull_policy(image: &str) -> &'static str {
    const MAX_NAME: usize = 255;
    let is_id = image.len() == 64 && image.bytes().all(|c| c.is_ascii_hexdigit());
    let name = image.split(":latest").next().unwrap_or(image);
    if !is_id && name.len() <= MAX_NAME && LATEST.is_match(image) {
        "Always"
    } else {
        "IfNotPresent"
    }
}

fn probe(probe: Edit<'_, Probe<'static>>) {
    let Some(mut probe) = probe.present() else {
        return;
    };
    probe.timeout_seconds().set_if_zero(1);
    probe.period_seconds().set_if_zero(10);
    probe.success_threshold().set_if_zero(1);
    probe.failure_threshold().set_if_zero(3);
    http_get(probe.http_get());
    if let Some(mut grpc) = probe.grpc().present() {
        grpc.service().set_default("");
    }
}

fn http_get(get: Edit<'_, HTTPGetAction<'static>>) {
    if let Some(mut get) = get.present() {
        get.path().set_if_zero("/");
        get.scheme().set_if_zero("HTTP");
    }
}

/// Defaults the `fieldRef` and `resourceFieldRef` of a downward API file or of an environment
/// variable's source.
fn field_selectors(mut holder: Edit<'_, DownwardAPIVolumeFile<'static>>) {
    if let Some(mut field) = holder.field_ref().present() {
        field.api_version().set_if_zero("v1");
    }
    if let Some(mut field) = holder.resource_field_ref().present() {
        field.divisor().set_default("0");
        canonicalize(&mut field, &[ResourceFieldSelector::DIVISOR]);
    }
}

/// Defaults a pod's volume. A volume without a source becomes an `emptyDir`.
fn volume(mut volume: Edit<'_, Volume<'static>>) {
    let mut fields = volume.ensure().iter();
    if fields.all(|(field, value)| field == Volume::NAME.name() || value.is_null()) {
        volume.empty_dir().ensure();
    }
    for source in [
        Volume::SECRET,
        Volume::CONFIG_MAP,
        Volume::DOWNWARD_API,
        Volume::PROJECTED,
    ] {
        if let Some(source) = volume.raw_mut(source) {
            SecretVolumeSource::edit(source).default_mode().set_default(0o644);
        }
    }
    canonicalize(&mut volume.empty_dir(), &[EmptyDirVolumeSource::SIZE_LIMIT]);
    if let Some(mut ephemeral) = volume.ephemeral().present()
        && let Some(mut template) = ephemeral.volume_claim_template().present()
    {
        storage::claim_spec(template.spec());
    }
    if let Some(mut image) = volume.image().present() {
        let policy = pull_policy(image.view().reference());
        image.pull_policy().set_if_zero(policy);
    }
    volume.downward_api().items().for_each(field_selectors);
    for mut source in volume.projected().sources() {
        if let Some(mut token) = source.service_account_token().present() {
            token.expiration_seconds().set_default(3600);
        }
        source.downward_api().items().for_each(field_selectors);
    }
    storage::volume_source(volume.cast());
}
