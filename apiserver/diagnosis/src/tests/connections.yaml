the program listens on another port than it declares:
  events:
    - [Pod web-1, NotListening, "The pod refuses a Service's connections to 10.0.0.5:80; it listens on [::]:8080"]
    - [Pod web-2, NotListening, "The pod refuses a Service's connections to 10.0.0.6:80; it listens on [::]:8080"]
  problems: ["Failing port Service web | targetPort 80: nothing listens | web-2 refuses 10.0.0.6:80; it listens on [::]:8080 | Set targetPort"]
a refusal confirms a wrong targetPort:
  Pod web-2: null
  Service web: {spec: {ports: [{port: 80, targetPort: 81, protocol: TCP}]}}
  events: [[Pod web-1, NotListening, "to 10.0.0.5:81; it listens on [::]:80"]]
  problems: ["Failing port | targetPort 81"]
only on localhost:
  Pod web-2: null
  events: [[Pod web-1, NotListening, "to 10.0.0.5:80; it listens on 127.0.0.1:80, [::1]:80"]]
  problems: ["Failing port | only on the loopback"]
one pod of two:
  events: [[Pod web-2, NotListening, "to 10.0.0.6:80; no listener is visible"]]
  problems: ["Warning port | Some of its pods | Narrow the selector"]
one port of two:
  Pod web-2: null
  Service web: {spec: {ports: [{port: 80, targetPort: 80, protocol: TCP}, {port: 81, targetPort: 81, protocol: TCP}]}}
  events: [[Pod web-1, NotListening, "to 10.0.0.5:81; it listens on [::]:80"]]
  problems: ["Warning port | targetPort 81"]
one family of two:
  Pod web-2: null
  Service web: {spec: {ipFamilies: [IPv4, IPv6]}}
  events: [[Pod web-1, NotListening, "to [fd00::5]:80; it listens on 0.0.0.0:80"]]
  problems: ["Warning port | doesn't listen on IPv6"]
a port and a family that the Service doesn't have:
  Service web: {spec: {ipFamilies: [IPv4]}}
  events: [[Pod web-1, NotListening, "to 10.0.0.5:81, [fd00::5]:80; it listens on 0.0.0.0:80"]]
a headless Service:
  Service web: {spec: {clusterIP: None}}
  events: [[Pod web-1, NotListening, "to 10.0.0.5:80; no listener is visible"]]
the warning has stopped:
  events: [[Pod web-1, NotListening, "to 10.0.0.5:80; no listener is visible", 55]]
the warning has slowed down:
  events: [[Pod web-1, NotListening, "to 10.0.0.5:80; no listener is visible", 300, 20]]
  problems: ["Warning port"]
the container has been replaced:
  Pod web-1: {status: {containerStatuses: [{name: app, state: {running: {startedAt: 2 ago}}}]}}
  events: [[Pod web-1, NotListening, "to 10.0.0.5:80; no listener is visible"]]
own endpoints:
  Service web: {spec: {selector: null}}
  EndpointSlice web: {ports: [{port: 8080}]}
own endpoints with another port name:
  Service web: {spec: {selector: null}}
  EndpointSlice web: {ports: [{name: http, port: 80}]}
  problems: ['Failing port Service web | EndpointSlices have: "http"']
a pod's node has been deleted:
  Pod web-2: {spec: {nodeName: b}, status: {conditions: [{type: PodScheduled, status: "True"}]}}
  problems: ["Failing reference Deployment web | Its node b has been deleted"]
a client names a wrong namespace:
  Deployment web: {spec: {template: {spec: {containers: [{env: [{value: "pg://me:word@web.prod.svc.cluster.local:80/x"}]}]}}}}
  problems: ["Warning service-name Deployment web | Service prod/web, which doesn't exist | has web.prod.svc.cluster.local:80 "]
a client names a wrong port:
  Deployment web: {spec: {template: {spec: {containers: [{args: ["--to=web.shop.svc:8080"]}]}}}}
  problems: ["no port 8080 | has: 80"]
a client in the host's network:
  Deployment web: {spec: {template: {spec: {hostNetwork: true, dnsPolicy: ClusterFirst, containers: [{args: [web.shop.svc]}]}}}}
  problems: ["bypasses the cluster's DNS"]
right names, patterns and foreign names:
  Deployment web: {spec: {template: {spec: {containers: [{args: ["http://web.shop.svc:80", ".svc,*.shop.svc", "$(A)-b.shop.svc", a.b.svc.example.com]}]}}}}
a pod has lost its network:
  events: [[Pod web-1, NetworkLost, "The pod's interface eth0 is gone"]]
  problems: ["Failing network-lost Deployment web | web-1 has lost its network | eth0 is gone | Delete the pod"]
its network is back:
  events: [[Pod web-1, NetworkLost, "The pod's interface eth0 is gone", 55]]
a pod without a network is being deleted:
  Pod web-1: {metadata: {deletionTimestamp: 1 ago}}
  events: [[Pod web-1, NetworkLost, "The pod's interface eth0 is gone"]]
