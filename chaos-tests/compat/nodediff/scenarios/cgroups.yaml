# pkg/kubelet/cm and qos
settings: {podPidsLimit: 200, seccompDefault: true}
guaranteed: {container: {resources: &limits {limits: {cpu: 200m, memory: 32Mi}}}}
burstable: {container: {resources: {<<: *limits, requests: {cpu: 1m, memory: 8Mi}}}}
one container without limits: {spec: {containers: [{name: c, resources: *limits}, {name: d}]}}
a larger init container:
  container: {resources: *limits}
  spec: {initContainers: [{name: i, run: "true", resources: {limits: {cpu: 300m, memory: 64Mi}}}]}
a sidecar adds to the pod:
  container: {resources: *limits}
  spec: {initContainers: [{name: side, restartPolicy: Always, resources: *limits}]}
limits of the whole pod: {spec: {resources: *limits}}
an overhead:
  create: {RuntimeClass: {handler: runc, overhead: {podFixed: {cpu: 10m, memory: 8Mi}}}}
  until: []
  then: [{container: {resources: *limits}, spec: {runtimeClassName: $NS}}]
a critical pod's OOM score: {spec: {priorityClassName: system-node-critical}}
the node's status:
  until: []
  show:
  - Node status.allocatable.cpu
  - Node status.allocatable.memory
  - Node status.allocatable.ephemeral-storage
  - Node status.conditions
  - Node status.addresses
  - Node status.daemonEndpoints
  - Node status.declaredFeatures
  - Node metadata.labels
