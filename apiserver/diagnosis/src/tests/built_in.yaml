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
  problems: ["blocks the DNS queries"]
settings for a CoreDNS that doesn't run:
  Service kube-dns: {metadata: {namespace: kube-system}, spec: {clusterIP: 10.96.0.10}}
  ConfigMap coredns-custom: {metadata: {namespace: kube-system}}
  problems: ["Warning dns-settings ConfigMap coredns-custom"]
settings for another DNS server:
  ConfigMap coredns-custom: {metadata: {namespace: kube-system}}
