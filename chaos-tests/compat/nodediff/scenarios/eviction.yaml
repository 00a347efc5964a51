# pkg/kubelet/eviction
# A restarted kubelet forgets the transition period too: `nodeConditionsLastObservedAt` is only in memory.
the limit of an emptyDir:
  container: {command: [victim]}
  volume: {emptyDir: {sizeLimit: 1Mi}}
  then: [{sh: fallocate -l 2M /proc/$c/root/mnt/v/big, until: reason=Evicted, patience: 80}]
the storage limit of a pod:
  volume: {emptyDir: {}}
  container: {command: [victim], resources: {limits: {ephemeral-storage: 1Mi}}}
  then: [{sh: fallocate -l 2M /proc/$c/root/mnt/v/big, until: reason=Evicted, patience: 80}]
the storage limit of a container:
  spec:
    containers:
    - {name: c, command: [victim], resources: {limits: {ephemeral-storage: 1Mi}}}
    - {name: d, resources: {limits: {ephemeral-storage: 9Mi}}}
  then: [{sh: fallocate -l 2M /proc/$c/root/tmp/big, until: reason=Evicted, patience: 80}]
logs count as storage:
  container: {command: [victim], resources: {limits: {ephemeral-storage: 1Mi}}}
  then: [{sh: 'printf "%2000000s\n" x >/proc/$c/fd/1', until: reason=Evicted, patience: 80}]
a critical pod may exceed its limit:
  volume: {emptyDir: {sizeLimit: 1Mi}}
  spec: {priorityClassName: system-node-critical}
  then: [{sh: fallocate -l 2M /proc/$c/root/mnt/v/big, until: seconds 30}]
---
settings: {evictionSoft: {nodefs.available: 1Gi}, evictionSoftGracePeriod: {nodefs.available: 5s}, evictionMaxPodGracePeriod: 7}
a soft threshold of disk space:
  container: {command: [victim]}
  volume: {emptyDir: {}}
  then:
  - sh: fallocate -l 1200M /proc/$c/root/mnt/v/big
    until: [reason=Evicted, shown status=True]
    show: [Node status.conditions.DiskPressure, events EvictionThresholdMet|NodeHasDiskPressure]
    restart: false
    patience: 80
---
settings: {evictionHard: {nodefs.inodesFree: "40000"}}
admission without inodes:
  show: [Node status.conditions.DiskPressure]
  until: shown status=True
  then: [{container: {resources: {requests: {cpu: 10m}}}, until: phase=Failed}]
---
settings: {memoryMiB: 400, evictionHard: {memory.available: 250Mi}}
a hard threshold of memory:
  volume: {emptyDir: {medium: Memory}}
  container: {run: "trap 'fallocate -l 130M /mnt/v/big; fallocate -l 60M /dev/shm/big' HUP; trap 'exit 1' TERM; sleep 9999 & wait; wait"}
  then:
  - sh: kill -HUP $c
    until: [reason=Evicted, shown status=True]
    show: [Node status.conditions.MemoryPressure]
    restart: false
    patience: 80
---
settings: {evictionSoft: {memory.available: 99.99%}, evictionSoftGracePeriod: {memory.available: 1h}}
memory pressure rejects a best-effort pod:
  <<: &pressure {show: [Node status.conditions.MemoryPressure], until: shown status=True}
  then: [{spec: {}, until: phase=Failed}]
memory pressure admits a burstable pod:
  <<: *pressure
  then: [{container: {resources: {requests: {cpu: 10m}}}}]
memory pressure admits a pod that tolerates it:
  <<: *pressure
  then: [{spec: {tolerations: [{key: node.kubernetes.io/memory-pressure, operator: Exists}]}}]
