- object:
    apiVersion: v1
    kind: PersistentVolumeClaim
    metadata: {name: verdicts}
    spec: {accessModes: [ReadWriteOnce], storageClassName: "", resources: {requests: {storage: 2Gi}}}
  cases: |
    update {metadata.generateName: Upper} => Invalid metadata.generateName
    create {spec.volumeMode: ""} => NotSupported spec.volumeMode
    create {spec.dataSource: {kind: PersistentVolumeClaim, name: a}} show spec.dataSource.name, spec.dataSourceRef.name => accepted ["a","a"]
    create {spec.dataSource: {apiGroup: a.b, kind: K, name: a}} show spec.dataSource, spec.dataSourceRef => accepted [null,null]
    create {spec.dataSourceRef: {apiGroup: a.b, kind: K, name: a}} show spec.dataSource, spec.dataSourceRef => accepted [{"apiGroup":"a.b","kind":"K","name":"a"},{"apiGroup":"a.b","kind":"K","name":"a"}]
    create {spec.dataSourceRef: {apiGroup: a.b, kind: K, name: a, namespace: b}} show spec.dataSource, spec.dataSourceRef => accepted [null,null]
    create {spec.dataSourceRef: {kind: K, name: ""}} => Invalid spec.dataSource, Invalid spec.dataSourceRef, Required spec.dataSource.name, Required spec.dataSourceRef.name
    create {spec.dataSource: {kind: PersistentVolumeClaim, name: a}, spec.dataSourceRef: {kind: PersistentVolumeClaim, name: b}} => Invalid spec
    update {spec.selector: {}} => Forbidden spec
    update {spec.volumeMode: Block} => Forbidden spec, Invalid volumeMode
    update {spec.volumeAttributesClassName: a} => Forbidden spec
    update {metadata.annotations: {volume.beta.kubernetes.io/storage-class: a}} => Invalid metadata.annotations.volume.beta.kubernetes.io/storage-class
    create {spec.storageClassName: null, metadata.annotations: {volume.beta.kubernetes.io/storage-class: a}} then update {spec.storageClassName: a, metadata.annotations: null} => accepted
    create {spec.storageClassName: null, metadata.annotations: {volume.beta.kubernetes.io/storage-class: a}} then update {spec.storageClassName: b} => Forbidden spec
    create {spec.volumeAttributesClassName: a} then status {status.phase: Bound} then update {spec.volumeAttributesClassName: null} => accepted
    create {spec.volumeAttributesClassName: a} then status {status: {phase: Bound, currentVolumeAttributesClassName: a}} then update {spec.volumeAttributesClassName: null} => Forbidden spec.volumeAttributesClassName
    status {status.phase: null} show status.phase => accepted ["Pending"]
    status {status.capacity: {storage: "-1"}} => Invalid status.capacity[storage]
    status {status.allocatedResources: {cpu: "1", a.b/c: "-1"}} => Invalid status.allocatedResources[a.b/c], NotSupported status.allocatedResources
    status {status.allocatedResourceStatuses: {storage: Other}} => NotSupported status.allocatedResourceStatuses
    status {status.phase: Bound} then update {spec.resources.requests: null} => Forbidden spec, Forbidden spec.resources.requests.storage, Required spec.resources[storage]

- object:
    apiVersion: v1
    kind: PersistentVolume
    metadata: {name: verdicts}
    spec: {accessModes: [ReadWriteOnce], capacity: {storage: 1Gi}, csi: {driver: a.b, volumeHandle: h}}
  paths: {terms: spec.nodeAffinity.required.nodeSelectorTerms}
  cases: |
    update {metadata.generateName: Upper} => Invalid metadata.generateName
    create {spec.volumeMode: ""} => NotSupported spec.volumeMode
    create {spec.csi.driver: ""} => Required spec.csi.driver
    create {spec.csi.nodePublishSecretRef: {name: A}, spec.csi.nodeStageSecretRef: {}} => Invalid spec.csi.nodePublishSecretRef.name, Required spec.csi.nodePublishSecretRef.namespace
    create {spec.volumeAttributesClassName: ""} => Required spec.volumeAttributesClassName
    create {spec.csi: null, spec.hostPath: {path: /.}, spec.persistentVolumeReclaimPolicy: Recycle, spec.volumeAttributesClassName: a} => Forbidden spec.persistentVolumeReclaimPolicy, Required spec.csi
    create {spec.csi: null, spec.gcePersistentDisk: {}} => Required spec.persistentDisk.pdName
    create {spec.csi: null, spec.nfs: {server: a, path: /}, spec.cephfs: {}} => Forbidden spec.cephFS
    create {spec.csi: null, spec.nfs: {server: a, path: /}, spec.flexVolume: {driver: a}} => accepted
    create {spec.csi: null, spec.cinder: {volumeID: a, secretRef: {}}} => Required spec.cinder.secretRef.name, Required spec.cinder.secretRef.namespace
    create {spec.csi: null, spec.glusterfs: {endpoints: a, path: p, endpointsNamespace: ""}} => Invalid spec.glusterfs.endpointsNamespace
    create {spec.csi: null, spec.azureFile: {secretName: a, shareName: a, secretNamespace: ""}} => Required spec.azureFile.secretNamespace
    create {spec.csi: null, spec.storageos: {volumeName: a}} show warnings => accepted [["spec.storageOS: deprecated in v1.22, non-functional in v1.25+"]]
    create {spec.csi: null, spec.local: {path: /a}} => Required spec.nodeAffinity
    update {spec.csi.controllerExpandSecretRef: {name: a, namespace: a}} => accepted
    update {spec.csi.nodeStageSecretRef: {}} => Forbidden spec.persistentvolumesource
    update {spec.csi.readOnly: false} => accepted
    create {spec.volumeAttributesClassName: a} then update {spec.volumeAttributesClassName: null} => Forbidden spec.volumeAttributesClassName
    create {terms: [{matchExpressions: [{key: beta.kubernetes.io/os, operator: Exists}]}]} then update {terms.0.matchExpressions.0.key: kubernetes.io/os} => accepted
    create {terms: [{matchExpressions: [{key: kubernetes.io/os, operator: Exists}]}]} then update {terms.0.matchExpressions.0.key: beta.kubernetes.io/os} => Invalid nodeAffinity
    status {status.phase: null} show status.phase => accepted ["Pending"]
    create {spec.local: {path: /a}} => Forbidden spec.csi, Required spec.nodeAffinity

- object:
    apiVersion: storage.k8s.io/v1
    kind: StorageClass
    metadata: {name: verdicts}
    provisioner: a.b/c
  cases: |
    update {metadata.generateName: Upper} => Invalid metadata.generateName
    create {reclaimPolicy: ""} => accepted
    create {volumeBindingMode: ""} => NotSupported volumeBindingMode
    create {allowedTopologies: [{}]} => Duplicate allowedTopologies[0].matchLabelExpressions
    create {allowedTopologies: [{matchLabelExpressions: [{key: a, values: [b, b]}]}]} => Duplicate allowedTopologies[0].matchLabelExpressions[0].values[1]
    create {allowedTopologies: [{matchLabelExpressions: [{key: a, values: [b, c]}]}, {matchLabelExpressions: [{key: a, values: [c, b]}]}]} => Duplicate allowedTopologies[1].matchLabelExpressions
    create {allowedTopologies: [{matchLabelExpressions: [{key: beta.kubernetes.io/os, values: [b]}]}]} show warnings => accepted [["allowedTopologies[0].matchLabelExpressions[0].key: deprecated since v1.14; use \"kubernetes.io/os\" instead"]]
    update {provisioner: a.b/d, parameters: {a: b}, reclaimPolicy: Retain} => Invalid parameters, Invalid provisioner, Invalid reclaimPolicy

- object:
    apiVersion: storage.k8s.io/v1
    kind: CSIDriver
    metadata: {name: verdicts}
    spec: {}
  cases: |
    update {metadata.generateName: Upper} => accepted
    create {spec.preventPodSchedulingIfMissing: true} show spec, metadata.generation => accepted [{"attachRequired":true,"fsGroupPolicy":"ReadWriteOnceWithFSType","podInfoOnMount":false,"requiresRepublish":false,"seLinuxMount":false,"storageCapacity":false,"volumeLifecycleModes":["Persistent"]},null]
    create {spec.fsGroupPolicy: ""} => NotSupported spec.fsGroupPolicy
    create {spec.tokenRequests: [{audience: a}]} show warnings => accepted [["spec.serviceAccountTokenInSecrets is unset; if supported by this CSI driver, set to true to prevent possible logging of tokens in volume attributes"]]
    create {spec.tokenRequests: [{audience: a}]} then update {spec.podInfoOnMount: true} show warnings, metadata.generation => accepted [[],1]
    update {spec.attachRequired: false, spec.volumeLifecycleModes: [Ephemeral]} => Invalid spec.attachedRequired, Invalid spec.volumeLifecycleModes

- object:
    apiVersion: storage.k8s.io/v1
    kind: CSINode
    metadata: {name: verdicts}
    spec: {drivers: [{name: a.b, nodeID: a}]}
  paths: {d: spec.drivers.0}
  cases: |
    update {metadata.generateName: Upper} => Invalid metadata.generateName
    create {d.name: "", d.topologyKeys: [""]} => Invalid spec.drivers[0], Required spec.drivers[0], Required spec.drivers[0].name
    update {d.nodeID: b} => Invalid spec.drivers
    update {d.allocatable: {count: 3}} => accepted

- object:
    apiVersion: storage.k8s.io/v1
    kind: CSIStorageCapacity
    metadata: {name: verdicts}
    storageClassName: a
  cases: |
    update {metadata.generateName: Upper} => Invalid metadata.generateName
    create {nodeTopology.matchLabels: {beta.kubernetes.io/os: a}} show warnings => accepted [["nodeTopology.matchLabels.beta.kubernetes.io/os: deprecated since v1.14; use \"kubernetes.io/os\" instead"]]
    update {nodeTopology: {}, storageClassName: b} => Invalid nodeTopology, Invalid storageClassName

- object:
    apiVersion: storage.k8s.io/v1
    kind: VolumeAttachment
    metadata: {name: verdicts}
    spec: {attacher: a.b, nodeName: a, source: {persistentVolumeName: v}}
  cases: |
    update {metadata.generateName: Upper} => Invalid metadata.generateName
    create {spec.source: {inlineVolumeSpec: {accessModes: [ReadWriteOnce], csi: {driver: a.b, volumeHandle: h}}}} => accepted
    create {spec.source: {inlineVolumeSpec: {capacity: {storage: 1Gi}, volumeMode: Block, persistentVolumeReclaimPolicy: Delete}}} => Forbidden spec.source.inlineVolumeSpec.capacity, Forbidden spec.source.inlineVolumeSpec.persistentVolumeReclaimPolicy, Forbidden spec.source.inlineVolumeSpec.volumeMode, Required spec.source.inlineVolumeSpec, Required spec.source.inlineVolumeSpec.accessModes, Required spec.source.inlineVolumeSpec.csi
    update {spec.nodeName: b} => Invalid spec
    status {status.attachError: {errorCode: -1}} => Invalid status.attachError.errorCode
    status {status.attached: true, metadata.labels: {a: b}} show metadata.labels, status.attached => accepted [null,true]

- object:
    apiVersion: storage.k8s.io/v1
    kind: VolumeAttributesClass
    metadata: {name: verdicts}
    driverName: a.b
    parameters: {a: b}
  cases: |
    update {metadata.generateName: Upper} => Invalid metadata.generateName
    update {driverName: a.c, parameters: {a: c}} => Forbidden driverName, Forbidden parameters
    update {parameters: null} => Forbidden parameters, Required parameters
