- object:
    apiVersion: v1
    kind: Pod
    metadata: {name: web, labels: {app: web}}
    spec: {automountServiceAccountToken: false, containers: [{name: app, image: "web:1"}]}
  paths: {c: spec.containers.0, sc: spec.securityContext, csc: spec.containers.0.securityContext, notes: metadata.annotations}
  cases: |
    update {metadata.generateName: Upper} => Invalid metadata.generateName
    # Defaults
    create {} show c, status, metadata.generation, warnings => accepted [{"image":"web:1","imagePullPolicy":"IfNotPresent","name":"app","resources":{},"terminationMessagePath":"/dev/termination-log","terminationMessagePolicy":"File"},{"phase":"Pending","qosClass":"BestEffort"},1,[]]
    create {c.image: web} show c.imagePullPolicy => accepted ["Always"]
    create {c.image: "registry.example:5000/team/web"} show c.imagePullPolicy => accepted ["Always"]
    create {c.image: "web:latest@sha256:0123456789abcdef0123456789abcdef0123456789abcdef0123456789abcdef"} show c.imagePullPolicy => accepted ["Always"]
    create {c.image: "web@sha256:0123456789abcdef0123456789abcdef0123456789abcdef0123456789abcdef"} show c.imagePullPolicy => accepted ["IfNotPresent"]
    create {c.image: Web} show c.imagePullPolicy => accepted ["IfNotPresent"]
    create {c.image: "a b:latest"} show c.imagePullPolicy => accepted ["IfNotPresent"]
    create {spec.terminationGracePeriodSeconds: -1} show spec.terminationGracePeriodSeconds, warnings => accepted [1,[]]
    create {spec.hostNetwork: true, c.ports: [{containerPort: 80}]} show c.ports => accepted [[{"containerPort":80,"hostPort":80,"protocol":"TCP"}]]
    create {c.resources.limits: {cpu: 1, memory: 1Gi}} show c.resources, status.qosClass => accepted [{"limits":{"cpu":"1","memory":"1Gi"},"requests":{"cpu":"1","memory":"1Gi"}},"Guaranteed"]
    create {spec.resources.limits: {memory: 4Gi}, c.resources.requests: {memory: 1Gi, cpu: 1}} show spec.resources, status.qosClass => accepted [{"limits":{"memory":"4Gi"},"requests":{"cpu":"1","memory":"1Gi"}},"Burstable"]
    create {spec.resources.limits: {memory: 4Gi, cpu: 2}} show spec.resources, status.qosClass => accepted [{"limits":{"cpu":"2","memory":"4Gi"},"requests":{"cpu":"2","memory":"4Gi"}},"Guaranteed"]
    create {spec.resources.requests: {cpu: 1}, c.resources.requests: {memory: 1Gi}} show spec.resources => accepted [{"requests":{"cpu":"1"}}]
    create {spec.resources.requests: {cpu: 1}, c.resources.limits: {memory: 1Gi, hugepages-2Mi: 4Mi}} show spec.resources => accepted [{"limits":{"hugepages-2Mi":"4Mi"},"requests":{"cpu":"1","hugepages-2Mi":"4Mi","memory":"1Gi"}}]
    create {spec.resources: {}, c.resources.requests: {cpu: 1}} show status.qosClass => accepted ["BestEffort"]
    create {spec.schedulingGates: [{name: wait}]} show status.conditions.0.reason => accepted ["SchedulingGated"]
    create {notes: {pod.beta.kubernetes.io/init-containers: "[]", a: b}} show notes => accepted [{"a":"b"}]
    # Features that are off
    create {c.lifecycle.stopSignal: SIGINT} show c.lifecycle => accepted [null]
    create {spec.schedulingGroup.podGroupName: g} show spec.schedulingGroup => accepted [null]
    create {spec.volumes: [{name: v, projected: {sources: [{clusterTrustBundle: {path: p}}]}}]} show spec.volumes.0.projected.sources, warnings => accepted [[{}],["volume \"v\" (Projected) has no sources provided"]]
    create {spec.volumes: [{name: v, projected: {sources: [{podCertificate: {signerName: a, keyType: b}}]}}]} show spec.volumes.0.projected.sources => accepted [[{}]]
    create {sc.seLinuxChangePolicy: MountOption} => NotSupported spec.securityContext.seLinuxChangePolicy
    create {sc.seLinuxChangePolicy: Recursive} => accepted
    create {spec.tolerations: [{key: a, operator: Gt, value: "1"}]} => NotSupported spec.tolerations[0].operator
    # Names
    create {metadata.name: a.b} show warnings => accepted [["metadata.name: this is used in the Pod's hostname, which can result in surprising behavior; a DNS label is recommended: [must not contain dots]"]]
    create {c.name: C} => Invalid spec.containers[0].name
    create {spec.hostnameOverride: a.b} => accepted
    create {spec.hostnameOverride: ""} => Invalid spec.hostnameOverride
    create {spec.hostnameOverride: a, spec.setHostnameAsFQDN: true} => Forbidden spec.hostnameOverride
    create {spec.hostnameOverride: a, spec.hostNetwork: true} => Forbidden spec.hostnameOverride
    create {spec.hostnameOverride: aaaaaaaaaaaaaaaaaaaaaaaaaaaaaaaa.aaaaaaaaaaaaaaaaaaaaaaaaaaaaaaaa} => TooLong spec.hostnameOverride
    create {spec.dnsConfig.searches: [_a.b_c.d., .]} => accepted
    create {spec.dnsConfig.searches: [a_, __b]} => Invalid spec.dnsConfig.searches[0], Invalid spec.dnsConfig.searches[1]
    create {spec.dnsConfig.nameservers: ["::ffff:1.2.3.4", 010.0.0.1]} => Invalid spec.dnsConfig.nameservers[0], Invalid spec.dnsConfig.nameservers[1]
    create {spec.hostAliases: [{ip: "2001:DB8::1", hostnames: [a]}]} show warnings => accepted [["spec.hostAliases[0].ip: IPv6 address \"2001:DB8::1\" should be in RFC 5952 canonical format (\"2001:db8::1\")"]]
    # Annotations
    create {notes: {controller.kubernetes.io/pod-deletion-cost: "-08"}} => accepted
    create {notes: {controller.kubernetes.io/pod-deletion-cost: "+8"}} => Invalid metadata.annotations[controller.kubernetes.io/pod-deletion-cost]
    create {notes: {scheduler.alpha.kubernetes.io/tolerations: "{"}} => Invalid metadata.annotations
    create {notes: {scheduler.alpha.kubernetes.io/tolerations: '[{"key": "a b"}]'}} => Invalid metadata.annotations.scheduler.alpha.kubernetes.io/tolerations[0].key
    create {notes: {scheduler.alpha.kubernetes.io/tolerations: '[{"key": "a"}]'}} => accepted
    create {notes: {seccomp.security.alpha.kubernetes.io/pod: other}} => Invalid metadata.annotations.seccomp.security.alpha.kubernetes.io/pod
    create {notes: {seccomp.security.alpha.kubernetes.io/pod: unconfined}} show warnings => accepted [["metadata.annotations[seccomp.security.alpha.kubernetes.io/pod]: non-functional in v1.27+; use the \"seccompProfile\" field instead"]]
    create {notes: {seccomp.security.alpha.kubernetes.io/pod: unconfined}, sc.seccompProfile.type: RuntimeDefault} => Forbidden spec.securityContext.seccompProfile.type
    create {notes: {seccomp.security.alpha.kubernetes.io/pod: docker/default}, sc.seccompProfile.type: RuntimeDefault} => accepted
    create {notes: {container.seccomp.security.alpha.kubernetes.io/app: localhost/a}, csc.seccompProfile: {type: Localhost, localhostProfile: b}} => Forbidden spec.containers[0].securityContext.seccompProfile.localhostProfile
    create {notes: {container.apparmor.security.beta.kubernetes.io/app: localhost/a}} show csc, warnings => accepted [{"appArmorProfile":{"localhostProfile":"a","type":"Localhost"}},["metadata.annotations[container.apparmor.security.beta.kubernetes.io/app]: deprecated since v1.30; use the \"appArmorProfile\" field instead"]]
    create {notes: {container.apparmor.security.beta.kubernetes.io/app: unconfined}, sc.appArmorProfile.type: Unconfined} show csc, warnings => accepted [null,[]]
    create {notes: {container.apparmor.security.beta.kubernetes.io/app: unconfined}, sc.appArmorProfile.type: RuntimeDefault} show csc => accepted [{"appArmorProfile":{"type":"Unconfined"}}]
    create {notes: {container.apparmor.security.beta.kubernetes.io/app: unconfined}, csc.appArmorProfile.type: RuntimeDefault} => Forbidden spec.containers[0].securityContext.appArmorProfile.type
    create {notes: {container.apparmor.security.beta.kubernetes.io/other: bad}} => Invalid metadata.annotations[container.apparmor.security.beta.kubernetes.io/other]
    # Security
    create {sc.seccompProfile: {type: Localhost, localhostProfile: ""}} => accepted
    create {sc.seccompProfile: {type: Other, localhostProfile: a}} => Invalid spec.securityContext.seccompProfile.localhostProfile, NotSupported spec.securityContext.seccompProfile.type
    create {sc.appArmorProfile: {type: Localhost, localhostProfile: ""}} => Required spec.securityContext.appArmorProfile.localhostProfile
    create {sc.appArmorProfile: {type: Other, localhostProfile: a}} => NotSupported spec.securityContext.appArmorProfile.type
    create {spec.hostIPC: true, sc.sysctls: [{name: kernel.shmmax, value: "1"}, {name: kernel.shm_next_id, value: "1"}]} => Invalid spec.securityContext.sysctls[0].name
    create {spec.hostUsers: false, spec.hostPID: true, spec.hostNetwork: true} => Forbidden spec.HostPID, Forbidden spec.hostNetwork
    create {spec.hostUsers: false, spec.volumes: [{name: v, persistentVolumeClaim: {claimName: c}}], c.volumeDevices: [{name: v, devicePath: /d}]} => Forbidden spec.containers[0].volumeDevices
    create {spec.os.name: linux, csc.windowsOptions: {}} => Forbidden spec.containers[0].securityContext.windowsOptions
    create {spec.os.name: windows, csc.runAsUser: 1, spec.hostPID: true} => Forbidden spec.containers[0].securityContext.runAsUser, Forbidden spec.hostPID
    create {spec.os.name: windows, spec.resources.limits: {cpu: 1}} => Forbidden spec.resources
    create {sc.windowsOptions: {gmsaCredentialSpecName: A, gmsaCredentialSpec: ""}} => Invalid spec.securityContext.windowsOptions.gmsaCredentialSpec, Invalid spec.securityContext.windowsOptions.gmsaCredentialSpecName
    create {sc.windowsOptions.runAsUserName: 'corp.example\me'} => accepted
    create {sc.windowsOptions.runAsUserName: '.x\me'} => Invalid spec.securityContext.windowsOptions.runAsUserName
    create {sc.windowsOptions.runAsUserName: 'a\b\c'} => Invalid spec.securityContext.windowsOptions.runAsUserName
    create {csc.windowsOptions.runAsUserName: "me@there"} => Invalid spec.containers[0].securityContext.windowsOptions.runAsUserName
    create {csc.windowsOptions.runAsUserName: ". ."} => Invalid spec.containers[0].securityContext.windowsOptions.runAsUserName
    create {sc.windowsOptions.hostProcess: true} => Invalid spec.hostNetwork
    create {sc.windowsOptions.hostProcess: true, spec.hostNetwork: true} => accepted
    create {sc.windowsOptions.hostProcess: true, spec.hostNetwork: true, spec.initContainers: [{name: i, image: i, securityContext: {windowsOptions: {hostProcess: false}}}]} => Invalid spec, Invalid spec.initContainers[0].securityContext.windowsOptions.hostProcess
    # Containers
    create {c.env: [{name: A, valueFrom: {fieldRef: {fieldPath: spec.host}}}]} => accepted
    create {c.env: [{name: A, valueFrom: {resourceFieldRef: {resource: limits.memory, divisor: "1024"}}}]} => Invalid spec.containers[0].env[0].valueFrom.resourceFieldRef.divisor
    create {c.env: [{name: A, valueFrom: {resourceFieldRef: {resource: limits.cpu, divisor: 1000m}}}]} => accepted
    create {c.env: [{name: A, valueFrom: {fileKeyRef: {volumeName: V, path: ../a, key: "="}}}]} => Invalid spec.containers[0].env[0].valueFrom.fileKeyRef.key, Invalid spec.containers[0].env[0].valueFrom.fileKeyRef.path, Invalid spec.containers[0].env[0].valueFrom.fileKeyRef.volumeName, NotFound spec.containers[0].env[0].valueFrom.fileKeyRef.volumeName
    create {c.env: [{name: A, valueFrom: {fileKeyRef: {volumeName: v, path: /a, key: k}}}], spec.volumes: [{name: v}]} => accepted
    create {c.env: [{name: A, valueFrom: {fileKeyRef: {volumeName: v, path: a, key: k}}}], spec.volumes: [{name: v, hostPath: {path: /}}]} => Invalid spec.containers[0].env[0].valueFrom.fileKeyRef.volumeName
    create {c.ports: [{containerPort: 80, hostIP: 10.0.0.1, name: http}]} show warnings => accepted [["spec.containers[0].ports[0]: hostIP set without hostPort: {Name:http HostPort:0 ContainerPort:80 Protocol:TCP HostIP:10.0.0.1}"]]
    create {spec.initContainers: [{name: i, image: i, resizePolicy: [{resourceName: cpu, restartPolicy: RestartContainer}]}]} => Invalid spec.initContainers[0].resizePolicy[0].restartPolicy
    create {spec.initContainers: [{name: i, image: i}, {name: j, image: j, ports: [{containerPort: 1, hostPort: 1}, {containerPort: 2, hostPort: 1}]}]} => Duplicate spec.initContainers[0].ports[1].hostPort
    create {spec.volumes: [{name: v, image: {reference: data}}], c.volumeMounts: [{name: v, mountPath: /v, subPathExpr: $(A)}]} show spec.volumes.0.image => accepted [{"pullPolicy":"Always","reference":"data"}]
    create {c.resources.limits: {cpu: 1, hugepages-2Mi: 3Mi}} => Invalid spec.containers[0].resources.limits[hugepages-2Mi], Invalid spec.containers[0].resources.requests[hugepages-2Mi]
    create {c.resources.limits: {cpu: 1, hugepages-2Mi: 4Mi}, spec.resources.limits: {cpu: 1, hugepages-2Mi: 2Mi}} => Invalid spec.resources.containers[0][hugepages-2Mi].limits, Invalid spec.resources.limits[hugepages-2Mi], Invalid spec.resources.requests[hugepages-2Mi]
    create {c.resources.requests: {cpu: 2}, spec.resources.limits: {cpu: 1}} => Invalid spec.resources.requests
    create {spec.resources: {limits: {ephemeral-storage: 1Gi}, claims: [{name: a}]}} => Forbidden spec.resources.claims, NotFound spec.resources.claims[0], NotSupported spec.resources.limits[ephemeral-storage]
    # Placement
    create {spec.topologySpreadConstraints: [{maxSkew: 1, topologyKey: z, whenUnsatisfiable: DoNotSchedule, matchLabelKeys: [app], labelSelector: {matchLabels: {app: web}}}]} => Invalid spec.topologySpreadConstraints[0][0]
    create {spec.topologySpreadConstraints: [{maxSkew: 1, topologyKey: z, whenUnsatisfiable: DoNotSchedule, matchLabelKeys: [app], labelSelector: {}}]} show spec.topologySpreadConstraints.0.labelSelector => accepted [{"matchExpressions":[{"key":"app","operator":"In","values":["web"]}]}]
    create {spec.affinity.podAffinity.requiredDuringSchedulingIgnoredDuringExecution: [{topologyKey: z, matchLabelKeys: [app], labelSelector: {matchLabels: {app: web}}}]} => Invalid spec.affinity.podAffinity.requiredDuringSchedulingIgnoredDuringExecution[0][0]
    create {spec.affinity.podAffinity.requiredDuringSchedulingIgnoredDuringExecution: [{topologyKey: z, matchLabelKeys: [a], mismatchLabelKeys: [a]}]} => Forbidden spec.affinity.podAffinity.requiredDuringSchedulingIgnoredDuringExecution[0].matchLabelKeys, Forbidden spec.affinity.podAffinity.requiredDuringSchedulingIgnoredDuringExecution[0].mismatchLabelKeys, Invalid spec.affinity.podAffinity.requiredDuringSchedulingIgnoredDuringExecution[0].matchLabelKeys[0]
    create {spec.affinity.nodeAffinity.preferredDuringSchedulingIgnoredDuringExecution: [{weight: 1, preference: {matchExpressions: [{key: a, operator: In, values: ["-"]}]}}]} show warnings => accepted [["spec.affinity.nodeAffinity.preferredDuringSchedulingIgnoredDuringExecution[0].preference.matchExpressions[0].values[0]: - is invalid, a valid label must be an empty string or consist of alphanumeric characters, '-', '_' or '.', and must start and end with an alphanumeric character (e.g. 'MyValue',  or 'my_value',  or '12345', regex used for validation is '(([A-Za-z0-9][-A-Za-z0-9_.]*)?[A-Za-z0-9])?')"]]
    # Updates
    update {c.image: "web:2"} show metadata.generation, warnings => accepted [2,[]]
    update {metadata.labels.more: x} show metadata.generation => accepted [1]
    update {spec.dnsConfig: {}} => Forbidden spec
    update {spec.activeDeadlineSeconds: 5} => accepted
    update {c.lifecycle.stopSignal: SIGINT} show metadata.generation => accepted [1]
    update {notes: {container.apparmor.security.beta.kubernetes.io/app: unconfined}} => Forbidden metadata.annotations[container.apparmor.security.beta.kubernetes.io/app]
    create {spec.schedulingGates: [{name: wait}]} then update {spec.affinity.nodeAffinity: {}} => accepted
    create {spec.schedulingGates: [{name: wait}]} then update {spec.affinity.podAffinity: {}} => Forbidden spec
    ephemeralcontainers {spec.ephemeralContainers: [{name: e, image: e}], c.image: other} show c.image, metadata.generation => accepted ["web:1",2]
    ephemeralcontainers {spec.ephemeralContainers: [{name: e, image: e, lifecycle: {}}]} => Forbidden spec.ephemeralContainers[0].lifecycle
    ephemeralcontainers {spec.ephemeralContainers: [{name: app, image: e, targetContainerName: x}]} => Duplicate spec.ephemeralContainers[0].name, NotFound spec.ephemeralContainers[0].targetContainerName
    create {spec.nodeName: node, notes: {kubernetes.io/config.mirror: m}} then ephemeralcontainers {spec.ephemeralContainers: [{name: e, image: e}]} => Forbidden []
    create {metadata.name: xxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxx} show warnings => accepted [["metadata.name: this is used in the Pod's hostname, which can result in surprising behavior; a DNS label is recommended: [must be no more than 63 characters]"]]
    update {spec.schedulingGates: [{name: a}, {name: a}]} => Duplicate spec.schedulingGates[1], Forbidden spec.schedulingGates[1].name
    create {spec.volumes: [{name: v}], c.env: [{name: F, valueFrom: {fileKeyRef: {volumeName: v, path: p, key: K}}}]} then update {c.env.0.valueFrom.fileKeyRef.optional: false} show metadata.generation => accepted [1]
    create {spec.volumes: [{name: v}], c.env: [{name: F, valueFrom: {fileKeyRef: {volumeName: v, path: p, key: K}}}]} then update {c.env.0.valueFrom.fileKeyRef.optional: true} => Forbidden spec
    create {notes: {kubernetes.io/config.mirror: a}, spec.nodeName: node} then update {spec.resourceClaims: [{name: a, resourceClaimName: a}]} => Forbidden [], Forbidden spec
    status {status.podIP: "2001:DB8::1", status.podIPs: [{ip: "2001:DB8::1"}]} show warnings => accepted [["status.podIPs[0].ip: IPv6 address \"2001:DB8::1\" should be in RFC 5952 canonical format (\"2001:db8::1\")"]]
    status {status.startTime: "2020-01-01t00:00:00z"} => 400

- object:
    apiVersion: v1
    kind: Pod
    metadata: {name: volumes}
    spec: {automountServiceAccountToken: false, containers: [{name: app, image: "web:1"}], volumes: [{name: data}]}
  paths: {v: spec.volumes.0}
  cases: |
    create {} show v => accepted [{"emptyDir":{},"name":"data"}]
    create {v.emptyDir: {}, v.cephfs: {monitors: [m]}, v.downwardAPI: {}} => Forbidden spec.volumes[0].cephFS, Forbidden spec.volumes[0].downwarAPI
    create {v.gcePersistentDisk: {partition: 256}} => Invalid spec.volumes[0].persistentDisk.partition, Required spec.volumes[0].persistentDisk.pdName
    create {v.awsElasticBlockStore: {volumeID: a, partition: -1}} => Invalid spec.volumes[0].awsElasticBlockStore.partition
    create {v.iscsi: {targetPortal: p, iqn: "iqn.2026-01.com.example:disk", lun: 0}} => accepted
    create {v.iscsi: {targetPortal: p, iqn: eui.0123456789abcdef, lun: 0, initiatorName: other}} => Invalid spec.volumes[0].iscsi.initiatorname
    create {v.iscsi: {targetPortal: p, iqn: iqn.disk, lun: 256, chapAuthSession: true}} => Invalid spec.volumes[0].iscsi.iqn, Invalid spec.volumes[0].iscsi.lun, Required spec.volumes[0].iscsi.secretRef
    create {v.iscsi: {targetPortal: aaaaaaaaaaaaaaaaaaaaaaaaaaaaaaaaaaaaaaaaaaaaaaaaaaaaaaaaaaaa, iqn: eui.0123456789abcdef, lun: 0, initiatorName: eui.0123456789abcdef}} => Invalid spec.volumes[0].name
    create {v.fc: {}} => Required spec.volumes[0].fc.targetWWNs
    create {v.fc: {targetWWNs: [a], wwids: [b]}} => Invalid spec.volumes[0].fc.targetWWNs, Required spec.volumes[0].fc.lun
    create {v.fc: {targetWWNs: [a], lun: 0}} => accepted
    create {v.flocker: {}} => Required spec.volumes[0].flocker
    create {v.flocker: {datasetName: a/b, datasetUUID: c}} => Invalid spec.volumes[0].flocker, Invalid spec.volumes[0].flocker.datasetName
    create {v.flexVolume: {driver: d, options: {Kubernetes.io/a: b, example.com/k8s.io: c}}} => Invalid spec.volumes[0].flexVolume.options[Kubernetes.io/a]
    create {v.quobyte: {registry: "a:1,b", volume: v}} => Invalid spec.volumes[0].quobyte.registry
    create {v.quobyte: {registry: "a:1,[::1]:2", volume: v}} show warnings => accepted [["spec.volumes[0].quobyte: deprecated in v1.22, non-functional in v1.25+"]]
    create {v.azureDisk: {diskName: d, diskURI: "https://d", kind: Managed, cachingMode: Some}} => NotSupported spec.volumes[0].azureDisk.cachingMode, NotSupported spec.volumes[0].azureDisk.diskURI
    create {v.azureDisk: {diskName: d, diskURI: "https://d"}} show v.azureDisk => accepted [{"cachingMode":"ReadWrite","diskName":"d","diskURI":"https://d","fsType":"ext4","kind":"Shared","readOnly":false}]
    create {v.cinder: {volumeID: v, secretRef: {}}} => Required spec.volumes[0].cinder.secretRef.name
    create {v.storageos: {volumeName: V, volumeNamespace: "N", secretRef: {}}} => Invalid spec.volumes[0].storageos.volumeName, Invalid spec.volumes[0].storageos.volumeNamespace, Required spec.volumes[0].storageos.secretRef.name
    create {v.storageos: {volumeName: v}} show warnings => accepted [["spec.volumes[0].storageOS: deprecated in v1.22, non-functional in v1.25+"]]
    create {v.gitRepo: {repository: r}} show warnings => accepted [["spec.volumes[0].gitRepo: deprecated in v1.11, and disabled by default in v1.33+"]]
    create {v.csi: {driver: d, nodePublishSecretRef: {}}} => Required spec.volumes[0].csi.nodePublishSecretRef.name
    create {v.csi: {driver: d, nodePublishSecretRef: {name: S}}} => Invalid spec.volumes[0].csi.name
    create {v.image: {}} => Required spec.volumes[0].image.reference
    create {v.ephemeral.volumeClaimTemplate: {metadata: {name: a}, spec: {accessModes: [ReadWriteOnce], resources: {requests: {storage: 1}}}}} => Forbidden spec.volumes[0].ephemeral.volumeClaimTemplate.metadata.name
    create {v.configMap: {name: m, items: [{key: a, path: a}, {key: b, path: a/b}]}} show warnings => accepted [["volume \"data\" (ConfigMap \"m\"): overlapping paths: \"a/b\" with \"a\""]]

- object:
    apiVersion: v1
    kind: Pod
    metadata: {name: running}
    spec:
      automountServiceAccountToken: false
      nodeName: node
      restartPolicy: Never
      resourceClaims: [{name: gpu, resourceClaimName: gpu}]
      containers:
        - {name: app, image: "web:1", resources: {requests: {cpu: 1, ephemeral-storage: 1Gi}, limits: {cpu: 2}}}
        - {name: retry, image: "web:1", restartPolicy: Never, restartPolicyRules: [{action: Restart, exitCodes: {operator: In, values: [42]}}]}
  paths: {c: spec.containers.0, all: status.containerStatuses, first: status.containerStatuses.0}
  cases: |
    status {status.podIP: 10.0.0.1} show status.podIPs => accepted [[{"ip":"10.0.0.1"}]]
    status {status.podIPs: [{ip: 10.0.0.1}, {ip: "fd00::1"}]} show status.podIP => accepted ["10.0.0.1"]
    status {status.podIP: 10.0.0.2, status.podIPs: [{ip: 10.0.0.1}, {ip: "fd00::1"}]} show status.podIPs => accepted [[{"ip":"10.0.0.2"}]]
    status {status.podIP: address} => Invalid status.podIPs[0]
    status {status.podIPs: [{ip: 10.0.0.1}, {ip: 10.0.0.1}]} => Invalid status.podIPs
    status {status.hostIP: 10.0.0.1, status.hostIPs: [{ip: 10.0.0.2}]} => Invalid status.hostIPs[0].ip
    status {status.qosClass: Guaranteed} => Invalid status.qosClass
    status {status.qosClass: null} show status.qosClass => accepted ["Burstable"]
    status {status.nominatedNodeName: other} => Forbidden status.nominatedNodeName
    create {spec.nodeName: null} then status {status.nominatedNodeName: other} => accepted
    status {status.observedGeneration: -1, status.conditions: [{type: "a b", status: "True", observedGeneration: -1}]} => Invalid status.conditions[0].Type, Invalid status.conditions[0].observedGeneration, Invalid status.observedGeneration
    status {status.observedGeneration: 1, status.conditions: [{type: Ready, status: "True", observedGeneration: 1}]} then status {status.observedGeneration: null, status.conditions.0.observedGeneration: null} show status.observedGeneration, status.conditions.0.observedGeneration => accepted [1,1]
    status {metadata.annotations: {controller.kubernetes.io/pod-deletion-cost: x}} => Invalid metadata.annotations[controller.kubernetes.io/pod-deletion-cost]
    status {c.image: other, metadata.labels: {a: b}} show c.image, metadata.labels, metadata.generation => accepted ["web:1",{"a":"b"},1]
    status {status.resourceClaimStatuses: [{name: gpu, resourceClaimName: A}, {name: gpu}, {name: other}]} => Duplicate status.resourceClaimStatuses[1].name, Invalid status.resourceClaimStatuses[0].resourceClaimName, Invalid status.resourceClaimStatuses[2].name
    status {status.extendedResourceClaimStatus: {}} => Required status.extendedResourceClaimStatus.requestMappings, Required status.extendedResourceClaimStatus.resourceClaimName
    status {status.extendedResourceClaimStatus: {resourceClaimName: c, requestMappings: [{containerName: app, resourceName: a/b, requestName: R}, {containerName: x, resourceName: cpu, requestName: r}]}} => Invalid status.extendedResourceClaimStatus.requestMappings[0].resourceName, Invalid status.extendedResourceClaimStatus.requestMappings[1].containerName, Invalid status.extendedResourceClaimStatus.requestName
    status {all: [{name: app, user: {linux: {uid: -1, gid: -1, supplementalGroups: [-1]}}}]} => Invalid status.containerStatuses[0].user.linux.gid, Invalid status.containerStatuses[0].user.linux.supplementalGroups[0], Invalid status.containerStatuses[0].user.linux.uid
    status {all: [{name: app, allocatedResourcesStatus: [{name: cpu, resources: [{resourceID: a, health: Healthy}]}]}]} => accepted
    status {all: [{name: app, allocatedResourcesStatus: [{name: "claim:gpu", resources: [{resourceID: a, message: ""}, {resourceID: a, health: Unknown}]}]}]} => Duplicate status.containerStatuses[0].allocatedResourcesStatus[0].resources[1].resourceID, Invalid status.containerStatuses[0].allocatedResourcesStatus[0].name, NotSupported status.containerStatuses[0].allocatedResourcesStatus[0].resources[0].health, Required status.containerStatuses[0].allocatedResourcesStatus[0].resources[0].message
    status {status.ephemeralContainerStatuses: [{name: e, allocatedResourcesStatus: [{name: cpu}]}]} => Forbidden status.ephemeralContainerStatuses[0].allocatedResourcesStatus
    status {all: [{name: app, volumeMounts: [{name: v, mountPath: /v, volumeStatus: {image: {imageRef: r}}}]}]} show first.volumeMounts => accepted [[{"mountPath":"/v","name":"v"}]]
    status {all: [{name: app, state: {terminated: {exitCode: 42}}}]} then status {first.state: {running: {}}} => Forbidden status.containerStatuses[0].state
    status {all: [{name: retry, state: {terminated: {exitCode: 42}}}]} then status {first.state: {running: {}}} => accepted
    status {all: [{name: retry, state: {terminated: {exitCode: 1}}}]} then status {first.state: {running: {}}} => Forbidden status.containerStatuses[0].state
    create {spec.restartPolicy: OnFailure} then status {all: [{name: app, state: {terminated: {exitCode: 1}}}]} then status {first.state: {waiting: {}}} => accepted
    create {spec.nodeName: null} then resize {c.resources.limits.cpu: 3, c.image: other} show c.image, c.resources, metadata.generation => accepted ["web:1",{"limits":{"cpu":"3"},"requests":{"cpu":"1","ephemeral-storage":"1Gi"}},2]
    resize {c.resources.limits: null} => Forbidden spec.containers[0].resources.limits
    resize {c.resources.requests.ephemeral-storage: 2Gi} => Forbidden spec
    resize {c.resizePolicy: [{resourceName: cpu, restartPolicy: NotRequired}]} => Forbidden spec
    resize {c.name: other} => Forbidden spec.containers[0].name
    resize {spec.containers.1: null} => Forbidden spec.containers
    create {spec.nodeName: null} then resize {spec.resources.requests: {cpu: 2}} show spec.resources => accepted [{"requests":{"cpu":"2"}}]
    resize {spec.resources: {limits: {cpu: 2, memory: 1Gi}, requests: {cpu: 2, memory: 1Gi}}} => Invalid spec
    status {all: [{name: app, state: {running: {}}}]} then resize {c.resources.limits.cpu: 3} => Forbidden spec
    create {spec.nodeName: null} then status {all: [{name: app, state: {running: {}}, resources: {}}]} then resize {c.resources.limits.cpu: 3} => accepted
