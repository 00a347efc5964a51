# Distribution, and on each node a Traefik that lets the container runtime pull from it at localhost:5000.
apiVersion: v1
kind: PersistentVolumeClaim
metadata: {name: trireme-registry}
spec:
  accessModes: [ReadWriteOnce]
  resources:
    requests: {storage: 10Gi}
---
apiVersion: v1
kind: Service
metadata: {name: trireme-registry}
spec:
  selector: {app.kubernetes.io/name: trireme-registry}
  ports:
    - {name: http, port: 5000, targetPort: http}
---
# The registry asks for no password, so only the nodes' proxies and chosen namespaces may connect.
apiVersion: networking.k8s.io/v1
kind: NetworkPolicy
metadata: {name: trireme-registry}
spec:
  podSelector:
    matchLabels: {app.kubernetes.io/name: trireme-registry}
  policyTypes: [Ingress]
  ingress:
    - from:
        - podSelector:
            matchLabels: {app.kubernetes.io/name: trireme-registry-proxy}
        - namespaceSelector:
            matchLabels: {trireme.io/registry-client: "true"}
---
# A node reaches its own pods in spite of any policy.
apiVersion: networking.k8s.io/v1
kind: NetworkPolicy
metadata: {name: trireme-registry-proxy}
spec:
  podSelector:
    matchLabels: {app.kubernetes.io/name: trireme-registry-proxy}
  policyTypes: [Ingress]
---
# Nodes pull without credentials, so admission decides who runs a private image. The host in its name is ignored,
# because many names lead to a node's loopback.
apiVersion: admissionregistration.k8s.io/v1
kind: ValidatingAdmissionPolicy
metadata: {name: trireme-registry}
spec:
  matchConstraints:
    resourceRules:
      - apiGroups: [""]
        apiVersions: [v1]
        operations: [CREATE, UPDATE]
        resources: [pods, pods/ephemeralcontainers]
  variables:
    - name: images
      expression: >-
        object.spec.containers.map(c, c.image)
        + object.spec.?initContainers.orValue([]).map(c, c.image)
        + object.spec.?ephemeralContainers.orValue([]).map(c, c.image)
        + object.spec.?volumes.orValue([]).map(v, v.?image.?reference.orValue(''))
    # A pod that is older than this policy can still be updated.
    - name: earlier
      expression: >-
        oldObject == null ? [] : oldObject.spec.containers.map(c, c.image)
        + oldObject.spec.?initContainers.orValue([]).map(c, c.image)
        + oldObject.spec.?ephemeralContainers.orValue([]).map(c, c.image)
        + oldObject.spec.?volumes.orValue([]).map(v, v.?image.?reference.orValue(''))
  validations:
    - expression: >-
        variables.images.all(image, !image.contains('/trireme-private/')
        || image.split('/trireme-private/')[1].startsWith(request.namespace + '/')
        || image in variables.earlier)
      message: an image below trireme-private/NAMESPACE/ runs only in that namespace
      reason: Forbidden
    - expression: variables.images.all(image, !image.matches('^sha256:[0-9a-f]+$') || image in variables.earlier)
      message: an image needs its name, because an ID could be that of another namespace's private image
      reason: Forbidden
---
apiVersion: admissionregistration.k8s.io/v1
kind: ValidatingAdmissionPolicyBinding
metadata: {name: trireme-registry}
spec:
  policyName: trireme-registry
  validationActions: [Deny]
---
apiVersion: apps/v1
kind: Deployment
metadata: {name: trireme-registry}
spec:
  replicas: 1
  strategy: {type: Recreate}
  selector:
    matchLabels: {app.kubernetes.io/name: trireme-registry}
  template:
    metadata:
      labels: {app.kubernetes.io/name: trireme-registry}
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
        - name: registry
          image: docker.io/library/registry:3.1.1
          command: [registry, serve, /config/registry.yaml]
          env:
            # Otherwise it keeps trying to send traces to localhost.
            - {name: OTEL_TRACES_EXPORTER, value: none}
          ports:
            - {name: http, containerPort: 5000}
          readinessProbe:
            httpGet: {path: /v2/, port: http}
            periodSeconds: 2
            timeoutSeconds: 2
          livenessProbe:
            httpGet: {path: /, port: http}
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
            - {name: data, mountPath: /var/lib/registry}
      volumes:
        - name: config
          configMap: {name: trireme-registry}
        - name: data
          persistentVolumeClaim: {claimName: trireme-registry}
---
apiVersion: apps/v1
kind: DaemonSet
metadata: {name: trireme-registry-proxy}
spec:
  # A node that is down must not hold up the update of the others.
  updateStrategy:
    rollingUpdate: {maxUnavailable: 100%}
  selector:
    matchLabels: {app.kubernetes.io/name: trireme-registry-proxy}
  template:
    metadata:
      labels: {app.kubernetes.io/name: trireme-registry-proxy}
    spec:
      automountServiceAccountToken: false
      tolerations:
        - operator: Exists
      securityContext:
        runAsNonRoot: true
        runAsUser: 65534
        runAsGroup: 65534
        seccompProfile: {type: RuntimeDefault}
      containers:
        - name: traefik
          image: docker.io/library/traefik:v3.7.13
          command: [traefik]
          args:
            - --global.checknewversion=false
            - --global.sendanonymoususage=false
            - --entrypoints.registry.address=:5000
            - --providers.file.filename=/config/proxy.yaml
            - --providers.file.watch=false
            - --log.nocolor=true
          ports:
            # containerd pulls from localhost without TLS, so nodes need no settings.
            - {name: http, containerPort: 5000, hostPort: 5000, hostIP: 127.0.0.1}
          # The registry itself answers this probe.
          readinessProbe:
            httpGet: {path: /v2/, port: http}
            periodSeconds: 5
            timeoutSeconds: 2
          livenessProbe:
            tcpSocket: {port: http}
            timeoutSeconds: 5
            failureThreshold: 6
          resources:
            requests: {cpu: 10m, memory: 32Mi}
          securityContext:
            allowPrivilegeEscalation: false
            readOnlyRootFilesystem: true
            capabilities: {drop: [ALL]}
          volumeMounts:
            - {name: config, mountPath: /config}
      volumes:
        - name: config
          configMap: {name: trireme-registry}
