# Values for the Helm chart kube-prometheus-stack. Trireme's components aren't pods, so the chart's Services would select
# nothing. The scheduler and the controllers are scraped through the API servers, and the service proxy through the
# node agents, each under the job name that the chart's rules and dashboards expect.

kubeScheduler:
  service: {enabled: false}
  serviceMonitor: {enabled: false}

kubeControllerManager:
  service: {enabled: false}
  serviceMonitor: {enabled: false}

prometheus:
  additionalServiceMonitors:
    - name: trireme-leaders
      namespaceSelector: {matchNames: [default]}
      selector:
        matchLabels: {component: apiserver, provider: kubernetes}
      endpoints:
        - port: https
          scheme: https
          bearerTokenFile: /var/run/secrets/kubernetes.io/serviceaccount/token
          tlsConfig:
            caFile: /var/run/secrets/kubernetes.io/serviceaccount/ca.crt
            serverName: kubernetes
          relabelings:
            - {action: replace, targetLabel: job, replacement: kube-scheduler}
          metricRelabelings:
            - {action: keep, sourceLabels: [__name__], regex: '(scheduler|process|rest_client)_.*'}
        - port: https
          scheme: https
          bearerTokenFile: /var/run/secrets/kubernetes.io/serviceaccount/token
          tlsConfig:
            caFile: /var/run/secrets/kubernetes.io/serviceaccount/ca.crt
            serverName: kubernetes
          relabelings:
            - {action: replace, targetLabel: job, replacement: kube-controller-manager}
          metricRelabelings:
            - {action: keep, sourceLabels: [__name__], regex: '(workqueue|process|rest_client)_.*'}

kubeApiServer:
  serviceMonitor:
    metricRelabelings:
      - {action: drop, sourceLabels: [__name__], regex: '(scheduler|workqueue)_.*'}
      # This list replaces the chart's own, which also drops the buckets that no rule needs.
      - action: drop
        sourceLabels: [__name__, le]
        regex: 'apiserver_request(_sli)?_duration_seconds_bucket;(0\.2|0\.4|0\.6|0\.8|1\.25|1\.5|2|3|4|6|8|15|20|45)(\.0)?'

kubeProxy:
  service: {enabled: false}
  serviceMonitor:
    # The Prometheus operator maintains this Service, whose endpoints are the nodes.
    selector:
      matchLabels: {app.kubernetes.io/name: kubelet, k8s-app: kubelet}
    port: https-metrics
    https: true
    relabelings:
      - {action: replace, targetLabel: job, replacement: kube-proxy}
    metricRelabelings:
      - {action: keep, sourceLabels: [__name__], regex: '(kubeproxy|process|rest_client)_.*'}

# The node agents serve DNS, and have no CoreDNS metrics. Enable this with the add-on `coredns`.
coreDns: {enabled: false}

# The store asks for a client certificate that can also read and write its data. See docs/monitoring.md.
kubeEtcd: {enabled: false}

# This list replaces the chart's own. It also leaves out the mounts of pods below the agent's directories.
prometheus-node-exporter:
  extraArgs:
    - --collector.filesystem.mount-points-exclude=^/(dev|proc|sys|(run|var/lib)/(containerd|docker|kubelet|trireme|trireme-agent)/.+)($|/)
    - --collector.filesystem.fs-types-exclude=^(autofs|binfmt_misc|bpf|cgroup2?|configfs|debugfs|devpts|devtmpfs|erofs|fusectl|hugetlbfs|iso9660|mqueue|nsfs|overlay|proc|procfs|pstore|rpc_pipefs|securityfs|selinuxfs|squashfs|sysfs|tracefs)$
