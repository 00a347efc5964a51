# The job names are those that the alerts and dashboards of deploy/monitoring expect. The store isn't scraped, because
# its client certificate gives access to all data.
global:
  scrape_interval: 15s
  evaluation_interval: 15s

rule_files: [alerts.yaml]

scrape_configs:
  - job_name: trireme-apiserver
    scheme: https
    tls_config: &tls {ca_file: /var/run/secrets/kubernetes.io/serviceaccount/ca.crt}
    authorization: &token {credentials_file: /var/run/secrets/kubernetes.io/serviceaccount/token}
    kubernetes_sd_configs:
      - role: endpoints
        namespaces: {names: [default]}
    relabel_configs:
      - source_labels: [__meta_kubernetes_endpoints_name]
        regex: kubernetes
        action: keep

  - job_name: trireme-nodes
    scheme: https
    tls_config: *tls
    authorization: *token
    kubernetes_sd_configs: &nodes
      - role: node
        selectors:
          - {role: node, label: "!trireme.io/simulated"}

  - job_name: trireme-resources
    metrics_path: /metrics/resource
    scheme: https
    tls_config: *tls
    authorization: *token
    kubernetes_sd_configs: *nodes
    metric_relabel_configs:
      # Those of containers come from the next job, with more labels.
      - source_labels: [__name__]
        regex: container_.*
        action: drop

  - job_name: trireme-containers
    metrics_path: /metrics/cadvisor
    scheme: https
    tls_config: *tls
    authorization: *token
    kubernetes_sd_configs: *nodes

  # Pods with the annotation `prometheus.io/scrape: "true"`. They get no token.
  - job_name: pods
    # Any tenant can add a target. A scrape beyond these limits fails, and nothing of it is stored.
    sample_limit: 20000
    body_size_limit: 10MB
    label_limit: 64
    label_name_length_limit: 256
    label_value_length_limit: 2048
    kubernetes_sd_configs:
      - role: pod
        selectors:
          - {role: pod, field: status.phase=Running}
    relabel_configs:
      - source_labels: [__meta_kubernetes_pod_annotation_prometheus_io_scrape]
        regex: "true"
        action: keep
      - source_labels: [__meta_kubernetes_pod_annotation_prometheus_io_scheme]
        regex: (https?)
        target_label: __scheme__
      - source_labels: [__meta_kubernetes_pod_annotation_prometheus_io_path]
        regex: (.+)
        target_label: __metrics_path__
      - source_labels: [__address__, __meta_kubernetes_pod_annotation_prometheus_io_port]
        regex: (\[.+\]|[^:]+)(?::\d+)?;(\d+)
        replacement: $1:$2
        target_label: __address__
      - source_labels: [__meta_kubernetes_namespace]
        target_label: namespace
      - source_labels: [__meta_kubernetes_pod_name]
        target_label: pod
