policies that a plugin enforces:
  disabled: network-policy
  NetworkPolicy web: {spec: {ingress: [], egress: []}}
policies while the list is unknown:
  disabled: damaged
  NetworkPolicy web: {spec: {ingress: [], egress: []}}
no load balancer at all:
  disabled: load-balancer
  Service web: {spec: {type: LoadBalancer}}
  problems: ["Failing load-balancer | the built-in one is off"]
the Service of the built-in DNS:
  Service kube-dns: {metadata: {namespace: kube-system}, spec: {clusterIP: 10.96.0.10}}
no DNS server at all:
  disabled: dns
  Service kube-dns: {metadata: {namespace: kube-system}, spec: {clusterIP: 10.96.0.10}}
  NetworkPolicy web: null
  problems: ["Failing endpoints Service kube-dns"]
a policy blocks another DNS server:
  disabled: dns
  NetworkPolicy web: {spec: {egress: [{ports: [{port: 443}]}]}}
  problems: ["blocks the DNS queries"]
settings for a CoreDNS that doesn't run:
  Service kube-dns: {metadata: {namespace: kube-system}, spec: {clusterIP: 10.96.0.10}}
  ConfigMap coredns-custom: {metadata: {namespace: kube-system}}
  problems: ["Warning dns-settings ConfigMap coredns-custom"]
settings for another DNS server:
  ConfigMap coredns-custom: {metadata: {namespace: kube-system}}
valid DNS settings:
  ConfigMap trireme-settings: {metadata: {namespace: kube-system}, data: {cluster-domain: other.test}}
  ConfigMap kube-dns: {metadata: {namespace: kube-system}, data: {hosts: 192.0.2.1 nas.cluster.local}}
invalid DNS settings:
  ConfigMap kube-dns: {metadata: {namespace: kube-system}, data: {host: x, stubDomains: x, aliases: "a.test b.test\nb.test a.test"}}
  problems: ["Warning dns-settings ConfigMap kube-dns | stubDomains: not | a.test leads into a loop | host: unknown key"]
a claim of the disabled class:
  disabled: default-storage-class
  PersistentVolumeClaim data: {spec: {storageClassName: standard}}
  problems: ["Failing claim | standard is off | enable default-storage-class"]
a claim that waits for a default class:
  disabled: default-storage-class
  PersistentVolumeClaim data: {spec: {storageClassName: null}}
  problems: ["Failing claim | enable default-storage-class"]
nothing replaces DNS and the proxy:
  disabled: dns,service-proxy,network-policy
  Namespace kube-system: {like: Namespace shop}
  problems: ["Failing dns-off | addons enable dns", "Failing service-proxy-off"]
both are replaced:
  disabled: dns,service-proxy,network-policy
  Namespace kube-system: {like: Namespace shop}
  Service web-dns: {metadata: {namespace: kube-system}, spec: {ports: [{port: 53}]}}
  EndpointSlice web-dns: {like: EndpointSlice web, metadata: {namespace: kube-system, labels: {kubernetes.io/service-name: web-dns}}}
  Pod proxy: {like: Pod web-1, metadata: {namespace: kube-system, labels: {k8s-app: kube-proxy}}}
a DNS server in another namespace:
  disabled: dns,network-policy
  Namespace kube-system: {like: Namespace shop}
  Ingress web: null
  Service web: {spec: {ports: [{port: 53, targetPort: 80, protocol: TCP}]}}
  problems: ["Unknown dns-off | Service shop/web"]
a network plugin may replace the proxy:
  disabled: service-proxy
  Namespace kube-system: {like: Namespace shop}
  DaemonSet cilium:
    apiVersion: apps/v1
    spec: {template: {spec: {hostNetwork: true, containers: [{securityContext: {capabilities: {add: [NET_ADMIN]}}}]}}}
    status: {desiredNumberScheduled: 1, currentNumberScheduled: 1, updatedNumberScheduled: 1, numberReady: 1, numberAvailable: 1}
  problems: ["Unknown service-proxy-off | DaemonSet shop/cilium"]
a replacement that the reader can't see:
  disabled: service-proxy
  hidden: [DaemonSet]
  Namespace kube-system: {like: Namespace shop}
a replacement outside of the cluster:
  disabled: service-proxy
  Namespace kube-system: {like: Namespace shop, metadata: {annotations: {trireme.io/ignore-problems: service-proxy-off}}}
