# pkg/kubelet/lifecycle and sysctl
settings: {allowedUnsafeSysctls: [net.core.somaxconn, kernel.msg*]}
too much cpu: {container: {resources: {requests: {cpu: 3}}}, until: phase=Failed}
too much memory: {container: {resources: {requests: {memory: 3Gi}}}, until: phase=Failed}
too much storage: {container: {resources: {requests: {ephemeral-storage: 9Gi}}}, until: phase=Failed}
too much for an init container:
  spec: {initContainers: [{name: i, resources: {requests: {cpu: 2}}}]}
  until: phase=Failed
too much with a sidecar:
  container: {resources: {requests: {cpu: 1}}}
  spec: {initContainers: [{name: side, restartPolicy: Always, resources: {requests: {cpu: 1}}}]}
  until: phase=Failed
too much for the whole pod: {spec: {resources: {requests: {memory: 3Gi}}}, until: phase=Failed}
too much with the overhead:
  create: {RuntimeClass: {handler: runc, overhead: {podFixed: {cpu: 2}}}}
  spec: {runtimeClassName: $NS}
  until: phase=Failed
no huge pages: {container: {resources: {limits: {hugepages-2Mi: 1Ti, cpu: 10m}}}, until: phase=Failed}
an unknown extended resource: {container: {resources: {limits: {example.test/unknown: 1}}}}
another node selector: {sample: true, spec: {nodeSelector: {disk: ssd}}, until: phase=Failed}
another node affinity:
  spec:
    affinity:
      nodeAffinity:
        requiredDuringSchedulingIgnoredDuringExecution:
          nodeSelectorTerms: [{matchFields: [{key: metadata.name, operator: NotIn, values: [$NODE]}]}]
  until: phase=Failed
another system: {sample: true, spec: {os: {name: windows}}, until: phase=Failed}
the label of another system: {metadata: {labels: {kubernetes.io/os: windows}}, until: phase=Failed}
a used host port:
  container: &port {ports: [{containerPort: 80, hostPort: 8001}]}
  then: [{pod: q, container: *port, until: phase=Failed}]
a host port with another protocol:
  container: {ports: [{containerPort: 80, hostPort: 8002}]}
  then: [{pod: q, container: {ports: [{containerPort: 80, hostPort: 8002, protocol: UDP}]}}]
the host port of an ended pod:
  container: {run: "true", ports: [{containerPort: 80, hostPort: 8003}]}
  spec: {restartPolicy: Never}
  until: phase=Succeeded
  then: [{pod: q, container: {ports: [{containerPort: 80, hostPort: 8003}]}}]
a forbidden sysctl:
  sample: true
  spec: {securityContext: {sysctls: [{name: kernel.shmmax, value: "1000"}]}}
  until: phase=Failed
a safe sysctl with slashes: {spec: {securityContext: {sysctls: [{name: net/ipv4/tcp_syncookies, value: "0"}]}}}
allowed unsafe sysctls:
  spec: {securityContext: {sysctls: [{name: net.core.somaxconn, value: "99"}, {name: kernel.msgmax, value: "999"}]}}
no AppArmor: {spec: {securityContext: {appArmorProfile: {type: RuntimeDefault}}}, until: phase=Failed}
strict groups without the runtime's support:
  spec: {securityContext: {supplementalGroupsPolicy: Strict}}
  until: phase=Failed
---
settings: {maxPods: 1, registerWithTaints: [{key: a, effect: NoExecute}, {key: b, effect: NoSchedule}]}
too many pods on a tainted node:
  spec: &tolerant {tolerations: [{key: a, operator: Exists}]}
  then: [{pod: q, spec: *tolerant, until: phase=Failed}]
