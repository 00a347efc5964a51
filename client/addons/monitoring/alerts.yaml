# Alert rules for Prometheus. The rules on `up` need the job names of prometheus.yaml. The others read all jobs except
# those whose names end in "pods", because any scraped pod can serve metrics of the same names.
groups:
  # The API servers' diagnosis, which `trireme why` prints. The other groups also work while no API server does.
  - name: trireme-diagnosis
    rules:
      - alert: TriremeClusterFailing
        expr: max by (rule) (trireme_problems{job!~".*pods", scope="cluster", severity="failing"}) > 0
        for: 3m
        labels: {severity: critical}
        annotations:
          summary: A part of the cluster fails ({{ $labels.rule }})
          description: "`trireme why` gives the cause, the evidence and the remedy."
      - alert: TriremeClusterWarning
        expr: max by (rule) (trireme_problems{job!~".*pods", scope="cluster", severity="warning"}) > 0
        for: 15m
        labels: {severity: warning}
        annotations:
          summary: A part of the cluster needs attention ({{ $labels.rule }})
          description: "`trireme why` gives the cause, the evidence and the remedy."
      - alert: TriremeWorkloadsFailing
        expr: max by (rule) (trireme_problems{job!~".*pods", scope="workload", severity="failing"}) > 0
        for: 15m
        labels: {severity: warning}
        annotations:
          summary: Workloads fail ({{ $labels.rule }})
          description: "`trireme why -A` names them, with cause, evidence and remedy."
      - alert: TriremeDiagnosisIncomplete
        expr: min(trireme_diagnosis_gaps{job!~".*pods"}) > 0
        for: 15m
        labels: {severity: warning}
        annotations:
          summary: No API server can check the whole cluster
          description: Problems may go unreported. `trireme why -A` says what wasn't checked.
  - name: trireme-store
    rules:
      - alert: TriremeStoreMemberDown
        expr: up{job="trireme-store"} == 0
        for: 1m
        labels: {severity: warning}
        annotations:
          summary: Store member {{ $labels.instance }} is down
          description: The cluster tolerates the loss of less than half of its store members. `trireme status` shows how many more may fail.
      - alert: TriremeStoreNoLeader
        expr: etcd_server_has_leader{job!~".*pods"} == 0
        for: 30s
        labels: {severity: critical}
        annotations:
          summary: Store member {{ $labels.instance }} has no leader
          description: Nothing can be written while a majority of the members is down or disconnected.
      - alert: TriremeStoreLeaderChanges
        expr: increase(etcd_server_leader_changes_seen_total{job!~".*pods"}[15m]) > 4
        labels: {severity: warning}
        annotations:
          summary: The store has changed its leader {{ $value | humanize }} times in 15 minutes
          description: The usual causes are an overloaded machine, a slow disk or an unstable network.
      - alert: TriremeStoreSlowDisk
        expr: histogram_quantile(0.99, sum by (le, instance) (rate(etcd_disk_wal_fsync_duration_seconds_bucket{job!~".*pods"}[5m]))) > 0.5
        for: 10m
        labels: {severity: warning}
        annotations:
          summary: The disk of store member {{ $labels.instance }} is slow
          description: 1 % of the syncs take {{ $value | humanizeDuration }} or longer. Every write waits for a sync.
      - alert: TriremeStoreAlarm
        expr: etcd_debugging_server_alarms{job!~".*pods"} > 0
        labels: {severity: critical}
        annotations:
          summary: The store has raised an alarm
          description: NOSPACE means that the quota is used up; CORRUPT names a member whose data differs from the majority's. `etcdctl alarm list` shows the alarms.
  - name: trireme-apiserver
    rules:
      - alert: TriremeApiServerDown
        expr: up{job="trireme-apiserver"} == 0
        for: 1m
        labels: {severity: warning}
        annotations:
          summary: API server {{ $labels.instance }} is down
      - alert: TriremeNoApiServer
        expr: absent(up{job="trireme-apiserver"} == 1)
        for: 1m
        labels: {severity: critical}
        annotations:
          summary: No API server answers
      - alert: TriremeApiServerErrors
        expr: |
          sum by (instance) (rate(apiserver_request_total{job!~".*pods", code=~"5.."}[5m]))
            / sum by (instance) (rate(apiserver_request_total{job!~".*pods"}[5m])) > 0.05
        for: 5m
        labels: {severity: warning}
        annotations:
          summary: API server {{ $labels.instance }} fails {{ $value | humanizePercentage }} of its requests
      - alert: TriremeApiServerRejects
        expr: sum by (priority_level) (rate(apiserver_flowcontrol_rejected_requests_total{job!~".*pods"}[5m])) > 0
        for: 10m
        labels: {severity: warning}
        annotations:
          summary: Requests of priority level {{ $labels.priority_level }} are rejected
          description: Clients get 429 because the API servers are overloaded.
      - alert: TriremeCertificateExpires
        expr: trireme_certificate_expiration_timestamp_seconds{job!~".*pods"} - time() < 14 * 86400
        labels: {severity: critical}
        annotations:
          summary: Certificate {{ $labels.certificate }} of {{ $labels.instance }} expires in {{ $value | humanizeDuration }}
          description: Certificates are renewed after two thirds of their life. `journalctl -u trireme-server` says why this one wasn't.
      - alert: TriremeBackupOverdue
        expr: time() - trireme_backup_last_success_timestamp_seconds{job!~".*pods"} > trireme_backup_interval_seconds{job!~".*pods"}
        for: 30m
        labels: {severity: warning}
        annotations:
          summary: The cluster's scheduled backup is overdue
          description: The usual causes are a full or missing folder, or a store without a quorum. `journalctl -u trireme-server` gives the reason.
      - alert: TriremeBackupChangesDelayed
        expr: time() - trireme_backup_changes_shipped_timestamp_seconds{job!~".*pods"} > 120
        for: 5m
        labels: {severity: warning}
        annotations:
          summary: The cluster's changes don't reach the bucket
          description: The bucket is away or full, or refuses the credentials. `trireme status` gives the reason.
  - name: trireme-components
    rules:
      - alert: TriremeLeaderNotWorking
        expr: max by (component) (trireme_leader_working{job!~".*pods"}) == 0
        for: 1m
        labels: {severity: critical}
        annotations:
          summary: The {{ $labels.component }} has no working leader
          description: Running pods continue, but new ones aren't created or scheduled. `trireme status` gives the reason.
      - alert: TriremeUnreadableObjects
        expr: trireme_apiserver_unreadable_objects{job!~".*pods"} > 0
        labels: {severity: critical}
        annotations:
          summary: "{{ $labels.instance }} can't read some values in the store"
          description: Lists that could contain them fail. The server's log names their keys.
      - alert: TriremePanic
        # A series starts at 1 with its first panic, which `increase` doesn't see.
        expr: increase(trireme_panics_total{job!~".*pods"}[15m]) > 0 or (trireme_panics_total{job!~".*pods"} > 0 unless trireme_panics_total{job!~".*pods"} offset 15m)
        labels: {severity: warning}
        annotations:
          summary: A panic has ended a unit of work ({{ $labels.unit }}) on {{ $labels.instance }}
          description: The process continues. This is a bug in Trireme; please report it with the log line that contains "panicked".
  - name: trireme-nodes
    rules:
      - alert: TriremeNodeDown
        expr: up{job="trireme-nodes"} == 0
        for: 2m
        labels: {severity: warning}
        annotations:
          summary: Node {{ $labels.instance }} doesn't answer
      - alert: TriremeNodeMemory
        expr: node_memory_working_set_bytes{job!~".*pods"} / on (instance) machine_memory_bytes{job!~".*pods"} > 0.95
        for: 5m
        labels: {severity: warning}
        annotations:
          summary: Node {{ $labels.instance }} uses {{ $value | humanizePercentage }} of its memory
          description: The node evicts pods when less than 100 MiB are left.
