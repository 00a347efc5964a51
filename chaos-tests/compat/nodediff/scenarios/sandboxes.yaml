# The sandbox in pkg/kubelet/kuberuntime, pkg/kubelet/network/dns, and pkg/proxy
labels and annotations: {sample: true, metadata: {labels: {a: b}, annotations: {c: d}}}
the host's network: {spec: {hostNetwork: true, hostAliases: [{ip: 192.0.2.9, hostnames: [a]}]}}
the host's network with the cluster's DNS: {spec: {hostNetwork: true, dnsPolicy: ClusterFirstWithHostNet}}
the host's processes and IPC: {spec: {hostPID: true, hostIPC: true, terminationGracePeriodSeconds: 5}, container: {command: [sleep, "9999"]}}
shared processes: {spec: {shareProcessNamespace: true}, container: {command: [sleep, "9999"]}}
a user namespace without the runtime's support: {spec: {hostUsers: false}, until: event FailedCreatePodSandBox}
a subdomain and aliases: {sample: true, spec: {hostname: h, subdomain: s, hostAliases: [{ip: 192.0.2.9, hostnames: [a, b]}]}}
the full name as the host name: {spec: {subdomain: s, setHostnameAsFQDN: true}}
a full name that is too long:
  spec: {subdomain: a-subdomain-whose-name-takes-most-of-the-room, setHostnameAsFQDN: true}
  until: event FailedCreatePodSandBox
a long name is cut: {pod: a-name-that-is-longer-than-a-host-name-and-is-cut-right-at-the-dash, spec: {}}
an overridden host name: {spec: {hostnameOverride: a.example.test}}
the node's DNS: {spec: {dnsPolicy: Default}}
only the pod's DNS: {spec: {dnsPolicy: None, dnsConfig: {nameservers: [192.0.2.9], options: [{name: rotate}]}}}
merged DNS: {spec: {dnsConfig: {searches: [a.test, node.test], options: [{name: ndots, value: "2"}]}}}
too many name servers: {spec: {dnsConfig: {nameservers: [192.0.2.7, 192.0.2.8, 192.0.2.9]}}}
ports:
  container: {ports: [{containerPort: 1, name: a}, {containerPort: 2, hostPort: 8002, hostIP: 127.0.0.1, protocol: UDP}]}
an unknown handler:
  create: {RuntimeClass: {handler: unknown}}
  until: []
  then: [{spec: {runtimeClassName: $NS}, until: event FailedCreatePodSandBox}]
a failed start is repeated: {fail: {RunPodSandbox: [INTERNAL]}, spec: {}}
a failed stop is repeated: {fail: {StopPodSandbox: [INTERNAL]}, spec: {}}
a dead sandbox is replaced: {spec: {}, then: [&dies {sh: kill -KILL $sandbox, until: [restartCount=1, ready]}]}
a new sandbox repeats the init containers: {spec: {initContainers: [{name: i, run: "true"}]}, then: [*dies]}
a dead sandbox ends a pod that never restarts: {spec: {restartPolicy: Never}, then: [{<<: *dies, until: phase=(Failed|Succeeded)}]}
a Service leads back to its pod:
  create: {Service: {spec: {selector: {a: b}, ports: [{port: 80, targetPort: 8080}]}}}
  until: []
  then:
  - metadata: {labels: {a: b}}
    container: {command: [serve]}
    show: ['sh nsenter -n -t $c curl -sm 1 $(grep -z ^O_SERVICE_HOST /proc/$c/environ | cut -d= -f2)/ok']
    until: [ready, shown fine]
