# pkg/kubelet/preemption. Each scenario competes for another resource.
a burstable pod goes before a guaranteed one:
  container: {command: [victim], resources: {requests: {cpu: 800m}}}
  also: [{pod: q, container: {resources: {limits: {cpu: 800m, memory: 16Mi}}}}]
  then:
  - pod: r
    container: {resources: {requests: {cpu: 800m}}}
    spec: &critical {priorityClassName: system-node-critical}
    also: [{until: phase=Failed}]
the smallest sufficient pod goes:
  container: {command: [victim], resources: {requests: {memory: 500Mi}}}
  also: [{pod: q, container: {resources: {requests: {memory: 1200Mi}}}}]
  then: [{pod: r, container: {resources: {requests: {memory: 600Mi}}}, spec: *critical, also: [{until: phase=Failed}]}]
a critical pod stays:
  container: &storage {resources: {requests: {ephemeral-storage: 1200Mi}}}
  spec: *critical
  then: [{pod: q, container: *storage, spec: *critical, until: phase=Failed}]
a host port is no reason:
  container: &port {ports: [{containerPort: 80, hostPort: 8001}]}
  then: [{pod: q, container: *port, spec: *critical, until: phase=Failed}]
