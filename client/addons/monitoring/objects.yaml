# Prometheus, with the alert rules of deploy/monitoring.
apiVersion: v1
kind: ServiceAccount
metadata: {name: trireme-monitoring}
---
apiVersion: rbac.authorization.k8s.io/v1
kind: ClusterRole
metadata: {name: trireme-monitoring}
rules:
  - apiGroups: [""]
    resources: [endpoints, nodes, pods, services]
    verbs: [list, watch]
  - apiGroups: [""]
    resources: [nodes/metrics]
    verbs: [get]
  - nonResourceURLs: [/metrics]
    verbs: [get]
---
apiVersion: rbac.authorization.k8s.io/v1
kind: ClusterRoleBinding
metadata: {name: trireme-monitoring}
roleRef: {apiGroup: rbac.authorization.k8s.io, kind: ClusterRole, name: trireme-monitoring}
subjects:
  - {kind: ServiceAccount, name: trireme-monitoring, namespace: kube-system}
---
apiVersion: v1
kind: PersistentVolumeClaim
metadata: {name: trireme-monitoring}
spec:
  accessModes: [ReadWriteOnce]
  resources:
    requests: {storage: 5Gi}
---
apiVersion: v1
kind: Service
metadata: {name: trireme-monitoring}
spec:
  selector: {app.kubernetes.io/name: trireme-monitoring}
  ports:
    - {name: http, port: 9090, targetPort: http}
---
# Prometheus asks for no password, so only chosen namespaces may connect.
apiVersion: networking.k8s.io/v1
kind: NetworkPolicy
metadata: {name: trireme-monitoring}
spec:
  podSelector:
    matchLabels: {app.kubernetes.io/name: trireme-monitoring}
  policyTypes: [Ingress]
  ingress:
    - from:
        - namespaceSelector:
            matchLabels: {trireme.io/monitoring-client: "true"}
---
apiVersion: apps/v1
kind: Deployment
metadata: {name: trireme-monitoring}
spec:
  replicas: 1
  strategy: {type: Recreate}
  selector:
    matchLabels: {app.kubernetes.io/name: trireme-monitoring}
  template:
    metadata:
      labels: {app.kubernetes.io/name: trireme-monitoring}
    spec:
      serviceAccountName: trireme-monitoring
      securityContext:
        runAsNonRoot: true
        runAsUser: 65534
        runAsGroup: 65534
        seccompProfile: {type: RuntimeDefault}
        fsGroup: 65534
        fsGroupChangePolicy: OnRootMismatch
      containers:
        - name: prometheus
          image: quay.io/prometheus/prometheus:v3.14.0
          command: [/bin/prometheus]
          args:
            - --config.file=/config/prometheus.yaml
            - --storage.tsdb.path=/prometheus
            - --storage.tsdb.retention.time=15d
            - --storage.tsdb.retention.size=4GB
          ports:
            - {name: http, containerPort: 9090}
          # Prometheus has started when it has scraped an API server and a node.
          startupProbe:
            exec:
              command:
                - sh
                - -c
                - |
                  for job in trireme-apiserver trireme-nodes; do
                    wget -qO- "http://127.0.0.1:9090/api/v1/query?query=up%7Bjob=%22$job%22%7D==1" | grep -q "$job" && continue
                    echo "no target of the job $job has been scraped"
                    exit 1
                  done
            periodSeconds: 2
            timeoutSeconds: 10
            failureThreshold: 900
          readinessProbe:
            httpGet: {path: /-/ready, port: http}
            periodSeconds: 2
            timeoutSeconds: 2
          livenessProbe:
            httpGet: {path: /-/healthy, port: http}
            timeoutSeconds: 5
            failureThreshold: 6
          resources:
            requests: {cpu: 50m, memory: 256Mi}
            limits: {memory: 4Gi}
          securityContext:
            allowPrivilegeEscalation: false
            readOnlyRootFilesystem: true
            capabilities: {drop: [ALL]}
          volumeMounts:
            - {name: config, mountPath: /config}
            - {name: data, mountPath: /prometheus}
      volumes:
        - name: config
          configMap: {name: trireme-monitoring}
        - name: data
          persistentVolumeClaim: {claimName: trireme-monitoring}
