- object:
    apiVersion: v1
    kind: ConfigMap
    metadata: {name: verdicts}
    data: {a: b}
  cases: |
    update {metadata.generateName: Upper} => Invalid metadata.generateName
    create {metadata.finalizers: [a.b/c, a b]} => Invalid metadata.finalizers, Invalid metadata.finalizers[1]
    create {metadata.generation: 5} show metadata.generation => accepted [5]
    create {metadata.generation: -1} => Invalid metadata.generation
    create {metadata.ownerReferences: [{apiVersion: apps/, kind: "", name: a, uid: u}]} => Invalid metadata.ownerReferences.apiVersion, Invalid metadata.ownerReferences.kind
    create {metadata.ownerReferences: [{apiVersion: v1, kind: Event, name: a, uid: u}]} => Invalid metadata.ownerReferences
    create {metadata.ownerReferences: [{apiVersion: v1, kind: A, name: a, uid: u, controller: true}, {apiVersion: v1, kind: A, name: b, uid: v, controller: true}]} => Invalid metadata.ownerReferences
    update {metadata.deletionTimestamp: "2020-01-01T00:00:00Z"} => Invalid metadata.deletionTimestamp
    update {metadata.deletionGracePeriodSeconds: 1} => Invalid metadata.deletionGracePeriodSeconds
    update {metadata.generateName: a-} show metadata.generateName => accepted ["a-"]
    update {metadata.generateName: a/} => Invalid metadata.generateName
    update {metadata.generation: 7} show metadata.generation => accepted [null]

- object:
    apiVersion: v1
    kind: Secret
    metadata: {name: verdicts}
    type: Opaque
  cases: |
    update {metadata.generateName: Upper} => Invalid metadata.generateName
    create {type: kubernetes.io/ssh-auth, data: {ssh-privatekey: ""}} => Required data[ssh-privatekey]
    create {type: kubernetes.io/dockerconfigjson, stringData: {.dockerconfigjson: "[]"}} => Invalid data[.dockerconfigjson]
    create {type: kubernetes.io/tls, data: {tls.crt: "", tls.key: ""}} show warnings => accepted [["tls: failed to find any PEM data in certificate input"]]
    create {type: kubernetes.io/tls, data: {tls.crt: LS0tLS1CRUdJTiBDRVJUSUZJQ0FURS0tLS0tCk1JSUJMRENCMDZBREFnRUNBaFFmald6QjR6V0MxZXJtS01sR24vYWV6dlVKTVRBS0JnZ3Foa2pPUFFRREFqQU0KTVFvd0NBWURWUVFEREFGaE1CNFhEVEkyTVRJeU5qQTVNVEl6TjFvWERUSTJNVEl5TnpBNU1USXpOMW93RERFSwpNQWdHQTFVRUF3d0JZVEJaTUJNR0J5cUdTTTQ5QWdFR0NDcUdTTTQ5QXdFSEEwSUFCTlRHVmFKKzQ1bWtWYXNnCmFyNGNkbmdncEZ5ejNDRlgwY0F1T2FvYVNJd1JIeHVFc05VSlZtYWoydXhSbW93bVZCY0hkemViMzRSN0hHT3UKS3dsdHhJV2pFekFSTUE4R0ExVWRFd0VCL3dRRk1BTUJBZjh3Q2dZSUtvWkl6ajBFQXdJRFNBQXdSUUloQVBUNwpPRkxQMXJ2VGliNWo0NjZMZU16dWUyR05NckFycFluaHd2T21wNy9rQWlCRlhIcnZOSDFLWm11UHg4TVNZNkttCmZwSUNubDNVYktWWi9Nb1dkVWMwY1E9PQotLS0tLUVORCBDRVJUSUZJQ0FURS0tLS0tCg==, tls.key: ""}} show warnings => accepted [["tls: failed to find any PEM data in key input"]]

- object:
    apiVersion: v1
    kind: ServiceAccount
    metadata: {name: verdicts}
    secrets: [{name: a, namespace: b, kind: Secret}]
  cases: |
    update {metadata.generateName: Upper} => Invalid metadata.generateName
    create {} show secrets => accepted [[{"name":"a"}]]
    create {metadata.annotations: {kubernetes.io/enforce-mountable-secrets: "true"}} show warnings => accepted [["metadata.annotations[kubernetes.io/enforce-mountable-secrets]: deprecated in v1.32+; prefer separate namespaces to isolate access to mounted secrets"]]
    create {metadata.annotations: {kubernetes.io/enforce-mountable-secrets: "true"}} then update {} show warnings => accepted [[]]

- object:
    apiVersion: v1
    kind: Namespace
    metadata: {name: verdicts-namespace}
    spec: {}
  cases: |
    update {metadata.generateName: Upper} => Invalid metadata.generateName
    create {metadata.namespace: a} show metadata.namespace => accepted [null]
    create {spec.finalizers: [other]} => Invalid spec.finalizers
    finalize {spec.finalizers: [other]} => Invalid spec.finalizers[0]
    status {status.phase: null} show status.phase => accepted ["Active"]
    status {status.phase: Terminating} => Invalid status.Phase

- object:
    apiVersion: v1
    kind: Node
    metadata: {name: verdicts}
    spec: {}
  cases: |
    update {metadata.generateName: Upper} => Invalid metadata.generateName
    create {spec.podCIDR: 10.0.0.0/24} show spec.podCIDRs => accepted [["10.0.0.0/24"]]
    create {spec.podCIDRs: [10.0.0.0/24, "FD00::/64"]} show spec.podCIDR, warnings => accepted ["10.0.0.0/24",["spec.podCIDRs[1]: IPv6 CIDR value \"FD00::/64\" should be in RFC 5952 canonical format (\"fd00::/64\")"]]
    create {spec.podCIDR: 10.1.0.0/24, spec.podCIDRs: [10.0.0.0/24]} show spec.podCIDRs => accepted [["10.1.0.0/24"]]
    create {spec.podCIDR: 10.0.0.1/24} => Invalid spec.podCIDRs[0]
    create {spec.podCIDRs: [10.0.0.0/24, 10.0.0.0/24]} => Invalid spec.podCIDRs
    create {spec.configSource: {}, status.config: {}} show spec.configSource, status.config => accepted [null,null]
    create {spec.externalID: a} show warnings => accepted [["spec.externalID: this field is deprecated, and is unused by Kubernetes"]]
    create {status.capacity: {cpu: "-1"}} => Invalid status.allocatable.cpu, Invalid status.capacity.cpu
    create {status.nodeInfo.swap.capacity: 0} => Invalid metadata.nodeSwapStatus.capacity
    create {status.declaredFeatures: [B, A, A, c]} => Duplicate status.declaredFeatures[2], Invalid status.declaredFeatures[1], Invalid status.declaredFeatures[3]
    create {metadata.annotations: {scheduler.alpha.kubernetes.io/taints: other}} => Invalid metadata.annotations
    create {metadata.annotations: {scheduler.alpha.kubernetes.io/taints: '[{"key": "a"}]'}} => Required metadata.annotations.scheduler.alpha.kubernetes.io/taints[0].effect
    create {spec.podCIDR: 10.0.0.0/24} then update {spec.podCIDR: 10.1.0.0/24} => Forbidden spec.podCIDRs
    create {spec.podCIDR: 10.0.0.0/24} then update {spec.podCIDRs: null} show spec.podCIDRs => accepted [["10.0.0.0/24"]]
    update {spec.externalID: a} => Forbidden spec.externalID
    status {status.addresses: [{type: InternalIP, address: a}, {type: InternalIP, address: a}]} => Duplicate status.addresses[1]
    status {status.config: {error: a}} show status.config => accepted [null]
    status {metadata.finalizers: [other]} => Invalid metadata.finalizers[0]

- object:
    apiVersion: v1
    kind: Event
    metadata: {name: verdicts}
    involvedObject: {namespace: verdicts-cluster}
  cases: |
    update {metadata.generateName: Upper} => accepted
    create {metadata.name: "A_b:c"} => accepted
    create {involvedObject.namespace: null} => Invalid involvedObject.namespace
    create {eventTime: "2020-01-01T00:00:00.000000Z"} => Invalid reportingComponent, Required action, Required reason, Required reportingComponent, Required reportingInstance
    create {eventTime: "2020-01-01T00:00:00.000000Z", involvedObject.namespace: other, reportingComponent: a, reportingInstance: a, action: a, reason: a} => accepted
    update {reason: other, count: 2} => accepted

- object:
    apiVersion: events.k8s.io/v1
    kind: Event
    metadata: {name: verdicts}
    eventTime: "2020-01-01T00:00:00.000000Z"
    regarding: {namespace: other}
    reportingController: a
    reportingInstance: a
    action: a
    reason: a
    type: Normal
  cases: |
    update {metadata.generateName: Upper} => accepted
    create {} => accepted
    create {metadata.name: A} => Invalid metadata.name
    create {metadata.finalizers: [other]} => Invalid metadata.finalizers[0]
    create {eventTime: null} => Invalid involvedObject.namespace, Required eventTime
    create {type: Other} => Invalid type
    create {series: {count: 1}} => Invalid series.count, Required series.lastObservedTime
    create {regarding.namespace: null} => Invalid involvedObject.namespace
    create {deprecatedCount: 1, deprecatedSource: {host: a}, deprecatedFirstTimestamp: "2020-01-01T00:00:00Z"} => Invalid count, Invalid firstTimestamp, Invalid source
    update {series: {count: 2, lastObservedTime: "2020-01-01T00:00:01.000000Z"}} => accepted
    update {note: a, type: Warning, related: {}, regarding.name: a, deprecatedCount: 1} => Invalid count, Invalid involvedObject, Invalid message, Invalid related, Invalid type

- object:
    apiVersion: coordination.k8s.io/v1
    kind: Lease
    metadata: {name: verdicts}
    spec: {}
  cases: |
    update {metadata.generateName: Upper} => accepted
    create {spec: {strategy: other, preferredHolder: a}} show spec => accepted [{}]
    update {spec.strategy: OldestEmulationVersion} show spec => accepted [{}]

- object:
    apiVersion: v1
    kind: ResourceQuota
    metadata: {name: verdicts}
    spec: {hard: {pods: "100"}}
  cases: |
    update {metadata.generateName: Upper} => accepted
    create {spec.hard: {storage: 1Gi}} => Invalid spec.hard[storage]
    create {spec.hard: {cpu: "2", limits.cpu: "1"}} show warnings => accepted [["ResourceQuota cpu (2) should be less than limits.cpu (1)"]]
    create {spec.hard: {ephemeral-storage: 1Gi}, spec.scopes: [Terminating]} => Invalid spec.scopes
    create {spec.hard: {requests.storage: 1Gi}, spec.scopes: [VolumeAttributesClass]} => accepted
    create {spec.scopeSelector.matchExpressions: [{scopeName: Terminating, operator: Exists}, {scopeName: NotTerminating, operator: Exists}]} => Invalid spec.scopeSelector.matchExpressions
    create {spec.scopeSelector.matchExpressions: [{scopeName: Other, operator: In, values: [a]}]} => Invalid spec.scopeSelector.matchExpressions.scopeName
    status {status.used: {storage: "1"}} => Invalid status.used[storage]

- object:
    apiVersion: node.k8s.io/v1
    kind: RuntimeClass
    metadata: {name: verdicts}
    handler: runc
  cases: |
    update {metadata.generateName: Upper} => Invalid metadata.generateName
    create {handler: ""} => Required handler
    create {overhead.podFixed: {other: "1", cpu: "-1"}} => Invalid overhead.limits[cpu], Invalid overhead.limits[other]
    create {scheduling.tolerations: [{key: a}, {key: a}, {operator: Equal}]} => Duplicate scheduling.tolerations[1], Invalid scheduling.tolerations[2].operator
    create {scheduling.nodeSelector: {beta.kubernetes.io/os: linux}} show warnings => accepted [["scheduling.nodeSelector: deprecated since v1.14; use \"kubernetes.io/os\" instead"]]

- object:
    apiVersion: scheduling.k8s.io/v1
    kind: PriorityClass
    metadata: {name: verdicts}
    value: 1
  cases: |
    update {metadata.generateName: Upper} => accepted
    create {preemptionPolicy: ""} => Required preemptionPolicy
    update {description: a} show metadata.generation => accepted [1]

- object:
    apiVersion: rbac.authorization.k8s.io/v1
    kind: ClusterRole
    metadata: {name: verdicts}
    rules: []
  cases: |
    update {metadata.generateName: Upper} => accepted
    create {aggregationRule.clusterRoleSelectors: [{matchExpressions: [{key: a, operator: In}]}]} => Invalid aggregationRule.clusterRoleSelectors[0], Required aggregationRule.clusterRoleSelectors[0].matchExpressions[0].values

- object:
    apiVersion: certificates.k8s.io/v1
    kind: CertificateSigningRequest
    metadata: {name: verdicts}
    spec:
      signerName: example.com/a
      usages: [client auth]
      request: LS0tLS1CRUdJTiBDRVJUSUZJQ0FURSBSRVFVRVNULS0tLS0KTUlISE1HNENBUUF3RERFS01BZ0dBMVVFQXd3QllUQlpNQk1HQnlxR1NNNDlBZ0VHQ0NxR1NNNDlBd0VIQTBJQQpCTlRHVmFKKzQ1bWtWYXNnYXI0Y2RuZ2dwRnl6M0NGWDBjQXVPYW9hU0l3Ukh4dUVzTlVKVm1hajJ1eFJtb3dtClZCY0hkemViMzRSN0hHT3VLd2x0eElXZ0FEQUtCZ2dxaGtqT1BRUURBZ05KQURCR0FpRUE3dTFmT1VvWUFvV2gKZUhrd2F0ek9jOVF5eCtvRU1HODJ6WGNzVGZYU29Eb0NJUURmZXk5VnBQMyt3c3RXRUtLalJvRDJlUW1HaTA2awpKSjUzdHdaRElRNFVSdz09Ci0tLS0tRU5EIENFUlRJRklDQVRFIFJFUVVFU1QtLS0tLQo=
  paths: {c: status.conditions}
  cases: |
    update {metadata.generateName: Upper} => accepted
    create {metadata.name: node-csr-A_b} => accepted
    create {spec.request: LS0tLS1CRUdJTiBDRVJUSUZJQ0FURSBSRVFVRVNULS0tLS0KTUlISE1HNENBUUF3RERFS01BZ0dBMVVFQXd3QllUQlpNQk1HQnlxR1NNNDlBZ0VHQ0NxR1NNNDlBd0VIQTBJQUJOVEdWYUorNDVtawpWYXNnYXI0Y2RuZ2dwRnl6M0NGWDBjQXVPYW9hU0l3Ukh4dUVzTlVKVm1hajJ1eFJtb3dtVkJjSGR6ZWIzNFI3SEdPdUt3bHR4SVdnCkFEQUtCZ2dxaGtqT1BRUURBZ05KQURCR0FpRUE3dTFmT1VvWUFvV2hlSGt3YXR6T2M5UXl4K29FTUc4MnpYY3NUZlhTb0RvQ0lRRGYKZXk5VnBQMyt3c3RXRUtLalJvRDJlUW1HaTA2a0pKNTN0d1pESVE0VVJnPT0KLS0tLS1FTkQgQ0VSVElGSUNBVEUgUkVRVUVTVC0tLS0tCg==} => Invalid spec.request
    create {spec.usages: [other]} => NotSupported spec.usages[0]
    create {spec.signerName: kubernetes.io/legacy-unknown} => Invalid spec.signerName
    create {spec.signerName: example.com/A} => Invalid spec.signerName
    approval {c: [{type: Approved, status: "True"}, {type: Denied, status: "True"}]} => Invalid status.conditions
    approval {c: [{type: Other, status: Maybe}, {type: Other, status: "True"}]} => Duplicate status.conditions[1].type, NotSupported status.conditions[0].status
    approval {c: [{type: Approved, status: "True", lastTransitionTime: "2020-01-01T00:00:00Z"}]} then approval {c.0.lastTransitionTime: null} show c.0.lastTransitionTime => accepted ["2020-01-01T00:00:00Z"]
    status {c: [{type: Approved, status: "True"}]} => Forbidden status.conditions
    status {status.certificate: YQ==} => Invalid status.certificate
    status {status.certificate: LS0tLS1CRUdJTiBDRVJUSUZJQ0FURS0tLS0tCk1JSUJMRENCMDZBREFnRUNBaFFmald6QjR6V0MxZXJtS01sR24vYWV6dlVKTVRBS0JnZ3Foa2pPUFFRREFqQU0KTVFvd0NBWURWUVFEREFGaE1CNFhEVEkyTVRJeU5qQTVNVEl6TjFvWERUSTJNVEl5TnpBNU1USXpOMW93RERFSwpNQWdHQTFVRUF3d0JZVEJaTUJNR0J5cUdTTTQ5QWdFR0NDcUdTTTQ5QXdFSEEwSUFCTlRHVmFKKzQ1bWtWYXNnCmFyNGNkbmdncEZ5ejNDRlgwY0F1T2FvYVNJd1JIeHVFc05VSlZtYWoydXhSbW93bVZCY0hkemViMzRSN0hHT3UKS3dsdHhJV2pFekFSTUE4R0ExVWRFd0VCL3dRRk1BTUJBZjh3Q2dZSUtvWkl6ajBFQXdJRFNBQXdSUUloQVBUNwpPRkxQMXJ2VGliNWo0NjZMZU16dWUyR05NckFycFluaHd2T21wNy9rQWlCRlhIcnZOSDFLWm11UHg4TVNZNkttCmZwSUNubDNVYktWWi9Nb1dkVWMwY1E9PQotLS0tLUVORCBDRVJUSUZJQ0FURS0tLS0tCg==} then status {status.certificate: null} => Forbidden status.certificate

- object:
    apiVersion: v1
    kind: LimitRange
    metadata: {name: verdicts}
    spec: {limits: [{type: Container, max: {cpu: "2"}}]}
  cases: |
    update {metadata.generateName: Upper} => Invalid metadata.generateName
    create {} show spec => accepted [{"limits":[{"default":{"cpu":"2"},"defaultRequest":{"cpu":"2"},"max":{"cpu":"2"},"type":"Container"}]}]
    create {metadata.name: null} => accepted
