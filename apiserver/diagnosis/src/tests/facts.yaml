a loaded image that is always pulled:
  Node a: {status: {images: [{names: ["docker.io/library/app:latest"]}]}}
  Pod web-1:
    spec: {containers: [{name: app, image: app, imagePullPolicy: Always}]}
    status: {phase: Pending, conditions: [], containerStatuses: [{name: app, state: {waiting: {reason: ErrImagePull}}}]}
  problems: ["The node has the image | IfNotPresent"]
an image that is loaded under another name:
  Node a: {status: {images: [{names: ["docker.io/library/app:latest"]}]}}
  Pod web-1:
    spec: {containers: [{name: app, image: "my/app:2"}]}
    status: {phase: Pending, conditions: [], containerStatuses: [{name: app, state: {waiting: {reason: ErrImageNeverPull}}}]}
  problems: ["The node has app."]
a pull secret of the wrong type:
  Pod web-1:
    spec: {imagePullSecrets: [{name: tls}], containers: [{name: app, image: app}]}
    status: {phase: Pending, conditions: [], containerStatuses: [{name: app, state: {waiting: {reason: ErrImagePull}}}]}
  problems: ["pull secret tls is ignored"]
a hook that hangs:
  Node a: {status: {images: [{names: ["docker.io/library/app:latest"]}]}}
  Pod web-1:
    spec: {containers: [{name: app, image: app, lifecycle: {postStart: {exec: {}}}}]}
    status: {phase: Pending, conditions: [], containerStatuses: [{name: app, state: {waiting: {}}}]}
  problems: ["postStart hook of container app hasn't ended."]
a hook or a slow pull:
  Pod web-1:
    spec: {containers: [{name: app, image: app, lifecycle: {postStart: {exec: {}}}}]}
    status: {phase: Pending, conditions: [], containerStatuses: [{name: app, state: {waiting: {}}}]}
  problems: ["or its image is still on its way"]
a command in one item:
  Pod web-1:
    spec: {containers: [{name: app, command: [sleep 9]}]}
    status: {phase: Pending, conditions: [], containerStatuses: [{name: app, state: {waiting: {reason: RunContainerError, message: executable file not found}}}]}
  problems: ["an item of its own"]
a volume over the program:
  Pod web-1:
    spec: {containers: [{name: app, command: [/app/run], volumeMounts: [{mountPath: /app}]}]}
    status: {phase: Pending, conditions: [], containerStatuses: [{name: app, state: {waiting: {reason: RunContainerError, message: no such file or directory}}}]}
  problems: ["volume at /app hides"]
a proxy that outlives the work:
  Pod work:
    spec: {nodeName: a, restartPolicy: Never, containers: [{name: main}, {name: proxy}]}
    status: {phase: Running, containerStatuses: [{name: main, state: {terminated: {finishedAt: 60 ago}}}, {name: proxy, ready: true, state: {running: {startedAt: 90 ago}}}]}
  problems: ["Warning sidecar Pod work | main has ended, but proxy runs on | native sidecar"]
containers that share the work:
  Pod work:
    spec: {nodeName: a, restartPolicy: Never, containers: [{name: main}, {name: upload}]}
    status: {phase: Running, containerStatuses: [{name: main, state: {terminated: {finishedAt: 60 ago}}}, {name: upload, ready: true, state: {running: {startedAt: 90 ago}}}]}
a volume on a removed node:
  Pod web-2:
    spec: {nodeName: "", volumes: [{persistentVolumeClaim: {claimName: data}}]}
    status: {conditions: [{type: PodScheduled, status: "False", message: "volume node affinity conflict"}]}
  PersistentVolumeClaim data: {spec: {volumeName: v}, status: {phase: Bound, capacity: {storage: 2Gi}}}
  PersistentVolume v: {metadata: {namespace: ""}, spec: {nodeAffinity: {required: {nodeSelectorTerms: [{matchExpressions: [{key: host, operator: In, values: [b]}]}]}}}}
  problems: ["isn't in the cluster | PersistentVolumeClaim data and then the pod web-2"]
a volume on a node that is hidden:
  Pod web-2:
    spec: {nodeName: "", volumes: [{persistentVolumeClaim: {claimName: data}}]}
    status: {conditions: [{type: PodScheduled, status: "False", message: "volume node affinity conflict"}]}
  PersistentVolumeClaim data: {spec: {volumeName: v}, status: {phase: Bound, capacity: {storage: 2Gi}}}
  PersistentVolume v: {metadata: {namespace: ""}, spec: {nodeAffinity: {required: {nodeSelectorTerms: [{matchExpressions: [{key: host, operator: In, values: [b]}]}]}}}}
  hidden: [Node]
  problems: ["on a node that it can't use"]
a volume on a cordoned node:
  Pod web-2:
    spec: {nodeName: "", volumes: [{persistentVolumeClaim: {claimName: data}}]}
    status: {conditions: [{type: PodScheduled, status: "False", message: "volume node affinity conflict"}]}
  PersistentVolumeClaim data: {spec: {volumeName: v}, status: {phase: Bound, capacity: {storage: 2Gi}}}
  PersistentVolume v: {metadata: {namespace: ""}, spec: {nodeAffinity: {required: {nodeSelectorTerms: [{matchExpressions: [{key: host, operator: In, values: [b]}]}]}}}}
  Node b: {like: Node a, metadata: {labels: {host: b}}, spec: {unschedulable: true}}
  problems: ["node b, which is cordoned"]
a request beyond any node:
  Pod web-2:
    spec: {nodeName: ""}
    status: {conditions: [{type: PodScheduled, status: "False", message: "Insufficient cpu"}]}
  Node a: {status: {allocatable: {cpu: "4"}}}
  problems: ["No node can run it: it asks for cpu 64, and the largest node has 4"]
a limit that has become the request:
  Pod web-2:
    spec: {nodeName: "", containers: [{resources: {requests: {cpu: "64"}, limits: {cpu: "64"}}}]}
    status: {conditions: [{type: PodScheduled, status: "False", message: "Insufficient cpu"}]}
  Node a: {status: {allocatable: {cpu: "4"}}}
  problems: ["cpu 64, and the largest node has 4 | A limit without a request"]
a device that no node has:
  Pod web-2:
    spec: {nodeName: "", containers: [{resources: {requests: {a.io/gpu: "1"}}}]}
    status: {conditions: [{type: PodScheduled, status: "False", message: "Insufficient a.io/gpu"}]}
  problems: ["none offers a.io/gpu"]
a rollout without a free host port:
  Pod web-2:
    spec: {nodeName: ""}
    status: {conditions: [{type: PodScheduled, status: "False", message: "no free ports"}]}
    metadata: {labels: {pod-template-hash: new}, ownerReferences: [{apiVersion: apps/v1, kind: ReplicaSet, name: web-new, controller: true}]}
  problems: ["its hostPort | maxUnavailable"]
a silence that was noticed late:
  Node a: {status: {conditions: [{type: Ready, status: Unknown, lastTransitionTime: 2 ago}]}}
  Lease a: {apiVersion: coordination.k8s.io/v1, metadata: {namespace: kube-node-lease}, spec: {renewTime: 46 ago}}
  problems: ["stopped reporting 46 s ago"]
a silent node whose certificate has expired:
  Node a:
    metadata: {annotations: {trireme.io/certificate: '{"serial": "a1", "issuedAt": "1960-01-01T00:00:00Z", "expiresAt": "1961-01-01T00:00:00Z", "machineID": ""}'}}
    status: &silent {conditions: [{type: Ready, status: Unknown, lastTransitionTime: 90 ago}]}
  problems: ["its certificate expired | trireme token create | trireme join ADDRESS --token"]
a silent node whose certificate is revoked:
  Node a:
    metadata: {annotations: {trireme.io/certificate: '{"serial": "a1", "issuedAt": "1960-01-01T00:00:00Z", "expiresAt": "2999-01-01T00:00:00Z", "machineID": ""}'}}
    status: *silent
  ConfigMap trireme-revocations: {metadata: {namespace: kube-system}, data: {trireme-revocations: '{"serials": ["a1"], "users": {}}'}}
  problems: ["its certificate is revoked | trireme leave --keep-volumes"]
a former server after a restore:
  Node a:
    metadata: {labels: {node-role.kubernetes.io/control-plane: ""}}
    status: &restored
      addresses: [{address: 192.0.2.1}]
      conditions: [{type: Ready, status: Unknown, lastTransitionTime: 90 ago, message: The cluster was restored from a backup.}]
  EndpointSlice kubernetes: {apiVersion: discovery.k8s.io/v1, metadata: {namespace: default}, endpoints: [{addresses: [192.0.2.2]}]}
  problems: ["a former server | Don't start it | remove --server a"]
the restored server without its agent:
  Node a: {metadata: {labels: {node-role.kubernetes.io/control-plane: ""}}, status: *restored}
  EndpointSlice kubernetes: {apiVersion: discovery.k8s.io/v1, metadata: {namespace: default}, endpoints: [{addresses: [192.0.2.1]}]}
  problems: ["It stopped reporting"]
a worker after a restore:
  Node a: {status: *restored}
  problems: ["since the restore | trireme join ADDRESS"]
a node of the original in a copy:
  Node a: {status: {conditions: [{type: Ready, status: Unknown, lastTransitionTime: 90 ago, message: "The cluster was restored as a copy of this node's cluster."}]}}
  EndpointSlice web: {endpoints: []}
  problems: ["is a copy | Leave its machine alone"]
a headless Service with any port:
  Service web: {spec: {clusterIP: None, ports: [{port: 80, targetPort: 81, protocol: TCP}]}}
a selector that is too wide:
  Pod web-2: {metadata: {ownerReferences: []}, spec: {containers: [{name: app, image: "db:1"}]}}
  problems: ["matches different programs"]
a canary:
  Pod web-2: {metadata: {ownerReferences: []}, spec: {containers: [{name: app, image: "mirror/app:2"}]}}
local traffic only:
  Pod client: {spec: {nodeName: b, containers: [{args: ["http://web"]}]}, status: {phase: Running, conditions: [{type: Ready, status: "True"}]}}
  NetworkPolicy web: null
  Service web: {spec: {internalTrafficPolicy: Local}}
  problems: ["from the node b"]
a client without egress:
  Pod client: {spec: {containers: [{args: ["http://web"]}]}, status: {phase: Running, conditions: [{type: Ready, status: "True"}]}}
  problems: ["Warning network-policy Pod client | port 80 in an egress rule"]
a client that is not admitted:
  Pod client: {spec: {containers: [{args: ["http://web"]}]}, status: {phase: Running, conditions: [{type: Ready, status: "True"}]}}
  NetworkPolicy web: {spec: {egress: [{}], ingress: [{from: [{podSelector: {matchLabels: {app: web}}}]}]}}
  problems: ["in an ingress rule"]
a client that is admitted:
  Pod client: {spec: {containers: [{args: ["http://web"]}]}, status: {phase: Running, conditions: [{type: Ready, status: "True"}]}}
  NetworkPolicy web: {spec: {egress: [{}], ingress: [{from: [{podSelector: {}}]}]}}
a short name of another namespace:
  Deployment web: {spec: {template: {spec: {containers: [{name: app, env: [{name: DB_HOST, value: db}]}]}}}}
  Namespace data: {metadata: {namespace: ""}}
  Service db: {metadata: {namespace: data}, spec: {type: ExternalName}}
  problems: ["Use the name db.data.svc"]
a wrong name in a ConfigMap:
  ConfigMap settings: {data: {url: "http://web-service/"}}
  problems: ["Use the name web.shop.svc"]
names of machines, images and buckets:
  Deployment web: {spec: {template: {spec: {containers: [{name: app, args: ["http://nas:81", "https://web.com", "web:1", "s3://web-svc", "http://localhost:1"]}]}}}}
a variable that comes too late:
  Deployment web: {spec: {template: {spec: {containers: [{name: app, env: [{name: A, value: "$(B)"}, {name: B}]}]}}}}
  problems: ["B is defined after it"]
an argument for a shell:
  Deployment web: {spec: {template: {spec: {containers: [{name: app, env: [{name: A}], command: [run, "--a=$A"]}]}}}}
  problems: ["Write $(A)."]
variables that are expanded or escaped:
  Deployment web: {spec: {template: {spec: {containers: [{name: app, env: [{name: A, value: "$$(B)"}, {name: B, value: "$(A)"}], command: [sh, -c, $A]}]}}}}
a password with a newline:
  Deployment web: {spec: {template: {spec: {containers: [{name: app, envFrom: [{secretRef: {name: db}}]}]}}}}
  Secret db: {data: {password: "cHcK"}}
  problems: ["password in the Secret shop/db ends with a newline"]
a document with newlines:
  Deployment web: {spec: {template: {spec: {containers: [{name: app, envFrom: [{secretRef: {name: db}}]}]}}}}
  Secret db: {data: {password: "YQpiCg=="}}
a subPath that is no key:
  Deployment web: {spec: {template: {spec: {containers: [{name: app, volumeMounts: [{name: v, subPath: uri}]}], volumes: [{name: v, configMap: {name: settings}}]}}}}
  problems: ["subPath uri is no key"]
a subPath that is a key:
  Deployment web: {spec: {template: {spec: {containers: [{name: app, volumeMounts: [{name: v, subPath: url}]}], volumes: [{name: v, configMap: {name: settings}}]}}}}
an edit after the start:
  Deployment web: {spec: {template: {spec: {containers: [{name: app, envFrom: [{configMapRef: {name: settings}}]}]}}}}
  ConfigMap settings: {metadata: {managedFields: [{manager: kubectl-edit, time: 60 ago, fieldsV1: {"f:data": {}}}]}}
  problems: ["keep their old values"]
an edit before the start:
  Deployment web: {spec: {template: {spec: {containers: [{name: app, envFrom: [{configMapRef: {name: settings}}]}]}}}}
  ConfigMap settings: {metadata: {managedFields: [{manager: kubectl-edit, time: 3100 ago, fieldsV1: {"f:data": {}}}]}}
one route twice:
  Service old: {spec: {type: ExternalName}}
  Ingress web: {spec: {rules: [{host: a, http: {paths: [{path: /, backend: {service: {name: web, port: {number: 80}}}}]}}]}}
  Ingress old: {like: Ingress web, spec: {rules: [{host: a, http: {paths: [{path: /, backend: {service: {name: old, port: {number: 80}}}}]}}]}}
  problems: ["Ingress old routes a/ too"]
a log that doesn't explain a kill:
  Pod web-1: {status: {conditions: [], containerStatuses: [{name: app, state: {terminated: {exitCode: 137}}}]}}
  log: "exec /plugin: exec format error"
  problems: ["killed with SIGKILL"]
a namespaceSelector that matches nothing:
  Namespace front: {metadata: {namespace: ""}}
  Pod client: {metadata: {namespace: front}, spec: {containers: [{args: ["http://web.shop.svc"]}]}, status: {phase: Running, conditions: [{type: Ready, status: "True"}]}}
  NetworkPolicy web: {spec: {egress: [{}], ingress: [{from: [{namespaceSelector: {matchLabels: {name: front}}}]}]}}
  problems:
    - "Failing network-policy Service web | namespaceSelector name=front matches no namespace | label kubernetes.io/metadata.name"
    - "Pod client | namespaceSelector name=front matches no namespace | kubernetes.io/metadata.name=front"
a volume that is retained for an earlier claim of the same name:
  PersistentVolumeClaim data: {metadata: {uid: new}, spec: {volumeName: v}}
  PersistentVolume v: {metadata: {namespace: ""}, spec: {persistentVolumeReclaimPolicy: Retain, claimRef: {namespace: shop, name: data, uid: old}}, status: {phase: Released}}
  problems: ["data is still on it | remove spec.claimRef.uid"]
a volume that is retained for another claim:
  PersistentVolumeClaim data: {metadata: {uid: new}, spec: {volumeName: v}}
  PersistentVolume v: {metadata: {namespace: ""}, spec: {persistentVolumeReclaimPolicy: Retain, claimRef: {namespace: bank, name: data, uid: old}}, status: {phase: Released}}
  problems: ["data is still on it | only this claim's namespace and name"]
a volume that another claim uses:
  PersistentVolumeClaim data: {metadata: {uid: new}, spec: {volumeName: v}}
  PersistentVolume v: {metadata: {namespace: ""}, spec: {persistentVolumeReclaimPolicy: Retain, claimRef: {namespace: bank, name: data, uid: old}}, status: {phase: Bound}}
  problems: ["Check that this volume exists"]
