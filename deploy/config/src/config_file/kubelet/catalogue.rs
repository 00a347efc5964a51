//! What becomes of each field of `KubeletConfiguration` (1.36).

/// The fields that work, as `FIELD=FLAG`.
const FLAGS: &str = "allowedUnsafeSysctls=allowed-unsafe-sysctls cgroupDriver=cgroup-driver clusterDNS=cluster-dns \
    clusterDomain=cluster-domain containerLogMaxFiles=container-log-max-files containerLogMaxSize=container-log-max-size \
    containerRuntimeEndpoint=container-runtime-endpoint evictionHard=eviction-hard \
    evictionMaxPodGracePeriod=eviction-max-pod-grace-period evictionMinimumReclaim=eviction-minimum-reclaim \
    evictionPressureTransitionPeriod=eviction-pressure-transition-period evictionSoft=eviction-soft \
    evictionSoftGracePeriod=eviction-soft-grace-period imageGCHighThresholdPercent=image-gc-high-threshold \
    imageGCLowThresholdPercent=image-gc-low-threshold imageMinimumGCAge=minimum-image-ttl-duration \
    kubeReserved=kube-reserved maxPods=max-pods nodeLeaseDurationSeconds=node-lease-duration-seconds \
    nodeStatusUpdateFrequency=node-status-update-frequency podPidsLimit=pod-max-pids providerID=provider-id \
    registerWithTaints=register-with-taints resolvConf=resolv-conf seccompDefault=seccomp-default \
    shutdownGracePeriod=shutdown-grace-period shutdownGracePeriodCriticalPods=shutdown-grace-period-critical-pods \
    staticPodPath=pod-manifest-path systemReserved=system-reserved";

/// The fields that can't be changed, and why. `FIELD=VALUE` names what the agent does anyway.
/// The other fields accept `0` and `false`.
const FIXED: &[(&str, &str)] = &[
    (
        "enableServer=true address port=10250 readOnlyPort healthzPort healthzBindAddress",
        "the agent serves only HTTPS, on port 10250 of its --address and of 127.0.0.1",
    ),
    (
        "tlsCertFile tlsPrivateKeyFile rotateCertificates=true serverTLSBootstrap=true",
        "the agent always requests and renews its certificates",
    ),
    (
        "tlsCipherSuites tlsCurvePreferences tlsMinVersion=VersionTLS12",
        "the agent offers TLS 1.2 and 1.3, with fixed ciphers",
    ),
    (
        "authentication authentication.webhook.enabled=true authorization authorization.mode=Webhook",
        "clients need a certificate of the cluster's CA or a token, and the API server decides what they may do",
    ),
    (
        "enableDebuggingHandlers=true enableSystemLogHandler=true enableSystemLogQuery enableProfilingHandler \
         enableContentionProfiling enableDebugFlagsHandler showHiddenMetricsForVersion",
        "the agent's endpoints are fixed; limit the access to them with RBAC",
    ),
    (
        "staticPodURL staticPodURLHeader httpCheckFrequency",
        "static pods come only from --pod-manifest-path",
    ),
    (
        "podLogsDir=/var/log/pods",
        "the path is fixed; mount another disk there",
    ),
    (
        "syncFrequency fileCheckFrequency nodeStatusReportFrequency volumeStatsAggPeriod runtimeRequestTimeout \
         streamingConnectionIdleTimeout containerLogMonitorInterval containerLogMaxWorkers=1 crashLoopBackOff",
        "the agent's intervals and timeouts are fixed",
    ),
    (
        "kubeAPIQPS kubeAPIBurst eventRecordQPS eventBurst contentType nodeStatusMaxImages= \
         configMapAndSecretChangeDetectionStrategy=Watch",
        "the agent's requests to the API server can't be tuned",
    ),
    (
        "serializeImagePulls maxParallelImagePulls=4 registryPullQPS registryBurst",
        "the agent pulls up to four images at once",
    ),
    (
        "imagePullCredentialsVerificationPolicy=NeverVerifyPreloadedImages preloadedImagesVerificationAllowlist",
        "pulled images need their credentials, and preloaded ones are open to all pods",
    ),
    (
        "imageMaximumGCAge",
        "images are removed only when their disk fills up",
    ),
    ("imageServiceEndpoint", "images go through the runtime's endpoint"),
    (
        "oomScoreAdj=-999 maxOpenFiles kubeletCgroups systemCgroups",
        "the agent sets only its own OOM score; its limits and its cgroup are those of its systemd unit",
    ),
    (
        "cgroupRoot cgroupsPerQOS=true qosReserved systemReservedCgroup kubeReservedCgroup enforceNodeAllocatable=pods",
        "the agent limits only pods, in cgroups below one that is named after the node",
    ),
    (
        "cpuManagerPolicy=none cpuManagerPolicyOptions cpuManagerReconcilePeriod reservedSystemCPUs memoryManagerPolicy=None \
         reservedMemory topologyManagerPolicy=none topologyManagerScope=container topologyManagerPolicyOptions",
        "the agent doesn't pin pods to CPUs or NUMA nodes",
    ),
    (
        "cpuCFSQuota=true cpuCFSQuotaPeriod=100ms",
        "CPU limits always apply, with a period of 100ms",
    ),
    (
        "singleProcessOOMKill= memoryThrottlingFactor memoryReservationPolicy=None kernelMemcgNotification",
        "the kernel's handling of a pod's memory can't be tuned",
    ),
    (
        "failSwapOn memorySwap memorySwap.swapBehavior=NoSwap",
        "the agent starts on a machine with swap, and pods don't swap",
    ),
    ("failCgroupV1", "the agent supports cgroup v1"),
    (
        "protectKernelDefaults hairpinMode=hairpin-veth makeIPTablesUtilChains iptablesMasqueradeBit iptablesDropBit",
        "the agent sets up the routes, the rules and the sysctls that the pod network needs",
    ),
    (
        "podCIDR runOnce registerNode=true",
        "the agent always registers its Node, and has no standalone mode",
    ),
    (
        "mergeDefaultEvictionSettings",
        "name every signal in --eviction-hard",
    ),
    ("podsPerCore", "use --max-pods"),
    (
        "enableControllerAttachDetach=true",
        "only the controller attaches volumes",
    ),
    ("volumePluginDir", "FlexVolume isn't supported; use a CSI driver"),
    (
        "localStorageCapacityIsolation=true",
        "limits of ephemeral storage always apply",
    ),
    (
        "shutdownGracePeriodByPodPriority",
        "pods stop in two groups; use --shutdown-grace-period-critical-pods",
    ),
    (
        "userNamespaces userNamespaces.idsPerPod=65536",
        "a pod always gets 65536 ids",
    ),
    ("featureGates=", "the agent has no feature gates"),
    (
        "logging logging.format=text",
        "TRIREME_LOG sets the level of the log",
    ),
    ("tracing", "OTEL_EXPORTER_OTLP_ENDPOINT enables traces"),
];

#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub enum Verdict {
    Flag(&'static str),
    Fixed {
        value: Option<&'static str>,
        reason: &'static str,
    },
}

/// Returns each field with its verdict. A nested field has that of its parent, unless it is listed.
pub fn all() -> impl Iterator<Item = (&'static str, Verdict)> {
    let flags = FLAGS.split(' ').filter_map(|entry| entry.split_once('='));
    let fixed = FIXED.iter().flat_map(|(fields, reason)| {
        fields.split(' ').map(move |entry| {
            let (field, value) = entry.split_once('=').unzip();
            (field.unwrap_or(entry), Verdict::Fixed { value, reason })
        })
    });
    flags
        .map(|(field, flag)| (field, Verdict::Flag(flag)))
        .chain(fixed)
}

pub fn verdict(field: &str) -> Option<Verdict> {
    all().find(|(name, _)| *name == field).map(|(_, verdict)| verdict)
}
