# Every user of a node can connect to the proxy, so it passes on pulls only.
http:
  routers:
    pulls:
      rule: Method(`GET`) || Method(`HEAD`)
      service: registry
  services:
    registry:
      loadBalancer:
        servers:
          - url: http://trireme-registry.kube-system.svc:5000
