# pkg/kubelet/nodeshutdown
settings: {shutdownGracePeriod: 30s, shutdownGracePeriodCriticalPods: 10s}
a pod that never restarts: {container: {command: [victim]}, spec: {restartPolicy: Never}, then: [&down {shutdown: true, until: terminated}]}
a pod that always restarts: {container: {command: [victim]}, spec: {}, then: [{<<: *down, until: call StopContainer}]}
a critical pod: {container: {command: [victim]}, spec: {restartPolicy: Never, priorityClassName: system-node-critical}, then: [*down]}
a short grace period:
  container: {command: [sleep, "9999"]}
  spec: {restartPolicy: OnFailure, terminationGracePeriodSeconds: 4}
  then: [*down]
a volume is released:
  driver: {can: [STAGE_UNSTAGE_VOLUME]}
  pv: {csi: {}}
  container: {command: [victim]}
  spec: {restartPolicy: Never}
  then: [{<<: *down, until: [terminated, call NodeUnstageVolume]}]
the node isn't ready: {until: [], then: [{shutdown: true, show: [Node status.conditions.Ready], until: shown status=False}]}
