# Each application responds with its pod's name. Those with one replica prefer the machine that the next fault hits.
apiVersion: v1
kind: List
items:
- apiVersion: v1
  kind: Secret
  metadata: {name: scripts}
  stringData:
    SERVE: hostname >/tmp/index.html; httpd -f -vv -p 8080 -h /tmp
    # All machines have the same uptime. The file `crash` ends the container.
    WRITE: >-
      while [ ! -e /data/crash ]; do read now _ </proc/uptime; echo $now $POD >>/data/writes; sleep 0.25; done;
      rm /data/crash; exit 1

- apiVersion: apps/v1
  kind: Deployment
  metadata: {name: replicated}
  spec:
    replicas: 3
    selector: &replicated {matchLabels: {app: replicated}}
    template:
      metadata: {labels: {app: replicated}}
      spec:
        # The shell ignores SIGTERM, so a deleted pod serves for this long.
        terminationGracePeriodSeconds: 3
        affinity:
          podAntiAffinity:
            preferredDuringSchedulingIgnoredDuringExecution:
            - {weight: 100, podAffinityTerm: {topologyKey: kubernetes.io/hostname, labelSelector: *replicated}}
        containers:
        - &container
          name: main
          image: registry.test/app:1
          command: [sh, -c]
          args: ['eval "$SERVE"']
          envFrom: [{secretRef: {name: scripts}}]
          env: [{name: POD, valueFrom: {fieldRef: {fieldPath: metadata.uid}}}]
          resources: {requests: {cpu: 50m}}
          readinessProbe: {tcpSocket: {port: 8080}, periodSeconds: 2, timeoutSeconds: 5}

# It logs 100 kB a second, into the pipe that also gets a line for each request.
- apiVersion: apps/v1
  kind: Deployment
  metadata: {name: logger}
  spec:
    replicas: 3
    selector: &logger {matchLabels: {app: logger}}
    template:
      metadata: {labels: {app: logger}}
      spec:
        terminationGracePeriodSeconds: 3
        affinity:
          podAntiAffinity:
            preferredDuringSchedulingIgnoredDuringExecution:
            - {weight: 100, podAffinityTerm: {topologyKey: kubernetes.io/hostname, labelSelector: *logger}}
        containers:
        - <<: *container
          args: ['eval "$SERVE" & while sleep 0.25; do printf "%4095d\n" 1 2 3 4 5 6 >&2; done']

- apiVersion: apps/v1
  kind: Deployment
  metadata: {name: slow}
  spec:
    selector: {matchLabels: {app: slow}}
    template:
      metadata: {labels: {app: slow}}
      spec: &single
        terminationGracePeriodSeconds: 3
        affinity:
          nodeAffinity:
            preferredDuringSchedulingIgnoredDuringExecution:
            - {weight: 100, preference: {matchExpressions: [{key: target, operator: In, values: ["true"]}]}}
        containers: [{<<: *container, imagePullPolicy: Always, args: ['sleep 30; eval "$SERVE"']}]

- apiVersion: apps/v1
  kind: Deployment
  metadata: {name: writer}
  spec:
    strategy: {type: Recreate}
    selector: {matchLabels: {app: writer}}
    template:
      metadata: {labels: {app: writer}}
      spec:
        <<: *single
        containers:
        - &writing
          <<: *container
          args: ['eval "$SERVE" & eval "$WRITE"']
          volumeMounts: [{name: data, mountPath: /data}]
        volumes: [{name: data, persistentVolumeClaim: {claimName: writer}}]

- apiVersion: apps/v1
  kind: StatefulSet
  metadata: {name: stateful}
  spec:
    serviceName: stateful
    selector: {matchLabels: {app: stateful}}
    template:
      metadata: {labels: {app: stateful}}
      spec:
        <<: *single
        containers: [*writing]
        volumes: [{name: data, persistentVolumeClaim: {claimName: stateful}}]

# The webhook below must admit its pods.
- apiVersion: apps/v1
  kind: Deployment
  metadata: {name: guarded}
  spec:
    selector: {matchLabels: {app: guarded}}
    template:
      metadata: {labels: {app: guarded, guarded: "true"}}
      spec: {<<: *single, containers: [*container]}

# It must admit its own replacement too. Busybox has no TLS server, so it runs the machine's Python.
- apiVersion: apps/v1
  kind: Deployment
  metadata: {name: webhook}
  spec:
    selector: {matchLabels: {app: webhook}}
    template:
      metadata: {labels: {app: webhook, guarded: "true"}}
      spec:
        <<: *single
        containers:
        - <<: *container
          args: ['ln -s usr/lib usr/lib64 /; cd /matrix; /usr/bin/python3 webhook.py']
          volumeMounts: [{name: usr, mountPath: /usr, readOnly: true}, {name: files, mountPath: /matrix, readOnly: true}]
        volumes: [{name: usr, hostPath: {path: /usr}}, {name: files, hostPath: {path: /etc/matrix}}]

# Requests come from the network namespaces of these pods.
- apiVersion: apps/v1
  kind: DaemonSet
  metadata: {name: client}
  spec:
    selector: {matchLabels: {app: client}}
    template:
      metadata: {labels: {app: client}}
      spec:
        containers:
        - name: main
          image: registry.test/app:1
          command: [sh, -c, 'sleep 99999; exit', client-of-$(NODE)]
          env: [{name: NODE, valueFrom: {fieldRef: {fieldPath: spec.nodeName}}}]

# Every node can mount these volumes, as with NFS. The task merges the machines' files.
- apiVersion: v1
  kind: PersistentVolume
  metadata: {name: writer}
  spec: &volume
    capacity: {storage: 10Mi}
    accessModes: [ReadWriteOnce]
    local: {path: /var/lib/volumes/writer}
    nodeAffinity: {required: {nodeSelectorTerms: [{matchExpressions: [{key: kubernetes.io/os, operator: Exists}]}]}}
- apiVersion: v1
  kind: PersistentVolume
  metadata: {name: stateful}
  spec: {<<: *volume, local: {path: /var/lib/volumes/stateful}}
- apiVersion: v1
  kind: PersistentVolumeClaim
  metadata: {name: writer}
  spec: &claim {volumeName: writer, accessModes: [ReadWriteOnce], storageClassName: "", resources: {requests: {storage: 10Mi}}}
- apiVersion: v1
  kind: PersistentVolumeClaim
  metadata: {name: stateful}
  spec: {<<: *claim, volumeName: stateful}

- {apiVersion: v1, kind: Service, metadata: {name: replicated}, spec: {selector: {app: replicated}, ports: [{port: 8080}]}}
- {apiVersion: v1, kind: Service, metadata: {name: logger}, spec: {selector: {app: logger}, ports: [{port: 8080}]}}
- {apiVersion: v1, kind: Service, metadata: {name: slow}, spec: {selector: {app: slow}, ports: [{port: 8080}]}}
- {apiVersion: v1, kind: Service, metadata: {name: writer}, spec: {selector: {app: writer}, ports: [{port: 8080}]}}
- {apiVersion: v1, kind: Service, metadata: {name: stateful}, spec: {selector: {app: stateful}, ports: [{port: 8080}]}}
- {apiVersion: v1, kind: Service, metadata: {name: guarded}, spec: {selector: {app: guarded}, ports: [{port: 8080}]}}
- {apiVersion: v1, kind: Service, metadata: {name: webhook}, spec: {selector: {app: webhook}, ports: [{port: 8080}]}}
