- object:
    apiVersion: v1
    kind: Service
    metadata: {name: verdicts}
    spec: {clusterIP: None, clusterIPs: [None], ipFamilies: [IPv4], ipFamilyPolicy: SingleStack, selector: {a: b}, ports: [{port: 80}]}
  cases: |
    update {metadata.generateName: Upper} => accepted
    create {} show spec.ports, spec.internalTrafficPolicy, status => accepted [[{"port":80,"protocol":"TCP","targetPort":80}],"Cluster",{"loadBalancer":{}}]
    create {metadata.name: 1a} => accepted
    create {spec.ports.0.port: null} => Invalid spec.ports[0].port, Invalid spec.ports[0].targetPort
    create {spec.ports.0.nodePort: 30000} => Forbidden spec.ports[0].nodePort
    create {spec.internalTrafficPolicy: ""} => NotSupported spec.internalTrafficPolicy
    create {spec.type: Other} => NotSupported spec.type
    create {spec.externalIPs: ["::ffff:1.2.3.4", 01.2.3.4, 127.0.0.1]} => Invalid spec.externalIPs[0], Invalid spec.externalIPs[1], Invalid spec.externalIPs[2]
    create {spec.externalIPs: ["2001:DB8::1"], spec.loadBalancerIP: 01.2.3.4} show warnings => accepted [["spec.externalIPs is ignored for headless services","spec.externalIPs[0]: IPv6 address \"2001:DB8::1\" should be in RFC 5952 canonical format (\"2001:db8::1\")","spec.loadBalancerIP is ignored for headless services","spec.loadBalancerIP: non-standard IP address \"01.2.3.4\" is invalid: use \"1.2.3.4\""]]
    create {metadata.annotations: {service.kubernetes.io/topology-mode: Auto, service.kubernetes.io/topology-aware-hints: "Off"}} => Invalid metadata.annotations[service.kubernetes.io/topology-mode]
    create {spec.type: ExternalName, spec.externalName: a.b} => Forbidden spec.clusterIPs, Forbidden spec.ipFamilies, Forbidden spec.ipFamilyPolicy
    create {spec.loadBalancerSourceRanges: [10.0.0.1/8]} => Forbidden spec.LoadBalancerSourceRanges, Invalid spec.LoadBalancerSourceRanges[0]
    update {spec.clusterIP: null, spec.clusterIPs: null} show spec.clusterIP, spec.clusterIPs => accepted ["None",["None"]]
    update {spec.type: ExternalName, spec.externalName: a.b} show spec => accepted [{"externalName":"a.b","ports":[{"port":80,"protocol":"TCP","targetPort":80}],"selector":{"a":"b"},"sessionAffinity":"None","type":"ExternalName"}]
    update {spec.type: ExternalName, spec.externalName: a.b, spec.clusterIP: ""} show spec => accepted [{"externalName":"a.b","ports":[{"port":80,"protocol":"TCP","targetPort":80}],"selector":{"a":"b"},"sessionAffinity":"None","type":"ExternalName"}]
    status {status.loadBalancer.ingress: [{ip: 1.2.3.4, ipMode: VIP}]} => Forbidden status.loadBalancer.ingress

- object:
    apiVersion: v1
    kind: Service
    metadata: {name: verdicts}
    spec: {type: LoadBalancer, allocateLoadBalancerNodePorts: false, ports: [{port: 80}]}
  paths: {lb: status.loadBalancer.ingress}
  cases: |
    status {lb: [{ip: 1.2.3.4}, {hostname: a.b}]} show lb => accepted [[{"ip":"1.2.3.4","ipMode":"VIP"},{"hostname":"a.b"}]]
    status {lb: [{ip: "2001:DB8::1"}]} show warnings => accepted [["status.loadBalancer.ingress[0]: IPv6 address \"2001:DB8::1\" should be in RFC 5952 canonical format (\"2001:db8::1\")"]]
    status {lb: [{ip: 01.2.3.4}, {hostname: 1.2.3.4}, {ipMode: VIP}, {ip: 1.2.3.4, ipMode: Other}]} => Forbidden status.loadBalancer.ingress[2].ipMode, Invalid status.loadBalancer.ingress[0].ip, Invalid status.loadBalancer.ingress[1].hostname, NotSupported status.loadBalancer.ingress[3].ipMode
    create {spec.loadBalancerSourceRanges: [" 10.0.0.0/8 ", "2001:DB8::/32"]} show warnings => accepted [["spec.loadBalancerSourceRanges[1]: IPv6 CIDR value \"2001:DB8::/32\" should be in RFC 5952 canonical format (\"2001:db8::/32\")"]]
    create {spec.loadBalancerSourceRanges: [10.0.0.1/8, 10.0.0.0/08, "::ffff:1.2.3.0/120"]} => Invalid spec.LoadBalancerSourceRanges[0], Invalid spec.LoadBalancerSourceRanges[1], Invalid spec.LoadBalancerSourceRanges[2]
    create {spec.externalIPs: [192.0.2.1]} then status {} show warnings => accepted [[]]

- object:
    apiVersion: v1
    kind: Endpoints
    metadata: {name: verdicts}
    subsets: [{addresses: [{ip: 10.0.0.1}], ports: [{port: 80}]}]
  paths: {a: subsets.0.addresses.0}
  cases: |
    update {metadata.generateName: Upper} => Invalid metadata.generateName
    create {a.ip: "::ffff:10.0.0.1"} => Invalid subsets[0].addresses[0].ip
    create {a.ip: 010.0.0.1} => Invalid subsets[0].addresses[0].ip
    create {a.ip: "fe80::1"} => Invalid subsets[0].addresses[0].ip
    create {a.nodeName: ""} => Invalid subsets[0].addresses[0].nodeName
    create {subsets.0.ports.0.protocol: ""} show subsets.0.ports => accepted [[{"port":80,"protocol":"TCP"}]]

- object:
    apiVersion: discovery.k8s.io/v1
    kind: EndpointSlice
    metadata: {name: verdicts}
    addressType: IPv4
    endpoints: [{addresses: [10.0.0.1]}]
    ports: [{port: 80}]
  paths: {e: endpoints.0}
  cases: |
    update {metadata.generateName: Upper} => Invalid metadata.generateName
    create {ports.0.port: 0} => accepted
    create {ports.0.protocol: ""} => NotSupported ports[0].protocol
    create {e.addresses: ["fd00::1"]} => Invalid endpoints[0].addresses
    create {e.addresses: [other]} => Invalid endpoints[0].addresses[0]
    create {addressType: IPv6, e.addresses: ["FD00::1"]} => Invalid endpoints[0].addresses[0]
    create {addressType: FQDN, e.addresses: [a.b.]} show warnings => accepted [["spec.addressType: FQDN endpoints are deprecated"]]
    create {addressType: FQDN, e.addresses: [a, ""]} => Invalid endpoints[0].addresses[0], Required endpoints[0].addresses[1]
    create {e.hints: {forZones: [{name: ""}]}} => accepted
    create {e.hints: {forZones: [{name: a b}], forNodes: [{name: a}, {name: a}, {name: A}]}} => Duplicate endpoints[0].hints.forNodes[1].name, Invalid endpoints[0].hints.forNodes[2].name, Invalid endpoints[0].hints.forZones[0].name
    create {e.deprecatedTopology: {a: b}} show e.deprecatedTopology => accepted [null]
    update {metadata.labels: {a: b}} show metadata.generation => accepted [2]
    update {addressType: IPv6} => Invalid addressType
    update {e.deprecatedTopology: {a: b}} show metadata.generation, e.deprecatedTopology => accepted [2,null]

- object:
    apiVersion: networking.k8s.io/v1
    kind: Ingress
    metadata: {name: verdicts}
    spec: {rules: [{http: {paths: [{path: /, pathType: Prefix, backend: {service: {name: s, port: {number: 80}}}}]}}]}
  paths: {p: spec.rules.0.http.paths.0}
  cases: |
    update {metadata.generateName: Upper} => Invalid metadata.generateName
    create {p.path: "/a\\b"} => accepted
    create {p.pathType: null, p.backend: {}} => Required spec.rules[0].http.paths[0].pathType
    create {p.pathType: ""} => NotSupported spec.rules[0].http.paths[0].pathType
    create {p.backend: {}} => Invalid spec.rules[0].http.paths[0].backend
    create {p.backend.service.port: {}} => Required spec.rules[0].http.paths[0].backend
    create {p.backend.service.port.name: http} => Invalid spec.rules[0].http.paths[0].backend
    create {p.backend: {resource: {apiGroup: "", kind: a/b, name: ..}}} => Invalid spec.rules[0].http.paths[0].backend.resource.apiGroup, Invalid spec.rules[0].http.paths[0].backend.resource.kind, Invalid spec.rules[0].http.paths[0].backend.resource.name
    create {spec.ingressClassName: ""} => Invalid spec.ingressClassName
    create {spec.rules.0.host: 01.2.3.4} => Invalid spec.rules[0].host
    create {spec.ingressClassName: a, metadata.annotations: {kubernetes.io/ingress.class: a}} => accepted
    create {spec.ingressClassName: a, metadata.annotations: {kubernetes.io/ingress.class: b}} => Invalid annotations.kubernetes.io/ingress.class
    update {spec.ingressClassName: a, metadata.annotations: {kubernetes.io/ingress.class: b}} show metadata.generation => accepted [2]
    status {status.loadBalancer.ingress: [{ip: other}, {hostname: 1.2.3.4}]} => Invalid status.loadBalancer.ingress[0].ip, Invalid status.loadBalancer.ingress[1].hostname
    status {status.loadBalancer.ingress: [{ip: "FD00::1"}]} show warnings => accepted [["status.loadBalancer.ingress[0]: IPv6 address \"FD00::1\" should be in RFC 5952 canonical format (\"fd00::1\")"]]

- object:
    apiVersion: networking.k8s.io/v1
    kind: IngressClass
    metadata: {name: verdicts}
    spec: {controller: a.b/c, parameters: {kind: K, name: a}}
  cases: |
    update {metadata.generateName: Upper} => Invalid metadata.generateName
    create {spec.controller: ""} => Required spec.controller
    create {spec.controller: a.b/c d} => Invalid spec.controller
    create {spec.parameters.scope: ""} => NotSupported spec.parameters.scope
    create {spec.parameters.namespace: ""} => Forbidden spec.parameters.namespace
    create {spec.parameters.scope: Namespace, spec.parameters.namespace: A} => Invalid spec.parameters.namespace
    create {spec.parameters.apiGroup: A, spec.parameters.kind: a/b} => Invalid spec.parameters.apiGroup, Invalid spec.parameters.kind
    update {spec.controller: a.b/d} => Invalid spec.controller

- object:
    apiVersion: networking.k8s.io/v1
    kind: NetworkPolicy
    metadata: {name: verdicts}
    spec: {podSelector: {}, ingress: [{from: [{ipBlock: {cidr: 10.0.0.0/8}}], ports: [{port: 80}]}]}
  paths: {b: spec.ingress.0.from.0.ipBlock}
  cases: |
    update {metadata.generateName: Upper} => accepted
    create {b.cidr: 10.0.0.1/8} => Invalid spec.ingress[0].from[0].ipBlock.cidr
    create {b.except: [10.1.0.1/16, 11.0.0.0/16, other]} => Invalid spec.ingress[0].from[0].ipBlock.except[0], Invalid spec.ingress[0].from[0].ipBlock.except[1], Invalid spec.ingress[0].from[0].ipBlock.except[2]
    create {b.cidr: "FD00::/8"} show warnings => accepted [["spec.ingress[0].from[0].ipBlock.cidr: IPv6 CIDR value \"FD00::/8\" should be in RFC 5952 canonical format (\"fd00::/8\")"]]
    create {b.cidr: other, spec.ingress.0.from.0.podSelector: {}} => Forbidden spec.ingress[0].from[0], Invalid spec.ingress[0].from[0].ipBlock.cidr
    create {spec.ingress.0.ports.0.protocol: ""} => NotSupported spec.ingress[0].ports[0].protocol
    update {spec.ingress.0.from.0: {namespaceSelector: {}}} show metadata.generation => accepted [2]

- object:
    apiVersion: networking.k8s.io/v1
    kind: IPAddress
    metadata: {name: 192.0.2.77}
    spec: {parentRef: {resource: services, name: s}}
  cases: |
    update {metadata.generateName: Upper} => Invalid metadata.generateName
    create {metadata.name: "2001:DB8::1"} => Invalid metadata.name
    create {metadata.name: "::ffff:1.2.3.4"} => Invalid metadata.name
    create {spec.parentRef.name: a/b} => Invalid spec.parentRef.name
    update {spec.parentRef.name: a/b} => Invalid spec.parentRef, Invalid spec.parentRef.name
    update {spec.parentRef.name: t} => Invalid spec.parentRef

- object:
    apiVersion: networking.k8s.io/v1
    kind: ServiceCIDR
    metadata: {name: verdicts}
    spec: {cidrs: [198.51.100.0/24]}
  cases: |
    update {metadata.generateName: Upper} => accepted
    create {spec.cidrs: [198.51.100.0/024]} => Invalid spec.cidrs[0]
    update {spec.cidrs: [198.51.101.0/24]} => Invalid spec.cidrs[0]
    update {spec.cidrs: [198.51.100.0/24, "fd77::/112"]} => accepted
    update {spec.cidrs: [198.51.101.0/24, "FD77::/112"]} => Invalid spec.cidrs[0], Invalid spec.cidrs[1]
    update {spec.cidrs: []} => Invalid spec.cidrs
