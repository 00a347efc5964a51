# pkg/volume/csi, and pkg/kubelet/volumemanager and pluginmanager
registration:
  driver: {info: {max_volumes_per_node: 3, accessible_topology: {segments: {rack: a}}}}
  show: [CSINode spec.drivers.$NS, Node metadata.labels.rack]
  until: []
  then: [{sh: rm /var/lib/kubelet/plugins_registry/$NS.sock, show: [CSINode spec.drivers.$NS], until: shown null}]
without staging: {driver: {}, pv: &plain {csi: {}}}
with staging:
  sample: true
  driver: &stages {can: [STAGE_UNSTAGE_VOLUME]}
  pv: {csi: {fsType: xfs, volumeAttributes: {a: b}}, mountOptions: [noatime]}
two pods share a staged volume:
  driver: *stages
  pv: {csi: {}, accessModes: [ReadWriteMany]}
  then: [{pod: q, volume: {persistentVolumeClaim: {claimName: o}}}, {delete: {}, until: gone}]
read-only: {driver: *stages, pv: {csi: {}, accessModes: [ReadOnlyMany]}, volume: {persistentVolumeClaim: {claimName: o, readOnly: true}}}
a single writer: {driver: {can: [SINGLE_NODE_MULTI_WRITER]}, pv: {csi: {}, accessModes: [ReadWriteOncePod]}}
secrets:
  create: {Secret/a: {stringData: {a: b}}, Secret/b: {stringData: {c: d}}}
  driver: *stages
  pv: &secrets {csi: {nodeStageSecretRef: {name: a, namespace: $NS}, nodePublishSecretRef: {name: b, namespace: $NS}}}
a missing secret: {sample: true, driver: *stages, pv: *secrets, until: event FailedMount}
the pod's information: {driver: {spec: {podInfoOnMount: true}}, pv: *plain}
a token: {driver: {spec: {tokenRequests: [{audience: a}]}}, pv: *plain}
inline: {sample: true, driver: {<<: *stages, spec: {podInfoOnMount: true}}, volume: &inline {csi: {driver: $NS, volumeAttributes: {a: b}}}}
inline without the driver's consent: {driver: {spec: {volumeLifecycleModes: [Persistent]}}, volume: *inline, until: event FailedMount}
an absent driver: {driver: {absent: true}, pv: *plain, until: event FailedMount}
a group with a file system type: {driver: {}, pv: &typed {csi: {fsType: ext4}}, spec: &group {securityContext: {fsGroup: 7}}}
no group without a file system type: {driver: {}, pv: *plain, spec: *group}
the group policy File: {driver: {spec: {fsGroupPolicy: File}}, pv: *plain, spec: *group}
the group policy None: {driver: {spec: {fsGroupPolicy: None}}, pv: *typed, spec: *group}
the driver applies the group: {driver: {can: [STAGE_UNSTAGE_VOLUME, VOLUME_MOUNT_GROUP]}, pv: *typed, spec: *group}
a subPath: {driver: {}, pv: *plain, mount: {subPath: a}}
an attachment:
  driver: {<<: *stages, spec: {attachRequired: true}}
  pv: *plain
  show: [Node status.volumesInUse]
  until: [shown $NS, ContainerCreating]
  then: [{attach: {attached: true, attachmentMetadata: {a: b}}, patience: 70}]
a block device:
  device: true
  driver: *stages
  pv: {csi: {}, volumeMode: Block}
  container: {volumeDevices: [{name: v, devicePath: /mnt/device}]}
a failed staging is repeated: {fail: {NodeStageVolume: [INTERNAL]}, driver: *stages, pv: *plain}
a refused staging isn't undone: {fail: {NodeStageVolume: INVALID_ARGUMENT}, driver: *stages, pv: *plain, until: event FailedMount}
an uncertain staging is undone: {fail: {NodeStageVolume: DEADLINE_EXCEEDED}, driver: *stages, pv: *plain, until: event FailedMount}
a refused publishing isn't undone: {fail: {NodePublishVolume: INVALID_ARGUMENT}, driver: *stages, pv: *plain, until: event FailedMount}
an uncertain publishing is undone: {fail: {NodePublishVolume: DEADLINE_EXCEEDED}, driver: *stages, pv: *plain, until: event FailedMount}
a failed unpublishing is repeated: {fail: {NodeUnpublishVolume: [INTERNAL]}, driver: *stages, pv: *plain}
a failed unstaging is repeated:
  fail: {NodeUnstageVolume: [INTERNAL]}
  driver: *stages
  pv: *plain
  then: [{delete: {}, until: [gone, seconds 15]}]
an expansion:
  <<: &expandable
    create: {StorageClass: {provisioner: $NS, allowVolumeExpansion: true}}
    driver: {can: [STAGE_UNSTAGE_VOLUME, EXPAND_VOLUME]}
    pv: *plain
  then:
  - &grows
    patch:
      PersistentVolumeClaim: {spec: {resources: {requests: {storage: 2Gi}}}}
      PersistentVolumeClaim/o/status: {status: {allocatedResources: {storage: 2Gi}, allocatedResourceStatuses: {storage: NodeResizePending}}}
      PersistentVolume: {spec: {capacity: {storage: 2Gi}}}
    show: [PersistentVolumeClaim status]
    until: call NodeExpandVolume
a refused expansion:
  <<: *expandable
  fail: {NodeExpandVolume: OUT_OF_RANGE}
  then: [*grows]
