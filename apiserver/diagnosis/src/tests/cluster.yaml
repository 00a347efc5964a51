Namespace shop: {metadata: {namespace: ""}}
Node a: {metadata: {namespace: ""}, status: {conditions: [{type: Ready, status: "True"}, {type: DiskPressure, status: "False"}]}}
ServiceAccount app: {}
ConfigMap settings: {data: {url: x}}
Secret tls: {data: {tls.crt: -9000000 ago, tls.key: x}}
Deployment web:
  apiVersion: apps/v1
  metadata: {generation: 1}
  spec:
    replicas: 2
    selector: {matchLabels: {app: web}}
    template:
      metadata: {labels: {app: web}}
      spec: {containers: [{env: [{valueFrom: {configMapKeyRef: {name: settings, key: url}}}]}]}
  status: {observedGeneration: 1, replicas: 2, updatedReplicas: 2, readyReplicas: 2}
Pod web-1:
  metadata:
    labels: {app: web, pod-template-hash: 5d8}
    ownerReferences: [{apiVersion: apps/v1, kind: ReplicaSet, name: web-5d8, controller: true}]
  spec:
    nodeName: a
    schedulerName: default-scheduler
    serviceAccountName: app
    containers:
      - {name: app, image: "app:1", ports: [{containerPort: 80, protocol: TCP}], resources: {limits: {memory: 16Mi}, requests: {cpu: "64"}}}
  status: {phase: Running, conditions: [{type: Ready, status: "True"}], containerStatuses: [{name: app, ready: true, state: {running: {startedAt: 3000 ago}}}]}
Pod web-2: {like: Pod web-1}
Service web: {spec: {selector: {app: web}, ports: [{port: 80, targetPort: 80, protocol: TCP}]}}
EndpointSlice web: {apiVersion: discovery.k8s.io/v1, metadata: {labels: {kubernetes.io/service-name: web}}, endpoints: [{}]}
IngressClass main: {apiVersion: networking.k8s.io/v1, metadata: {namespace: ""}}
Ingress web:
  apiVersion: networking.k8s.io/v1
  spec: {ingressClassName: main, tls: [{secretName: tls}], defaultBackend: {service: {name: web, port: {number: 80}}}}
  status: {loadBalancer: {ingress: [{}]}}
NetworkPolicy web: {apiVersion: networking.k8s.io/v1, spec: {podSelector: {}, policyTypes: [Ingress, Egress], ingress: [{}], egress: [{ports: [{port: 443}, {port: 53, protocol: UDP}]}]}}
HorizontalPodAutoscaler web: {apiVersion: autoscaling/v2, spec: {scaleTargetRef: {apiVersion: apps/v1, kind: Deployment, name: web}}}
PodDisruptionBudget web: {apiVersion: policy/v1, spec: {selector: {matchLabels: {app: web}}}, status: {disruptionsAllowed: 1, expectedPods: 2, desiredHealthy: 1}}
StorageClass local: {apiVersion: storage.k8s.io/v1, metadata: {namespace: ""}, provisioner: p, volumeBindingMode: WaitForFirstConsumer}
PersistentVolumeClaim data: {spec: {storageClassName: local, resources: {requests: {storage: 2Gi}}}, status: {phase: Pending}}
CronJob report: {apiVersion: batch/v1, spec: {schedule: "* * * * *"}, status: {lastScheduleTime: 0 ago}}
Job report-1:
  apiVersion: batch/v1
  metadata: {ownerReferences: [{apiVersion: batch/v1, kind: CronJob, name: report, controller: true}]}
  status: {startTime: 3600 ago, conditions: [{type: Complete, status: "True"}]}
ValidatingWebhookConfiguration guard: {apiVersion: admissionregistration.k8s.io/v1, metadata: {namespace: ""}, webhooks: [{name: g, rules: [{resources: [pods]}]}]}
Database db: {apiVersion: example.com/v1, status: {conditions: [{type: Degraded, status: "False"}, {type: NoErrors, status: "True"}]}}
