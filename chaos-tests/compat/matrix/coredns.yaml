# CoreDNS with kubeadm's replicas, plugins and readiness probe. It caches only external names.
apiVersion: v1
kind: ConfigMap
metadata: {name: coredns}
data:
  Corefile: |
    .:53 {
        errors
        health {
            lameduck 5s
        }
        ready
        kubernetes cluster.local in-addr.arpa ip6.arpa {
            pods insecure
            fallthrough in-addr.arpa ip6.arpa
            ttl 30
        }
        forward . /etc/resolv.conf {
            max_concurrent 1000
        }
        cache 30 test
        loop
        loadbalance
    }
---
apiVersion: v1
kind: Service
metadata: {name: coredns}
spec: {clusterIP: 10.96.0.10, selector: {app: coredns}, ports: [{port: 53, protocol: UDP}]}
---
apiVersion: apps/v1
kind: Deployment
metadata: {name: coredns}
spec:
  replicas: 2
  selector: {matchLabels: {app: coredns}}
  template:
    metadata: {labels: {app: coredns}}
    spec:
      dnsPolicy: Default
      affinity:
        nodeAffinity:
          preferredDuringSchedulingIgnoredDuringExecution:
          - {weight: 100, preference: {matchExpressions: [{key: target, operator: In, values: ["true"]}]}}
        podAntiAffinity:
          requiredDuringSchedulingIgnoredDuringExecution:
          - {topologyKey: kubernetes.io/hostname, labelSelector: {matchLabels: {app: coredns}}}
      containers:
      - name: main
        image: registry.test/app:1
        command: [/coredns, -conf, /etc/coredns/Corefile]
        resources: {requests: {cpu: 100m}}
        readinessProbe: {httpGet: {path: /ready, port: 8181}}
        volumeMounts: [{name: program, mountPath: /coredns}, {name: config, mountPath: /etc/coredns}]
      volumes:
      - {name: program, hostPath: {path: /usr/local/bin/coredns}}
      - {name: config, configMap: {name: coredns}}
