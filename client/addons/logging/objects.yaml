# syslog-ng on each node follows the logs of all containers, and sends them to a syslog-ng that stores them.
apiVersion: v1
kind: PersistentVolumeClaim
metadata: {name: trireme-logging}
spec:
  accessModes: [ReadWriteOnce]
  resources:
    requests: {storage: 5Gi}
---
apiVersion: v1
kind: Service
metadata: {name: trireme-logging}
spec:
  selector: {app.kubernetes.io/name: trireme-logging}
  ports:
    - {name: lines, port: 5140, targetPort: lines}
---
# Only the collectors may write to the store.
apiVersion: networking.k8s.io/v1
kind: NetworkPolicy
metadata: {name: trireme-logging}
spec:
  podSelector:
    matchLabels: {app.kubernetes.io/name: trireme-logging}
  policyTypes: [Ingress]
  ingress:
    - from:
        - podSelector:
            matchLabels: {app.kubernetes.io/name: trireme-logging-collector}
---
apiVersion: apps/v1
kind: Deployment
metadata: {name: trireme-logging}
spec:
  replicas: 1
  strategy: {type: Recreate}
  selector:
    matchLabels: {app.kubernetes.io/name: trireme-logging}
  template:
    metadata:
      labels: {app.kubernetes.io/name: trireme-logging}
      annotations: {kubectl.kubernetes.io/default-container: store}
    spec:
      automountServiceAccountToken: false
      securityContext:
        runAsNonRoot: true
        runAsUser: 65534
        runAsGroup: 65534
        seccompProfile: {type: RuntimeDefault}
        fsGroup: 65534
        fsGroupChangePolicy: OnRootMismatch
      containers:
        - name: store
          image: docker.io/balabit/syslog-ng:4.11.0
          command:
            - /usr/sbin/syslog-ng
            - --foreground
            - --no-caps
            - --cfgfile=/config/store.conf
            - --persist-file=/state/persist
            - --pidfile=/state/pid
            - --control=/state/control
          ports:
            - {name: lines, containerPort: 5140}
          readinessProbe:
            tcpSocket: {port: lines}
            periodSeconds: 2
            timeoutSeconds: 2
          livenessProbe:
            tcpSocket: {port: lines}
            timeoutSeconds: 5
            failureThreshold: 6
          resources:
            requests: {cpu: 20m, memory: 32Mi}
          securityContext:
            allowPrivilegeEscalation: false
            readOnlyRootFilesystem: true
            capabilities: {drop: [ALL]}
          volumeMounts:
            - {name: config, mountPath: /config}
            - {name: state, mountPath: /state}
            - {name: data, mountPath: /logs}
        - name: expiry
          image: docker.io/balabit/syslog-ng:4.11.0
          command: [/config/expire]
          resources:
            requests: {cpu: 5m, memory: 8Mi}
          securityContext:
            allowPrivilegeEscalation: false
            readOnlyRootFilesystem: true
            capabilities: {drop: [ALL]}
          volumeMounts:
            - {name: config, mountPath: /config}
            - {name: data, mountPath: /logs}
      volumes:
        - name: config
          configMap: {name: trireme-logging, defaultMode: 365} # r-xr-xr-x, for the scripts
        - name: state
          emptyDir: {}
        - name: data
          persistentVolumeClaim: {claimName: trireme-logging}
---
apiVersion: apps/v1
kind: DaemonSet
metadata: {name: trireme-logging-collector}
spec:
  # A node that is down must not hold up the update of the others.
  updateStrategy:
    rollingUpdate: {maxUnavailable: 100%}
  selector:
    matchLabels: {app.kubernetes.io/name: trireme-logging-collector}
  template:
    metadata:
      labels: {app.kubernetes.io/name: trireme-logging-collector}
    spec:
      automountServiceAccountToken: false
      tolerations:
        - operator: Exists
      securityContext:
        runAsNonRoot: true
        runAsUser: 65534
        runAsGroup: 65534
        seccompProfile: {type: RuntimeDefault}
        # Only root and its group may read the logs on a node.
        supplementalGroups: [0]
      containers:
        - name: collector
          image: docker.io/balabit/syslog-ng:4.11.0
          command:
            - /usr/sbin/syslog-ng
            - --foreground
            - --no-caps
            - --cfgfile=/config/collector.conf
            - --persist-file=/state/persist
            - --pidfile=/state/pid
            - --control=/state/control
          # The collector is ready once it has sent a line to the store. Its own first line is enough.
          readinessProbe:
            exec:
              command:
                - sh
                - -c
                - |
                  /usr/sbin/syslog-ng-ctl stats --control=/state/control | grep '^dst.network;.*;written;[1-9]' && exit
                  echo "no line has been sent to the store"
                  exit 1
            periodSeconds: 5
            timeoutSeconds: 5
          resources:
            requests: {cpu: 20m, memory: 32Mi}
            # Lines pile up in memory while the store is down. After a restart, they are read again.
            limits: {memory: 512Mi}
          securityContext:
            allowPrivilegeEscalation: false
            readOnlyRootFilesystem: true
            capabilities: {drop: [ALL]}
          volumeMounts:
            - {name: config, mountPath: /config}
            - {name: state, mountPath: /state}
            - {name: pods, mountPath: /var/log/pods, readOnly: true}
      volumes:
        - name: config
          configMap: {name: trireme-logging}
        - name: state
          emptyDir: {}
        - name: pods
          hostPath: {path: /var/log/pods, type: Directory}
