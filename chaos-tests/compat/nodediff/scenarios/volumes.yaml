# pkg/volume: emptydir, configmap, secret, downwardapi and projected
an emptyDir outlasts its container:
  volume: &empty {emptyDir: {}}
  container: {run: echo run >>/mnt/v/runs; exec idle}
  then: [{sh: kill -USR1 $c, until: &again [restartCount=1, ready]}]
an emptyDir with a group: {sample: true, volume: *empty, spec: &group {securityContext: {runAsUser: 5, fsGroup: 7}}}
memory as large as the node's: {volume: {emptyDir: {medium: Memory}}}
memory with a size: {sample: true, volume: {emptyDir: {medium: Memory, sizeLimit: 4Mi}}}
memory within the pod's limit: {volume: {emptyDir: {medium: Memory, sizeLimit: 1Gi}}, container: {resources: {limits: {memory: 16Mi}}}}
an unknown medium: {volume: {emptyDir: {medium: Tape}}, until: event FailedMount}
an unused volume: {spec: {volumes: [{name: v, secret: {secretName: missing}}]}}
the volumes of an ended pod: {volume: *empty, container: {run: touch /mnt/v/a}, spec: {restartPolicy: Never}, until: phase=Succeeded}
a ConfigMap changes:
  create: &map {ConfigMap: {data: {a: one, b: two}, binaryData: {c: AP8=}}}
  volume: &mapped {configMap: {name: o}}
  then: [{patch: {ConfigMap: {data: {a: new, b: null, d: more}}}, until: sh test -e /proc/$c/root/mnt/v/d}]
items and modes:
  sample: true
  create: *map
  volume: {configMap: {name: o, defaultMode: 0440, items: [{key: a, path: x/y/a}, {key: b, path: b, mode: 0700}]}}
a late ConfigMap: {volume: *mapped, until: event FailedMount, then: [{create: *map, patience: 70}]}
a missing item: {create: *map, volume: {configMap: {name: o, items: [{key: z, path: z}]}}, until: event FailedMount}
an optional ConfigMap appears:
  volume: {configMap: {name: o, optional: true}}
  then: [{create: *map, until: sh test -e /proc/$c/root/mnt/v/a}]
a ConfigMap is deleted: {create: *map, volume: *mapped, then: [{remove: ConfigMap, until: event FailedMount}]}
a Secret with a group:
  sample: true
  create: &secret {Secret: {stringData: {s: one}}}
  volume: {secret: {secretName: o, defaultMode: 0400}}
  spec: *group
a missing Secret: {volume: {secret: {secretName: o}}, until: event FailedMount}
an optional Secret is deleted:
  create: *secret
  volume: {secret: {secretName: o, optional: true}}
  then: [{remove: Secret, until: sh test ! -e /proc/$c/root/mnt/v/s}]
labels change:
  metadata: {labels: {b: c, a: d}}
  volume: {downwardAPI: {items: [{path: labels, fieldRef: {fieldPath: metadata.labels}}]}}
  then: [{patch: {Pod: {metadata: {labels: {a: new}}}}, until: sh grep new /proc/$c/root/mnt/v/labels}]
annotations and resources:
  metadata: {annotations: {a: "two\n\"lines\" é\x01"}}
  volume:
    downwardAPI:
      items:
      - {path: annotations, fieldRef: {fieldPath: metadata.annotations}}
      - {path: cpu, resourceFieldRef: {containerName: c, resource: limits.cpu}}
a projection of several sources:
  create: {<<: [*map, *secret]}
  volume:
    projected:
      sources: [{configMap: {name: o}}, {secret: {name: o}}, {downwardAPI: {items: [{path: a, fieldRef: {fieldPath: metadata.name}}]}}]
a projection of missing sources: {volume: {projected: {sources: [{configMap: {name: o}}, {secret: {name: o}}]}}, until: event FailedMount}
the default token: {until: [], then: [{spec: {automountServiceAccountToken: true}}]}
a token for a user:
  sample: true
  volume: &token {projected: {sources: [{serviceAccountToken: {path: token, audience: a, expirationSeconds: 7200}}]}}
  container: {securityContext: {runAsUser: 5}}
a token for a group: {volume: *token, spec: *group}
a subPath doesn't change:
  create: *map
  volume: *mapped
  container: {volumeMounts: [{name: v, mountPath: /mnt/v}, {name: v, mountPath: /mnt/a, subPath: a}]}
  then:
  - {patch: {ConfigMap: {data: {a: new}}}, until: sh grep new /proc/$c/root/mnt/v/a}
  - {sh: kill -USR1 $c, until: *again}
a volume inside a ConfigMap's:
  create: *map
  container: {volumeMounts: [{name: v, mountPath: /mnt/v}, {name: w, mountPath: /mnt/v/x/y}]}
  spec: {volumes: [{name: v, <<: *mapped}, {name: w, <<: *empty}]}
own hosts file: {create: *map, volume: *mapped, mount: {mountPath: /etc/hosts, subPath: a}}
---
# pkg/volume: hostpath, local and util/subpath
a read-only host directory: {sh: echo a >file, volume: &host {hostPath: {path: $DIR, type: Directory}}, mount: {readOnly: true}}
a new host directory: {sample: true, volume: {hostPath: {path: $DIR/a/b, type: DirectoryOrCreate}}, spec: &group {securityContext: {fsGroup: 7}}}
a new host file: {volume: {hostPath: {path: $DIR/a, type: FileOrCreate}}}
a host file without its directory: {volume: {hostPath: {path: $DIR/a/b, type: FileOrCreate}}, until: event FailedMount}
a missing host directory: {volume: {hostPath: {path: $DIR/a, type: Directory}}, until: event FailedMount}
a host path of another type: {volume: {hostPath: {path: $DIR, type: Socket}}, until: event FailedMount}
a host device: {volume: {hostPath: {path: /dev/null, type: CharDevice}}}
mounts reach a container:
  volume: *host
  mount: {mountPropagation: HostToContainer}
  then: [{sh: mount --mkdir -t tmpfs -o size=1m none new}]
mounts reach the host:
  volume: *host
  mount: {mountPropagation: Bidirectional}
  container: {securityContext: {privileged: true}, run: mkdir /mnt/v/new; mount -t tmpfs -o size=1m none /mnt/v/new; exec idle}
recursively read-only if possible: {volume: *host, mount: {readOnly: true, recursiveReadOnly: IfPossible}}
recursively read-only without the runtime's support:
  volume: *host
  mount: {readOnly: true, recursiveReadOnly: Enabled}
  until: CreateContainerConfigError
a relative mount path: {volume: *host, mount: {mountPath: mnt/v}}
a new subPath: {sample: true, volume: {emptyDir: {}}, mount: {subPath: a/b}, spec: *group}
a subPath from a variable: {volume: *host, mount: {subPathExpr: $(A)/b}, container: {env: [{name: A, value: a}]}}
a subPath from a missing variable: {volume: *host, mount: {subPathExpr: $(A)}, until: CreateContainerConfigError}
a subPath that is a link: {sh: mkdir a; touch a/file; ln -s a link, volume: *host, mount: {subPath: link}}
a subPath that leaves its volume:
  sh: mkdir in out; ln -s ../out in/link
  volume: {hostPath: {path: $DIR/in}}
  mount: {subPath: link}
  until: CreateContainerConfigError
a claim of a host directory: {pv: {hostPath: {path: $DIR}}, volume: {persistentVolumeClaim: {claimName: o, readOnly: true}}}
a local directory with a group: {sample: true, sh: mkdir -p a/b; touch a/file; ln -s file a/link, pv: &local {local: {path: $DIR/a}}, spec: *group}
a local directory whose root has the group:
  sh: install -d -g 7 -m 2775 a; touch a/file
  pv: *local
  spec: {securityContext: {fsGroup: 7, fsGroupChangePolicy: OnRootMismatch}}
a local directory with options: {sh: mkdir a, pv: {<<: *local, mountOptions: [noexec]}}
a missing local directory: {pv: *local, until: event FailedMount}
a local directory of another node:
  sh: mkdir a
  pv: {<<: *local, nodeAffinity: {required: {nodeSelectorTerms: [{matchExpressions: [{key: other, operator: Exists}]}]}}}
  until: event FailedMount
a blank local device: {device: true, pv: {local: {path: $DIR/device, fsType: ext4}}}
a local block device:
  device: true
  pv: {local: {path: $DIR/device}, volumeMode: Block}
  container: {volumeDevices: [{name: v, devicePath: /mnt/device}]}
a block device as a mount: {device: true, pv: {local: {path: $DIR/device}, volumeMode: Block}, until: event FailedMount}
an unbound claim:
  create: {PersistentVolumeClaim: {spec: &unbound {storageClassName: none, accessModes: [ReadWriteOnce], resources: {requests: {storage: 1}}}}}
  volume: {persistentVolumeClaim: {claimName: o}}
  until: event FailedMount
an ephemeral volume with a foreign claim:
  create: {PersistentVolumeClaim/p-v: {spec: *unbound}}
  volume: {ephemeral: {volumeClaimTemplate: {spec: *unbound}}}
  until: event FailedMount
