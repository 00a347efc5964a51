# Traefik as the cluster's Ingress controller, on ports 80 and 443 of the nodes.
apiVersion: v1
kind: ServiceAccount
metadata: {name: trireme-ingress}
---
apiVersion: rbac.authorization.k8s.io/v1
kind: ClusterRole
metadata: {name: trireme-ingress}
rules:
  # Traefik watches all Secrets, because an Ingress in any namespace may name one for TLS.
  - apiGroups: [""]
    resources: [nodes, secrets, services]
    verbs: [get, list, watch]
  - apiGroups: [discovery.k8s.io]
    resources: [endpointslices]
    verbs: [list, watch]
  - apiGroups: [networking.k8s.io]
    resources: [ingressclasses, ingresses]
    verbs: [get, list, watch]
  - apiGroups: [networking.k8s.io]
    resources: [ingresses/status]
    verbs: [update]
---
apiVersion: rbac.authorization.k8s.io/v1
kind: ClusterRoleBinding
metadata: {name: trireme-ingress}
roleRef: {apiGroup: rbac.authorization.k8s.io, kind: ClusterRole, name: trireme-ingress}
subjects:
  - {kind: ServiceAccount, name: trireme-ingress, namespace: kube-system}
---
apiVersion: networking.k8s.io/v1
kind: IngressClass
metadata:
  name: traefik
  annotations: {ingressclass.kubernetes.io/is-default-class: "true"}
spec: {controller: traefik.io/ingress-controller}
---
apiVersion: v1
kind: Service
metadata: {name: trireme-ingress}
spec:
  type: LoadBalancer
  ipFamilyPolicy: PreferDualStack
  selector: {app.kubernetes.io/name: trireme-ingress}
  ports:
    - {name: http, port: 80, targetPort: http}
    - {name: https, port: 443, targetPort: https}
---
# The metrics name the Services of all namespaces, so only Prometheus and its clients may read them.
apiVersion: networking.k8s.io/v1
kind: NetworkPolicy
metadata: {name: trireme-ingress}
spec:
  podSelector:
    matchLabels: {app.kubernetes.io/name: trireme-ingress}
  policyTypes: [Ingress]
  ingress:
    - ports: [{port: 8000}, {port: 8443}]
    - ports: [{port: 8080}]
      from:
        - podSelector:
            matchLabels: {app.kubernetes.io/name: trireme-monitoring}
        - namespaceSelector:
            matchLabels: {trireme.io/monitoring-client: "true"}
---
apiVersion: apps/v1
kind: Deployment
metadata: {name: trireme-ingress}
spec:
  # `replicas` is left out, so that `kubectl scale` outlasts the next `enable`.
  selector:
    matchLabels: {app.kubernetes.io/name: trireme-ingress}
  template:
    metadata:
      labels: {app.kubernetes.io/name: trireme-ingress}
      annotations: {prometheus.io/scrape: "true", prometheus.io/port: "8080"}
    spec:
      serviceAccountName: trireme-ingress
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
            - --entrypoints.web.address=:8000
            - --entrypoints.web.asdefault=true
            - --entrypoints.websecure.address=:8443
            - --entrypoints.websecure.asdefault=true
            - --entrypoints.websecure.http.tls=true
            - --entrypoints.traefik.address=:8080
            - --ping=true
            - --metrics.prometheus=true
            - --providers.kubernetesingress.ingressendpoint.publishedservice=kube-system/trireme-ingress
            - --log.level=INFO
            - --log.nocolor=true
          ports:
            - {name: http, containerPort: 8000}
            - {name: https, containerPort: 8443}
            - {name: status, containerPort: 8080}
          readinessProbe:
            httpGet: {path: /ping, port: status}
            periodSeconds: 2
            timeoutSeconds: 2
          livenessProbe:
            httpGet: {path: /ping, port: status}
            timeoutSeconds: 5
            failureThreshold: 6
          resources:
            requests: {cpu: 50m, memory: 64Mi}
          securityContext:
            allowPrivilegeEscalation: false
            readOnlyRootFilesystem: true
            capabilities: {drop: [ALL]}
