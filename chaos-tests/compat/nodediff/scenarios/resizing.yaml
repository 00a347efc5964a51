# pkg/kubelet/allocation, and the resize in kuberuntime
more cpu:
  sample: true
  container: &small {resources: {requests: {cpu: 10m, memory: 8Mi}, limits: {cpu: 200m, memory: 64Mi}}}
  then: [{resize: {requests: {cpu: 20m}, limits: {cpu: 300m}}, until: cpu=300m}]
less memory: {container: *small, then: [{resize: {limits: {memory: 48Mi}}, until: memory=48Mi}]}
more memory and less cpu: {container: *small, then: [{resize: {limits: {cpu: 150m, memory: 96Mi}}, until: memory=96Mi}]}
only the request of memory: {container: *small, then: [{resize: {requests: {memory: 9Mi}}, until: memory=9Mi}]}
a first limit: {container: {resources: {requests: {cpu: 10m}}}, then: [{resize: {limits: {cpu: 300m}}, until: cpu=300m}]}
with a restart:
  container: {<<: *small, resizePolicy: [{resourceName: memory, restartPolicy: RestartContainer}]}
  then: [{resize: {limits: {memory: 96Mi}}, until: [restartCount=1, ready]}]
a sidecar:
  spec: {initContainers: [{<<: *small, name: side, restartPolicy: Always}]}
  then: [{patch: {Pod/p/resize: {spec: {initContainers: [{name: side, resources: {limits: {cpu: 300m}}}]}}}, until: cpu=300m}]
one container shrinks before another grows:
  spec: {containers: [{<<: *small, name: c}, {<<: *small, name: d}]}
  then:
  - patch: {Pod/p/resize: {spec: {containers: [{name: c, resources: {limits: {cpu: 300m}}}, {name: d, resources: {limits: {cpu: 100m}}}]}}}
    until: cpu=300m
the whole pod:
  spec: *small
  then: [{patch: {Pod/p/resize: {spec: {resources: {limits: {cpu: 300m}}}}}, until: cpu=300m}]
the runtime refuses:
  container: *small
  then: [{fail: {UpdateContainerResources: INTERNAL}, resize: {limits: {cpu: 300m}}, until: reason=Error}]
---
deferred until a pod leaves:
  container: {resources: {requests: {cpu: 100m}}}
  also: [{pod: q, container: {resources: {requests: {cpu: 1500m}}}}]
  then:
  - {resize: {requests: {cpu: 900m}}, until: Deferred}
  - {until: cpu=900m, also: [{pod: q, delete: {}, until: gone}]}
deferred and taken back:
  container: {resources: {requests: {memory: 8Mi}}}
  also: [{pod: q, container: {resources: {requests: {memory: 8Mi}}}}]
  then:
  - {resize: {requests: {memory: 1945Mi}}, until: Deferred}
  - {resize: {requests: {memory: 8Mi}}, until: observedGeneration=3}
