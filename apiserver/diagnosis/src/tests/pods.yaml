a crash loop, with its symptoms:
  Pod web-1: {status: {conditions: [], containerStatuses: [{name: app, restartCount: 4, state: {waiting: {reason: CrashLoopBackOff}}, lastState: {terminated: {exitCode: 3, finishedAt: 28 ago}}}]}}
  EndpointSlice web: null
  Deployment web: {status: {conditions: [{type: Progressing, status: "False"}]}}
  problems: ["Failing crash Deployment web | exited with code 3, 28 s ago. | pods=2 affects=Service previous=Some(true)"]
a fresh exit:
  Pod web-1: {status: {conditions: [], containerStatuses: [{name: app, state: {terminated: {exitCode: 3}}}]}}
  problems: ["Failing crash | previous=Some(false)"]
a sandbox that can't be replaced after a reboot:
  Pod web-1: {status: {conditions: [], containerStatuses: [{name: app, state: {terminated: {exitCode: 255, reason: Unknown, finishedAt: 840 ago}}}]}}
  events: [[Pod web-1, FailedKillPod, failed to destroy network], [Pod web-2, FailedKillPod, failed to destroy network]]
  problems: ["fails to replace the sandbox | failed to destroy network"]
a volume that is gone after a restore:
  Pod web-1: &lost
    status:
      conditions: []
      containerStatuses: [{name: app, state: {waiting: {reason: ContainerCreating}}, lastState: {terminated: {exitCode: 137, reason: ContainerStatusUnknown}}}]
  events: [[Pod web-1, FailedMount, &gone "MountVolume.NewMounter initialization failed: path does not exist"], [Pod web-2, FailedMount, *gone]]
  problems: ["can't restart: a volume can't be mounted | path does not exist"]
a container that its node has lost:
  Pod web-1: *lost
  problems: ["was lost, as when its machine restarts"]
a crash beside a volume that isn't updated:
  Pod web-1: {status: {conditions: [{type: PodReadyToStartContainers, status: "True"}], containerStatuses: [{name: app, state: {terminated: {exitCode: 3, finishedAt: 840 ago}}}]}}
  events: [[Pod web-1, FailedMount, MountVolume.SetUp failed]]
  problems: ["exited with code 3"]
between two crashes:
  Pod web-1: {status: {containerStatuses: [{name: app, ready: true, restartCount: 3, state: {running: {startedAt: 20 ago}}, lastState: {terminated: {exitCode: 137, startedAt: 50 ago, finishedAt: 20 ago}}}]}}
  problems: ["Failing crash"]
a run that has outlasted the last one:
  Pod web-1: {status: {conditions: [], containerStatuses: [{name: app, ready: true, restartCount: 4, state: {running: {startedAt: 2 ago}}, lastState: {terminated: {exitCode: 3}}}]}}
  problems: ["Warning crash"]
a server that ends:
  Pod web-1: {status: {conditions: [], containerStatuses: [{name: app, restartCount: 4, state: {waiting: {reason: CrashLoopBackOff}}, lastState: {terminated: {exitCode: 0}}}]}}
  problems: ["Use a Job"]
too little memory:
  Pod web-1: {status: {conditions: [], containerStatuses: [{name: app, restartCount: 4, state: {waiting: {reason: CrashLoopBackOff}}, lastState: {terminated: {exitCode: 137, reason: OOMKilled}}}]}}
  problems: ["Failing oom | above 16Mi"]
a wrong command:
  Pod web-1: {status: {conditions: [], containerStatuses: [{name: app, restartCount: 4, state: {waiting: {reason: CrashLoopBackOff}}, lastState: {terminated: {exitCode: 128, reason: StartError, message: executable file not found}}}]}}
  problems: ["Failing start | its command doesn't exist"]
a liveness probe:
  Pod web-1: {status: {conditions: [], containerStatuses: [{name: app, restartCount: 4, state: {waiting: {reason: CrashLoopBackOff}}, lastState: {terminated: {exitCode: 137}}}]}}
  events: [[Pod web-1, Killing, Container app failed liveness probe], [Pod web-1, Unhealthy, "Liveness probe failed: statuscode: 404"]]
  problems: ["liveness probe fails: its path doesn't exist"]
a missing permission:
  Pod web-1: {status: {conditions: [], containerStatuses: [{name: app, restartCount: 4, state: {waiting: {reason: CrashLoopBackOff}}, lastState: {terminated: {exitCode: 1}}}]}}
  failures: [[ServiceAccount app, list pods]]
  problems: ["Failing forbidden ServiceAccount app | may not list pods | affects=Deployment"]
a readiness probe:
  Pod web-1: {status: {conditions: [], containerStatuses: [{name: app, state: {running: {startedAt: 60 ago}}}]}}
  events: [[Pod web-1, Unhealthy, "Readiness probe failed: connection refused"]]
  problems: ["Failing unready | nothing listens"]
a readiness gate:
  Pod web-1: {spec: {readinessGates: [{conditionType: lb}]}, status: {conditions: []}}
  problems: ["readiness gate lb"]
a wrong tag:
  Pod web-1: {status: {conditions: [], containerStatuses: [{name: app, state: {waiting: {reason: ImagePullBackOff}}}]}}
  events: [[Pod web-1, Failed, 'Failed to pull image "app:1": failed to resolve reference "r/denied:1": r/denied:1: not found']]
  problems: ["Failing pull | doesn't have it. r/denied:1: not found"]
a wrong registry:
  Pod web-1: {status: {conditions: [], containerStatuses: [{name: app, state: {waiting: {reason: ImagePullBackOff}}}]}}
  events: [[Pod web-1, Failed, 'Failed to pull image "app:1": Head "https://r/v2/x509": dial tcp: lookup r: no such host']]
  problems: ["Failing pull | can't be reached"]
a private image:
  Pod web-1: {status: {conditions: [], containerStatuses: [{name: app, state: {waiting: {reason: ImagePullBackOff}}}]}}
  events: [[Pod web-1, Failed, 'Failed to pull image "app:1": reference "r/timeout:1": pull access denied']]
  problems: ["Failing pull | denies access | registries.yaml"]
a private CA:
  Pod web-1: {status: {conditions: [], containerStatuses: [{name: app, state: {waiting: {reason: ImagePullBackOff}}}]}}
  events: [[Pod web-1, Failed, 'Failed to pull image "app:1": x509: certificate signed by unknown authority']]
  problems: ["Failing pull | doesn't trust"]
a missing ConfigMap:
  ConfigMap settings: null
  Pod web-1: {status: {conditions: [], containerStatuses: [{name: app, state: {waiting: {reason: CreateContainerConfigError, message: configmap "settings" not found}}}]}}
  problems: ["Failing start | a ConfigMap is missing"]
a missing volume:
  Pod web-1: {status: {phase: Pending, conditions: [], containerStatuses: [{name: app, state: {waiting: {}}}]}}
  events: [[Pod web-1, FailedMount, secret "a" not found]]
  problems: ["a Secret is missing"]
an init container that waits:
  Pod web-1: {status: {phase: Pending, conditions: [], containerStatuses: [{name: app, state: {running: {startedAt: 90 ago}}}]}}
  problems: ["Warning start | Init container app hasn't finished"]
an init container that holds up all pods:
  Pod web-1: {status: {phase: Pending, conditions: [], containerStatuses: [{name: app, state: {running: {startedAt: 90 ago}}}]}}
  Deployment web: {status: {readyReplicas: 0}}
  problems: ["Failing start | Init container app hasn't finished"]
root by the pod's own choice:
  Pod web-1:
    spec: {securityContext: {runAsUser: 0}}
    status: {conditions: [], containerStatuses: [{name: app, state: {waiting: {reason: CreateContainerConfigError, message: container has runAsNonRoot and image will run as root}}}]}
  problems: ["forbids its user. It has both runAsNonRoot: true and runAsUser: 0 Set | remove runAsNonRoot"]
root by the image's choice:
  Pod web-1: {status: {conditions: [], containerStatuses: [{name: app, state: {waiting: {reason: CreateContainerConfigError, message: container has runAsNonRoot and image will run as root}}}]}}
  problems: ["image will run as root | use an image"]
too little memory for a sandbox:
  Pod web-1:
    spec: {containers: [{name: app, resources: {limits: {memory: 200Ki}}}]}
    status: {phase: Pending, conditions: [], containerStatuses: [{name: app, state: {waiting: {}}}]}
  events: [[Pod web-1, FailedCreatePodSandBox, container init was OOM-killed]]
  problems: ["app is 200Ki Raise resources.limits.memory. The runtime"]
a node without space for a pod:
  Pod web-1:
    status: {phase: Pending, conditions: [], containerStatuses: [{name: app, state: {waiting: {}}}]}
  events: [[Pod web-1, FailedCreatePodContainer, "unable to ensure pod container exists: No space left on device"]]
  problems: ["a file system of its node is full"]
a volume at the root:
  Pod web-1:
    spec: {containers: [{name: app, volumeMounts: [{name: conf, mountPath: /}]}]}
    status: {conditions: [], containerStatuses: [{name: app, state: {waiting: {reason: RunContainerError, message: 'error mounting "/x" to rootfs at "/etc/hosts": read-only file system'}}}]}
  problems: ["Failing start | the volume conf at / hides | mountPath"]
a read-only volume around another mount:
  Pod web-1:
    spec: {containers: [{name: app, volumeMounts: [{name: data, mountPath: /et}, {name: conf, mountPath: /etc/}]}]}
    status: {conditions: [], containerStatuses: [{name: app, state: {waiting: {reason: RunContainerError, message: 'error mounting "/x" to rootfs at "/etc/hosts": read-only file system'}}}]}
  problems: ["the volume conf at /etc/ is read-only, so /etc/hosts"]
a directory in place of a file:
  Pod web-1:
    spec: {containers: [{name: app, volumeMounts: [{name: data, mountPath: /etc}, {name: conf, mountPath: /etc/app.ini}]}]}
    status: {conditions: [], containerStatuses: [{name: app, state: {waiting: {reason: RunContainerError, message: 'error mounting "/x" to rootfs at "/etc/app.ini": not a directory'}}}]}
  problems: ["the volume conf at /etc/app.ini can't be mounted"]
a failed mount beside a harmless volume:
  Pod web-1:
    spec: {containers: [{name: app, volumeMounts: [{name: conf, mountPath: /etc/host}]}]}
    status: {conditions: [], containerStatuses: [{name: app, state: {waiting: {reason: RunContainerError, message: 'error mounting "/x" to rootfs at "/etc/hosts": read-only file system'}}}]}
  problems: ["started: a volume can't be mounted"]
memory in thousandths:
  Pod web-1:
    spec: {containers: [{name: app, resources: {limits: {memory: 200m}}}]}
    status: {conditions: [], containerStatuses: [{name: app, state: {waiting: {reason: RunContainerError, message: container init was OOM-killed}}}]}
  problems: ["is 200m, and m is a thousandth"]
an eviction:
  Pod web-2: {status: {phase: Failed, reason: Evicted, message: Usage of EmptyDir volume, conditions: [{lastTransitionTime: 9 ago}]}}
  problems: ["Warning evicted | more local storage"]
large requests:
  Pod web-1:
    spec: {nodeName: ""}
    status: {conditions: [{type: PodScheduled, status: "False", message: "1 Insufficient cpu, 1 node(s) had untolerated taint(s). preemption: none"}]}
  problems: ["taint(s).; Container app requests cpu 64 Lower its requests"]
a node affinity:
  Pod web-1:
    spec: {nodeName: "", nodeSelector: {disk: ssd}, affinity: {nodeAffinity: {requiredDuringSchedulingIgnoredDuringExecution: {nodeSelectorTerms: [{matchExpressions: [{key: zone, operator: In, values: [a, b]}]}]}}}}
    status: {conditions: [{type: PodScheduled, status: "False", message: "didn't match Pod's node affinity/selector"}]}
  problems: ["nodeSelector is disk=ssd; Its nodeAffinity requires zone In (a, b) Label a node"]
a volume on a tainted server:
  Pod web-1:
    spec: {nodeName: ""}
    status: {conditions: [{type: PodScheduled, status: "False", message: "1 node(s) didn't match PersistentVolume's node affinity, 1 node(s) had untolerated taint {node-role.kubernetes.io/control-plane: }"}]}
  problems: ["kubectl taint node SERVER node-role.kubernetes.io/control-plane-"]
a selector and a taint:
  Pod web-1:
    spec: {nodeName: ""}
    status: {conditions: [{type: PodScheduled, status: "False", message: "1 node(s) had untolerated taint {gpu: true}, 1 node(s) didn't match Pod's node affinity/selector"}]}
  problems: ["add a toleration"]
a selector that the tainted node doesn't match either:
  Pod web-1:
    spec: {nodeName: "", nodeSelector: {disk: ssd}}
    status:
      conditions: [{type: PodScheduled, status: "False", message: "untolerated taint, affinity/selector"}]
  problems: ["Label a node to match"]
an anti-affinity:
  Pod web-1:
    spec: {nodeName: "", affinity: {podAntiAffinity: {requiredDuringSchedulingIgnoredDuringExecution: [{topologyKey: zone, labelSelector: {matchLabels: {app: db}}}]}}}
    status: {conditions: [{type: PodScheduled, status: "False", message: "didn't match pod anti-affinity rules"}]}
  problems: ["forbids a pod with app=db in the same zone"]
a missing class:
  Pod web-1:
    spec: {nodeName: "", volumes: [{persistentVolumeClaim: {claimName: data}}]}
    status: {conditions: [{type: PodScheduled, status: "False", message: "pod has unbound immediate PersistentVolumeClaims"}]}
  PersistentVolumeClaim data: {spec: {storageClassName: fast}}
  problems: ["Failing claim | fast doesn't exist | The cluster has: local | affects=Deployment"]
a slow volume:
  Pod web-1: {spec: {nodeName: "", volumes: [{persistentVolumeClaim: {claimName: data}}]}, status: {conditions: []}}
  problems: ["waiting for its volume"]
a slow device:
  Pod web-1: {spec: {nodeName: ""}, status: {conditions: [], nominatedNodeName: n1}}
  problems: ["waiting for its devices"]
no scheduler:
  Pod web-1: {spec: {nodeName: ""}, status: {conditions: []}}
  leaderless: scheduler
  problems: ["Failing leader | affects=Deployment"]
a lost node:
  Node a: {status: {conditions: [{type: Ready, status: Unknown}]}}
  Pod web-1: {status: {conditions: []}}
  Pod web-2: {metadata: {deletionTimestamp: 90 ago}}
  EndpointSlice web: null
  problems: ["Failing node Node a | pods=2 affects=Deployment+Service"]
an ended pod whose network plugin fails:
  Pod web-2: {metadata: {deletionTimestamp: 90 ago, deletionGracePeriodSeconds: 1}, status: {phase: Failed}}
  events: [[Pod web-2, FailedKillPod, plugin type="mesh" failed (delete)]]
  problems: ["fails to stop the pod | failed (delete)"]
an ended pod with a finalizer:
  Pod web-2: {metadata: {deletionTimestamp: 90 ago, deletionGracePeriodSeconds: 0, finalizers: [x/y]}, status: {phase: Failed}}
  problems: ["its finalizers haven't been removed | x/y"]
a missing pull secret:
  Pod web-1:
    spec: {imagePullSecrets: [{name: key}]}
    status: {conditions: [], containerStatuses: [{name: app, state: {waiting: {reason: ErrImagePull, message: unauthorized}}}]}
  problems: ["Failing pull | denies access. Its pull secret key doesn't exist. | Create that Secret"]
