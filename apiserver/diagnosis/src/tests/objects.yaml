an outage:
  Node a: {status: {conditions: [{type: Ready, status: Unknown}]}}
  Node b: {like: Node a}
  Node c: {like: Node a}
  Node d: {like: Node a, metadata: {labels: {topology.kubernetes.io/zone: west}}}
  problems: ["It and 2 other nodes have stopped", "Node d: It stopped | `trireme remove d`"]
a lost server:
  Node a:
    metadata: {labels: {node-role.kubernetes.io/control-plane: ""}}
    status: {conditions: [{type: Ready, status: Unknown}]}
  problems: ["Node a: It stopped | `trireme remove --server a`"]
a replacement that an anti-affinity keeps from the other nodes:
  Node b: {like: Node a, metadata: {labels: {disk: ssd}}, status: {conditions: [{type: Ready, status: Unknown}]}}
  Pod web-1:
    spec: {nodeName: ""}
    status: {conditions: [{type: PodScheduled, status: "False", message: "1 node(s) had untolerated taint {node.kubernetes.io/unreachable: }, 1 node(s) didn't match pod anti-affinity rules"}]}
  problems: ["Node b: It stopped | affects=Deployment"]
a replacement that selects the lost node:
  Node b: {like: Node a, metadata: {labels: {disk: ssd}}, status: {conditions: [{type: Ready, status: Unknown}]}}
  Pod web-1:
    spec: {nodeName: "", nodeSelector: {disk: ssd}}
    status: {conditions: [{type: PodScheduled, status: "False", message: "1 node(s) had untolerated taint {node.kubernetes.io/unreachable: }, 1 node(s) didn't match Pod's node affinity/selector"}]}
  problems: ["Node b: It stopped | affects=Deployment"]
a selector that the lost node does not match either:
  Node b: {like: Node a, metadata: {labels: {disk: ssd}}, status: {conditions: [{type: Ready, status: Unknown}]}}
  Pod web-1:
    spec: {nodeName: "", nodeSelector: {disk: tape}}
    status: {conditions: [{type: PodScheduled, status: "False", message: "1 node(s) had untolerated taint {node.kubernetes.io/unreachable: }, 1 node(s) didn't match Pod's node affinity/selector"}]}
  problems: ["Node b: It stopped", "Label a node to match"]
the taint of a lost node that cannot be read:
  hidden: [Node]
  Pod web-1:
    spec: {nodeName: ""}
    status: {conditions: [{type: PodScheduled, status: "False", message: "1 node(s) had untolerated taint {node.kubernetes.io/unreachable: }"}]}
  problems: ["some are out of order | Repair the nodes"]
a closed forward chain:
  Node a: {status: {conditions: [{type: Ready, status: "False", message: "the nftables chain `inet own f` drops all packets of pods"}]}}
  problems: ["Node a | its own firewall | inet own f"]
a node without a status:
  Node a: {status: null}
  problems: ["never reported"]
a dead runtime:
  Node a: {status: {conditions: [{type: Ready, status: "False", message: container runtime is down}]}}
  problems: ["its container runtime doesn't respond"]
a failing chained plugin:
  Node a: {status: {conditions: [{type: Ready, status: "True", reason: NetworkPluginFails, message: new pods get no sandbox}]}}
  problems: ["Failing node Node a | a network plugin fails"]
a node that is cut off from the pod network:
  Node a: {status: {conditions: [{type: Ready, status: "True"}, {type: PodNetworkFails, status: "True", message: no answer from c}]}}
  Node b: {like: Node a}
  Node c: {like: Node a, status: {conditions: [{type: Ready, status: "True"}, {type: PodNetworkFails, status: "True", message: "no answer from a, b"}]}}
  problems: ["Failing pod-network Node c | the pods of a, b | 8472/udp"]
a wrong MTU beside nodes that are down, gone or just back:
  Node a: {status: {conditions: [{type: Ready, status: "True"}, {type: PodNetworkFails, status: "True", message: "no answer from b, d, e; full-size packets don't reach c"}]}}
  Node b: {like: Node a, status: {conditions: [{type: Ready, status: Unknown}]}}
  Node c: {like: Node a, status: {conditions: [{type: Ready, status: "True"}]}}
  Node d: {like: Node a, status: {conditions: [{type: Ready, status: "True", lastTransitionTime: 2 ago}]}}
  problems: ["Node a: Only small packets reach the pods of c, | MTU", "Node b: It stopped"]
a lossy link:
  Node a: {status: {conditions: [{type: Ready, status: "True"}, {type: PodNetworkFails, status: "True", message: many packets don't reach b}]}}
  Node b: {like: Node a, status: {conditions: [{type: Ready, status: "True"}]}}
  problems: ["Warning pod-network Node a | of b are lost"]
dead name servers:
  Node a: {status: {conditions: [{type: Ready, status: "True"}, {type: NameServersFail, status: "True", message: 192.0.2.53 is silent}]}}
  problems: ["Failing name-servers Node a | 192.0.2.53"]
a firewall between pods and their node's DNS server:
  Node a: {status: {conditions: [{type: Ready, status: "True"}, {type: NameServersFail, status: "True", reason: QueriesBlocked, message: port 53 of 10.96.0.10}]}}
  problems: ["Failing name-servers Node a | firewall | INPUT | 10.96.0.10"]
a firewall between pods and the API:
  Node a: {status: {conditions: [{type: Ready, status: "True"}, {type: KubernetesServiceFails, status: "True", message: connect to 10.96.0.1}]}}
  problems: ["Failing kubernetes-service Node a | Service kubernetes | FORWARD | 10.96.0.1"]
a blocked API that a later release has reported:
  Node a: {status: {conditions: [{type: Ready, status: "True", lastHeartbeatTime: 5 ago}, {type: KubernetesServiceFails, status: "True", lastHeartbeatTime: 90 ago}]}}
  problems: []
a condition that a later release has left:
  Node a: {status: {conditions: [{type: Ready, status: "True", lastHeartbeatTime: 5 ago}, {type: NameServersFail, status: "True", lastHeartbeatTime: 90 ago}]}}
  problems: []
a full disk:
  Node a: {status: {conditions: [{type: Ready, status: "True"}, {type: DiskPressure, status: "True"}]}}
  problems: ["less room than an eviction threshold"]
a directory without a volume:
  Node a: {metadata: {annotations: {trireme.io/volumes-folder: /v, trireme.io/volume-directories: "pvc-1,pvc-2"}}}
  PersistentVolume pvc-1: {metadata: {namespace: ""}}
  problems: ["Warning orphaned-volume Node a | directory pvc-2 has no | /v/pvc-2"]
a directory whose volume can't be read:
  Node a: {metadata: {annotations: {trireme.io/volumes-folder: /v, trireme.io/volume-directories: pvc-1}}}
  hidden: [PersistentVolume]
  problems: []
a firewall:
  failures: [[Node a, "", timed out]]
  problems: ["Failing unreachable"]
a quota:
  Deployment web: {status: {conditions: [{type: ReplicaFailure, status: "True", message: exceeded quota}]}}
  problems: ["they exceed a quota"]
Pod Security:
  Deployment web: {status: {conditions: [{type: ReplicaFailure, status: "True", message: violates PodSecurity}]}}
  problems: ["Pod Security level"]
a pause:
  Deployment web: {spec: {paused: true}, status: {updatedReplicas: 0}}
  problems: ["is paused"]
a partition above the replicas:
  StatefulSet db: {like: Deployment web, spec: {updateStrategy: {rollingUpdate: {partition: 9}}}, status: {updatedReplicas: 0}}
  problems: ["Warning rollout | partition 9"]
a partition without a change:
  StatefulSet db: {like: Deployment web, spec: {replicas: 1, updateStrategy: {rollingUpdate: {partition: 9}}}, status: {updatedReplicas: 1}}
  problems: []
pods that wait to be deleted:
  DaemonSet logs: {like: Deployment web, spec: {updateStrategy: {type: OnDelete}}, status: {desiredNumberScheduled: 2, currentNumberScheduled: 2, updatedNumberScheduled: 1}}
  problems: ["Warning rollout | OnDelete | 1 of 2"]
a removed key:
  ConfigMap settings: {data: null}
  problems: ["Warning reference | the key url"]
no controllers:
  Deployment web: {metadata: {generation: 2}}
  leaderless: controller-manager
  problems: ["Failing leader | affects=Deployment"]
a DaemonSet without nodes:
  DaemonSet agent: {like: Deployment web}
  problems: ["No node matches it"]
a StatefulSet without its Service:
  StatefulSet db: {like: Deployment web, spec: {serviceName: db}}
  problems: ["no DNS names"]
failed runs:
  Job report-1: {status: {conditions: [{type: Failed, status: "True", reason: BackoffLimitExceeded}]}}
  Job report-2: {like: Job report-1}
  problems: ["Failing job CronJob report | backoffLimit"]
a Job without its account:
  Job report-1: {status: {conditions: []}}
  events: [[Job report-1, FailedCreate, error looking up service account]]
  problems: ["CronJob report | service account doesn't exist"]
a missed run:
  CronJob report: {status: {lastScheduleTime: 300 ago}}
  problems: ["missed a run"]
a run that only a new schedule has in the past:
  CronJob report: {metadata: {annotations: {trireme.io/schedule-changed: 0 ago}}, status: {lastScheduleTime: 300 ago}}
  problems: []
an impossible date:
  CronJob report: {spec: {schedule: 0 0 31 2 *}}
  problems: ["never due"]
a wrong selector:
  Service web: {spec: {selector: {app: wbe}}}
  EndpointSlice web: null
  problems: ["matches no pod | has app=web"]
no endpoints, and hidden pods:
  EndpointSlice web: null
  hidden: [Pod]
  problems: ["It has no endpoints. "]
a wrong targetPort:
  Service web: {spec: {ports: [{port: 80, targetPort: 8080, protocol: TCP}]}}
  problems: ["8080/TCP | has 80/TCP"]
an undeclared port beside one for probes:
  Pod web-1: {spec: {containers: [{name: app, ports: [{containerPort: 80, protocol: TCP}], readinessProbe: {httpGet: {port: 8081}}}]}}
  Service web: {spec: {ports: [{port: 80, targetPort: 80, protocol: TCP}, {port: 9666, targetPort: 9666, protocol: TCP}]}}
  problems: []
a wrong port name:
  Service web: {spec: {ports: [{port: 80, targetPort: http}]}}
  problems: ["no port named http"]
a pending load balancer:
  Service web: {spec: {type: LoadBalancer}}
  problems: ["Failing load-balancer"]
an Ingress without its Service:
  Service web: null
  problems: ["Failing reference Ingress web | Service web"]
an Ingress with a wrong port:
  Ingress web: {spec: {defaultBackend: {service: {port: {number: 81}}}}}
  problems: ["port 81"]
an Ingress with a wrong class:
  Ingress web: {spec: {ingressClassName: x}, status: null}
  problems: ["IngressClass x"]
an expired certificate:
  Secret tls: {data: {tls.crt: 5 ago}}
  problems: ["Failing certificate | expired 5 s ago"]
a policy with a wrong port:
  NetworkPolicy web: {spec: {ingress: [{ports: [{port: 81}]}]}}
  problems: ['Failing network-policy | no rule allows port 80 | see=Some("web")']
a policy with a wrong peer:
  NetworkPolicy web: {spec: {ingress: [{from: [{podSelector: {matchLabels: {app: x}}}]}]}}
  problems: ["sources match no pod"]
no egress:
  NetworkPolicy web: {spec: {egress: []}}
  problems: ["blocks all connections"]
blocked DNS:
  NetworkPolicy web: {spec: {egress: [{ports: [{port: 443}]}]}}
  problems: ["Failing network-policy | blocks the DNS queries | k8s-app=kube-dns"]
DNS that is allowed only within the namespace:
  NetworkPolicy web: {spec: {egress: [{to: [{podSelector: {}}]}]}}
  problems: ["blocks the DNS queries"]
DNS outside of an allowed block:
  Service kube-dns: {metadata: {namespace: kube-system}, spec: {clusterIP: 10.96.0.10}}
  NetworkPolicy web: {spec: {egress: [{to: [{ipBlock: {cidr: 0.0.0.0/0, except: [10.0.0.0/8]}}]}]}}
  problems: ["blocks the DNS queries"]
DNS within an allowed block:
  Service kube-dns: {metadata: {namespace: kube-system}, spec: {clusterIP: 10.96.0.10}}
  NetworkPolicy web: {spec: {egress: [{to: [{ipBlock: {cidr: 10.0.0.0/8}}]}]}}
DNS that is allowed by its label:
  NetworkPolicy web: {spec: {egress: [{to: [{namespaceSelector: {}, podSelector: {matchLabels: {k8s-app: kube-dns}}}]}]}}
failed provisioning:
  events: [[PersistentVolumeClaim data, ProvisioningFailed, no room]]
  problems: ["can't be provisioned"]
a small volume:
  PersistentVolumeClaim data: {spec: {storageClassName: ""}}
  PersistentVolume v: {metadata: {namespace: ""}, spec: {capacity: {storage: 1Gi}}}
  problems: ["v has only 1Gi"]
an autoscaler without requests:
  HorizontalPodAutoscaler web: {status: {conditions: [{type: ScalingActive, status: "False", message: missing request for cpu}]}}
  problems: ["lack the request"]
an autoscaler at its maximum:
  HorizontalPodAutoscaler web:
    spec: {metrics: [{resource: {target: {averageUtilization: 50}}}]}
    status:
      conditions: [{type: ScalingLimited, status: "True", reason: TooManyReplicas}]
      currentMetrics: [{resource: {current: {averageUtilization: 90}}}]
  problems: ["than maxReplicas allows"]
an idle autoscaler in its stabilization window:
  HorizontalPodAutoscaler web:
    spec: {metrics: [{resource: {target: {averageUtilization: 50}}}]}
    status:
      conditions: [{type: ScalingLimited, status: "True", reason: TooManyReplicas}]
      currentMetrics: [{resource: {current: {averageUtilization: 0}}}]
  problems: []
a strict disruption budget:
  PodDisruptionBudget web: {status: {disruptionsAllowed: 0, desiredHealthy: 2}}
  problems: ["blocks drains"]
a budget that one resource fills:
  failures: [[Namespace shop, reports.example.com]]
  problems: ["its reports.example.com have used up"]
pods beyond the budget:
  Deployment web: {status: {conditions: [{type: ReplicaFailure, status: "True", message: the namespace shop has used up its share}]}}
  problems: ["the namespace has used up its budget"]
pods beyond the rate:
  Deployment web: {status: {conditions: [{type: ReplicaFailure, status: "True", message: the namespace shop is written too fast}]}}
  problems: ["its pods: the namespace is written too fast"]
a full budget:
  failures: [[Namespace shop]]
  problems: ["Failing budget"]
a binding without its role:
  RoleBinding b: {apiVersion: rbac.authorization.k8s.io/v1, roleRef: {kind: Role, name: r}}
  problems: ["the Role r"]
a binding for the autoscaler's account:
  Role r: {apiVersion: rbac.authorization.k8s.io/v1}
  RoleBinding b:
    apiVersion: rbac.authorization.k8s.io/v1
    roleRef: {kind: Role, name: r}
    subjects: [{kind: ServiceAccount, namespace: kube-system, name: horizontal-pod-autoscaler}]
  problems: []
a pending request:
  CertificateSigningRequest r: {apiVersion: certificates.k8s.io/v1}
  problems: ["waits for approval"]
a webhook without its Service:
  ValidatingWebhookConfiguration guard: {webhooks: [{name: g, rules: [{}], clientConfig: {service: {namespace: shop, name: x}}}]}
  Deployment web: {status: {conditions: [{type: ReplicaFailure, status: "True", message: failed calling webhook "g"}]}}
  problems: ["Failing webhook | shop/x doesn't exist | affects=Deployment | see=None"]
a webhook with a wrong CA:
  failures: [[ValidatingWebhookConfiguration guard, g, invalid peer certificate]]
  problems: ["certificate isn't accepted"]
a dead API:
  APIService v1.x: {apiVersion: apiregistration.k8s.io/v1, status: {conditions: [{type: Available, status: "False"}]}}
  problems: ["Failing apiservice"]
a stuck namespace:
  Namespace shop: {metadata: {deletionTimestamp: 90 ago}}
  problems: ["finalizers remain"]
a finalizer:
  Database db: {metadata: {deletionTimestamp: 90 ago, finalizers: [x/y]}}
  problems: ["Warning deletion | x/y"]
a false condition, with control characters:
  Database db: {status: {conditions: [{type: Ready, status: "False", message: "a\eb"}]}}
  problems: ["Ready is False: a b"]
a true condition:
  Database db: {status: {conditions: [{type: Degraded, status: "True"}]}}
  problems: ["Degraded is True"]
a nested condition:
  Database db: {status: {parents: [{conditions: [{type: Accepted, status: "False"}]}]}}
  problems: ["Accepted is False"]
a repeating warning:
  events: [[Database db, BackupFailed, no bucket]]
  problems: ["BackupFailed keeps repeating"]
an absent operator:
  Database db: {metadata: {generation: 2}, status: {observedGeneration: 1}}
  problems: ["Warning unobserved"]
a custom reference:
  Database db: {spec: {users: [{passwordSecretRef: {name: x}}]}}
  problems: ["the Secret x"]
objects that blame each other:
  Database db: {spec: {peerRef: {apiVersion: example.com/v1, kind: Database, name: other}}, status: {phase: Failed}}
  Database other: {like: Database db, spec: {peerRef: {name: db}}}
  problems: ["Failing condition"]
no node takes pods:
  Node a: {spec: {unschedulable: true}}
  Node b: {like: Node a}
  problems: ["Warning cordoned Node a | The nodes are a, b"]
only a tainted server isn't cordoned:
  Node a: {spec: {taints: [{key: node-role.kubernetes.io/control-plane, effect: NoSchedule}]}}
  Node b: {like: Node a, spec: {taints: [], unschedulable: true}}
  problems: ["Warning cordoned Node b"]
a pod waits for a cordoned node:
  Node a: {spec: {unschedulable: true}}
  Pod web-2: {spec: {nodeName: ""}, status: {conditions: [{type: PodScheduled, status: "False", reason: Unschedulable, message: 1 node(s) were unschedulable}]}}
  problems: ["Failing unschedulable Deployment web | cordoned", "Warning cordoned Node a"]
the cordoned node was deleted:
  Node a: {spec: {taints: [{key: node-role.kubernetes.io/control-plane, effect: NoSchedule}]}}
  Pod web-2: {spec: {nodeName: ""}, status: {conditions: [{type: PodScheduled, status: "False", reason: Unschedulable, message: "1 node(s) were unschedulable, 1 node(s) had untolerated taint(s)"}]}}
  problems: ["Failing unschedulable Deployment web | doesn't tolerate the nodes' taints"]
a silent node that answers probes:
  Node a: {status: {conditions: [{type: Ready, status: "True"}, {type: PodNetworkFails, status: "False", message: ""}]}}
  Node b: {like: Node a, status: {conditions: [{type: Ready, status: "Unknown"}, {type: PodNetworkFails, status: "False", message: ""}]}}
  Lease a: {apiVersion: coordination.k8s.io/v1, metadata: {namespace: kube-node-lease}, spec: {renewTime: 3 ago}}
  problems: ["Node b: It stopped | but the machine is up | 6443/tcp"]
a silence that is too new for the probes:
  Node a: {status: {conditions: [{type: Ready, status: "True"}, {type: PodNetworkFails, status: "False", message: ""}]}}
  Node b: {like: Node a, status: {conditions: [{type: Ready, status: "Unknown", lastTransitionTime: 2 ago}, {type: PodNetworkFails, status: "False", message: ""}]}}
  Lease a: {apiVersion: coordination.k8s.io/v1, metadata: {namespace: kube-node-lease}, spec: {renewTime: 1 ago}}
  problems: ["Node b: It stopped | can't tell yet"]
a silence that is too new for the peer's last heartbeat:
  Node a: {status: {conditions: [{type: Ready, status: "True"}, {type: PodNetworkFails, status: "False", message: ""}]}}
  Node b: {like: Node a, status: {conditions: [{type: Ready, status: "Unknown", lastTransitionTime: 20 ago}, {type: PodNetworkFails, status: "False", message: ""}]}}
  Lease a: {apiVersion: coordination.k8s.io/v1, metadata: {namespace: kube-node-lease}, spec: {renewTime: 9 ago}}
  problems: ["Node b: It stopped | can't tell yet"]
a silence that the probes would have noticed:
  Node a: {status: {conditions: [{type: Ready, status: "True"}, {type: PodNetworkFails, status: "False", message: ""}]}}
  Node b: {like: Node a, status: {conditions: [{type: Ready, status: "Unknown", lastTransitionTime: 20 ago}, {type: PodNetworkFails, status: "False", message: ""}]}}
  Lease a: {apiVersion: coordination.k8s.io/v1, metadata: {namespace: kube-node-lease}, spec: {renewTime: 3 ago}}
  problems: ["Node b: It stopped | but the machine is up"]
a silent node that a peer misses:
  Node a: {status: {conditions: [{type: Ready, status: "True"}, {type: PodNetworkFails, status: "True", message: "no answer from b"}]}}
  Node b: {like: Node a, status: {conditions: [{type: Ready, status: "Unknown"}, {type: PodNetworkFails, status: "False", message: ""}]}}
  Lease a: {apiVersion: coordination.k8s.io/v1, metadata: {namespace: kube-node-lease}, spec: {renewTime: 3 ago}}
  problems: ["Node b: It stopped | `trireme remove b`"]
a silent node whose peer has no result:
  Node a: {status: {conditions: [{type: Ready, status: "True"}, {type: PodNetworkFails, status: "Unknown", reason: Probing, message: ""}]}}
  Node b: {like: Node a, status: {conditions: [{type: Ready, status: "Unknown"}, {type: PodNetworkFails, status: "False", message: ""}]}}
  Lease a: {apiVersion: coordination.k8s.io/v1, metadata: {namespace: kube-node-lease}, spec: {renewTime: 3 ago}}
  problems: ["Node b: It stopped | `trireme remove b`"]
a silent node whose peer is falling silent too:
  Node a: {status: {conditions: [{type: Ready, status: "True"}, {type: PodNetworkFails, status: "False", message: ""}]}}
  Node b: {like: Node a, status: {conditions: [{type: Ready, status: "Unknown"}, {type: PodNetworkFails, status: "False", message: ""}]}}
  Lease a: {apiVersion: coordination.k8s.io/v1, metadata: {namespace: kube-node-lease}, spec: {renewTime: 40 ago}}
  problems: ["Node b: It stopped | `trireme remove b`"]
a silent node outside of the probed network:
  Node a: {status: {conditions: [{type: Ready, status: "True"}, {type: PodNetworkFails, status: "False", message: ""}]}}
  Node b: {like: Node a, status: {conditions: [{type: Ready, status: Unknown}]}}
  Lease a: {apiVersion: coordination.k8s.io/v1, metadata: {namespace: kube-node-lease}, spec: {renewTime: 3 ago}}
  problems: ["Node b: It stopped | `trireme remove b`"]
