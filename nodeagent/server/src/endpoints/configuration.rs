//! Serves `/configz`: the agent's settings that have a counterpart in the kubelet's `KubeletConfiguration`.

use super::response::{self, Response};
use nodeagent_server_host::config::NodeAgentConfig;
use serde_json::json;
use std::net::SocketAddr;
use std::time::Duration;

pub(super) fn handle(config: &NodeAgentConfig) -> Response {
    let listen: Option<SocketAddr> = config.listen.parse().ok();
    let is_secure = config.ca_pem.is_some();
    let seconds = |time: Duration| format!("{}s", time.as_secs_f64());
    let reserved = &config.reserved;
    let mut fields = json!({
        "apiVersion": "kubelet.config.k8s.io/v1beta1",
        "kind": "KubeletConfiguration",
        "address": listen.map(|listen| listen.ip()),
        "port": listen.map(|listen| listen.port()),
        "authentication": {"anonymous": {"enabled": !is_secure}, "webhook": {"enabled": is_secure}},
        "authorization": {"mode": if is_secure { "Webhook" } else { "AlwaysAllow" }},
        "rotateCertificates": is_secure && config.identity.is_none(),
        "serverTLSBootstrap": is_secure,
        "cgroupDriver": config.cgroup_driver.name(),
        "cgroupRoot": config.cgroup_root,
        "cgroupsPerQOS": true,
        "clusterDNS": config.cluster_dns,
        "clusterDomain": config.cluster_domain,
        "evictionHard": config.eviction.texts(),
        "maxPods": config.max_pods,
        "nodeLeaseDurationSeconds": (config.lease_renewal * 4).as_secs(),
        "nodeStatusUpdateFrequency": seconds(config.status_interval),
        "podLogsDir": config.logs_dir.join("pods"),
        "providerID": config.provider_id.as_deref().unwrap_or_default(),
        "registerWithTaints": config.taints,
        "shutdownGracePeriod": seconds(config.shutdown_grace),
        "shutdownGracePeriodCriticalPods": seconds(config.shutdown_grace_of_critical),
        "staticPodPath": config.static_pods.clone().unwrap_or_default(),
        "syncFrequency": seconds(config.volume_refresh),
        "systemReserved": {
            "cpu": format!("{}m", reserved.cpu_milli),
            "memory": reserved.memory_bytes.to_string(),
            "ephemeral-storage": reserved.storage_bytes.to_string(),
            "pid": reserved.pids.to_string(),
        },
    });
    let grace_periods = config
        .eviction_soft_grace
        .iter()
        .map(|(signal, grace)| (signal.name(), seconds(*grace)));
    let resolv_conf = config.resolv_conf.clone().unwrap_or("/etc/resolv.conf".into());
    // One call of `json!` can't take all fields.
    for (name, value) in [
        ("allowedUnsafeSysctls", json!(config.allowed_unsafe_sysctls)),
        ("containerLogMaxFiles", config.log_max_files.into()),
        ("containerLogMaxSize", config.log_max_bytes.to_string().into()),
        (
            "evictionMaxPodGracePeriod",
            config.eviction_max_pod_grace_seconds.into(),
        ),
        (
            "evictionMinimumReclaim",
            json!(config.eviction_minimum_reclaim.texts()),
        ),
        (
            "evictionPressureTransitionPeriod",
            seconds(config.eviction_pressure_transition).into(),
        ),
        ("evictionSoft", json!(config.eviction_soft.texts())),
        ("evictionSoftGracePeriod", grace_periods.collect()),
        ("imageGCHighThresholdPercent", config.image_gc.high_percent.into()),
        ("imageGCLowThresholdPercent", config.image_gc.low_percent.into()),
        (
            "imageMinimumGCAge",
            seconds(config.image_gc.min_age.unsigned_abs()).into(),
        ),
        ("podPidsLimit", config.pod_max_pids.unwrap_or(-1).into()),
        ("resolvConf", resolv_conf.to_string_lossy().into()),
        ("seccompDefault", config.seccomp_default.into()),
    ] {
        fields[name] = value;
    }
    response::json(&json!({"kubeletconfig": fields}))
}
