# pkg/kubelet/kubelet_pods.go and envvars, and the security context in kuberuntime
references between variables:
  sample: true
  container:
    env: [{name: A, value: a}, {name: B, value: $(A) $$(A) $(C)}, {name: C, value: c}, {name: A, value: again}]
    command: [idle, $(B)]
    args: [$(A), $(NONE), $$]
fields of the pod:
  metadata: {labels: {a: b}, annotations: {c: d}}
  container:
    env:
    - {name: A, valueFrom: {fieldRef: {fieldPath: metadata.uid}}}
    - {name: B, valueFrom: {fieldRef: {fieldPath: "metadata.labels['a']"}}}
    - {name: C, valueFrom: {fieldRef: {fieldPath: "metadata.annotations['none']"}}}
    - {name: D, valueFrom: {fieldRef: {fieldPath: status.podIPs}}}
    - {name: E, valueFrom: {fieldRef: {fieldPath: status.hostIPs}}}
    - {name: F, valueFrom: {fieldRef: {fieldPath: spec.serviceAccountName}}}
resources default to the node's:
  container:
    resources: {requests: {cpu: 15m}}
    env:
    - {name: A, valueFrom: {resourceFieldRef: {resource: requests.cpu}}}
    - {name: B, valueFrom: {resourceFieldRef: {resource: limits.cpu, divisor: 1m}}}
    - {name: C, valueFrom: {resourceFieldRef: {resource: limits.memory, divisor: 1Mi}}}
    - {name: D, valueFrom: {resourceFieldRef: {resource: limits.ephemeral-storage}}}
whole ConfigMaps and Secrets:
  sample: true
  create: {ConfigMap: {data: {a: b, 1-odd.key: c}, binaryData: {d: ZQ==}}, Secret: {stringData: {a: s}}}
  container: {envFrom: [{configMapRef: {name: o}}, {secretRef: {name: o}}, {prefix: X_, configMapRef: {name: o}}]}
optional sources:
  container:
    envFrom: [{secretRef: {name: o, optional: true}}]
    env: [{name: A, valueFrom: {configMapKeyRef: {name: o, key: a, optional: true}}}]
a late ConfigMap:
  container: {envFrom: [{configMapRef: {name: o}}]}
  until: CreateContainerConfigError
  then: [{create: {ConfigMap: {data: {a: b}}}}]
a missing key:
  sample: true
  create: {Secret: {}}
  container: {env: [{name: A, valueFrom: {secretKeyRef: {name: o, key: a}}}]}
  until: CreateContainerConfigError
a variable from a file:
  volume: {emptyDir: {}}
  spec: &writer {initContainers: [{name: i, run: "echo \"A='b c'\" >/mnt/v/env", volumeMounts: [{name: v, mountPath: /mnt/v}]}]}
  container: {env: [{name: A, valueFrom: {fileKeyRef: {volumeName: v, path: env, key: A}}}]}
a file without the variable:
  volume: {emptyDir: {}}
  spec: *writer
  container: {env: [{name: A, valueFrom: {fileKeyRef: {volumeName: v, path: env, key: B}}}]}
  until: CreateContainerConfigError
links to Services:
  create: &services
    Service/my-db: {spec: {ports: [{name: a-b, port: 1}, {name: c, port: 2, protocol: UDP}]}}
    Service/headless: {spec: {clusterIP: None}}
  until: []
  then: [{spec: {}}]
no links to Services: {create: *services, until: [], then: [{spec: {enableServiceLinks: false}}]}
a terminal and a working directory: {container: {stdin: true, stdinOnce: true, tty: true, workingDir: /tmp/new}}
users and groups:
  sample: true
  spec: {securityContext: {runAsUser: 5, runAsGroup: 6, fsGroup: 7, supplementalGroups: [9, 8]}}
  container: {securityContext: {runAsUser: 1000}}
a group without a user: {container: {securityContext: {runAsGroup: 6}}}
non-root with a root image: {container: {securityContext: {runAsNonRoot: true}}, until: CreateContainerConfigError}
non-root with the user 0: {container: {securityContext: {runAsNonRoot: true, runAsUser: 0}}, until: CreateContainerConfigError}
non-root with a named user: {container: {image: $REPO/named-user:1, securityContext: {runAsNonRoot: true}}, until: CreateContainerConfigError}
non-root with a numeric user: {container: {image: $REPO/numeric-user:1, securityContext: {runAsNonRoot: true}}}
the image's named user: {container: {image: $REPO/named-user:1}}
a restricted container:
  container: {securityContext: {capabilities: {drop: [ALL], add: [CHOWN]}, allowPrivilegeEscalation: false, readOnlyRootFilesystem: true}}
a privileged container: {container: {securityContext: {privileged: true}}}
seccomp of the pod and of a container:
  spec:
    securityContext: {seccompProfile: {type: RuntimeDefault}}
    containers: [{name: c}, {name: d, securityContext: {seccompProfile: {type: Unconfined}}}]
a missing seccomp profile:
  container: {securityContext: {seccompProfile: {type: Localhost, localhostProfile: a/b.json}}}
  until: CreateContainerError
SELinux options: {spec: {securityContext: {seLinuxOptions: {level: "s0:c1,c2"}}}}
