# pkg/kubelet/prober and pkg/probe
readiness comes and goes:
  container: {command: [serve], readinessProbe: &ok {httpGet: {port: 8080, path: /ok}, initialDelaySeconds: 3, periodSeconds: 2, timeoutSeconds: 9}}
  then: [{sh: rm /proc/$c/root/tmp/ok, until: ready=false}, {sh: touch /proc/$c/root/tmp/ok}]
liveness restarts a container:
  container: {command: [serve], livenessProbe: *ok}
  then: [&restarts {sh: rm /proc/$c/root/tmp/ok, until: [restartCount=1, ready]}]
liveness has its own grace period:
  container: {command: [serve], livenessProbe: {<<: *ok, terminationGracePeriodSeconds: 7}}
  then: [*restarts]
liveness ends a pod that never restarts:
  container: {command: [serve], livenessProbe: *ok}
  spec: {restartPolicy: Never}
  then: [{sh: rm /proc/$c/root/tmp/ok, until: phase=Succeeded}]
liveness restarts a sidecar:
  spec: {restartPolicy: Never, initContainers: [{name: side, restartPolicy: Always, command: [serve], livenessProbe: *ok}]}
  then: [{<<: *restarts, sh: rm /proc/$side/root/tmp/ok}]
startup holds the other probes back:
  container:
    command: [serve]
    startupProbe: &late {<<: *ok, httpGet: {port: 8080, path: /late}, failureThreshold: 999}
    livenessProbe: {<<: *late, failureThreshold: 1}
  until: event Unhealthy
  then: [{sh: touch /proc/$c/root/tmp/late}]
startup fails for good:
  container: {command: [serve], startupProbe: {<<: *late, failureThreshold: 2}}
  spec: {restartPolicy: Never}
  until: phase=Succeeded
a sidecar's startup holds the pod back:
  spec: {initContainers: [{name: side, restartPolicy: Always, command: [serve], startupProbe: *late}]}
  until: event Unhealthy
  then: [{sh: touch /proc/$side/root/tmp/late}]
a sidecar's readiness counts:
  spec: {initContainers: [{name: side, restartPolicy: Always, command: [serve], readinessProbe: *late}]}
  until: [event Unhealthy, phase=Running]
the initial delay: {container: {command: [serve], readinessProbe: {<<: *ok, initialDelaySeconds: 999}}, until: phase=Running}
the threshold of success: {container: {command: [serve], readinessProbe: {<<: *ok, successThreshold: 999}}, until: [phase=Running, seconds 9]}
a named TCP port:
  container:
    command: [serve]
    ports: [{name: web, containerPort: 8080}]
    readinessProbe: {timeoutSeconds: 9, tcpSocket: {port: web}, initialDelaySeconds: 3}
---
an unknown port name: {container: {readinessProbe: {httpGet: {port: web}}}, until: event Unhealthy}
a closed TCP port: {container: {readinessProbe: {timeoutSeconds: 9, tcpSocket: {port: 81}}}, until: event Unhealthy}
a closed HTTP port: {container: {readinessProbe: {timeoutSeconds: 9, httpGet: {port: 81}}}, until: event Unhealthy}
the default headers: {container: {readinessProbe: {timeoutSeconds: 9, httpGet: &web {host: $ADDRESS, port: 5000, path: "$NS/200?a=b"}}}}
own headers:
  container:
    readinessProbe:
      timeoutSeconds: 9
      httpGet:
        <<: *web
        httpHeaders: [{name: Host, value: a.test}, {name: Accept, value: ""}, {name: User-Agent, value: mine}, {name: X, value: a}, {name: x, value: b}]
a redirect to a failure: {container: {readinessProbe: {timeoutSeconds: 9, httpGet: {<<: *web, path: /$NS/302/500}}}, until: event Unhealthy}
a redirect to another host: {container: {readinessProbe: {timeoutSeconds: 9, httpGet: {<<: *web, path: /$NS/302/500/elsewhere}}}}
endless redirects: {container: {readinessProbe: {httpGet: {<<: *web, path: /$NS/302}, timeoutSeconds: 9}}, until: event Unhealthy}
an HTTP timeout: {container: {readinessProbe: {httpGet: {<<: *web, path: /$NS/200/slow}}}, until: event Unhealthy}
HTTPS to a plain port: {container: {readinessProbe: {timeoutSeconds: 9, httpGet: {<<: *web, scheme: HTTPS}}}, until: event Unhealthy}
gRPC serves: {container: {readinessProbe: {timeoutSeconds: 9, grpc: {port: 5001}}}, spec: {hostNetwork: true}}
gRPC doesn't serve: {container: {readinessProbe: {timeoutSeconds: 9, grpc: {port: 5001, service: down}}}, spec: {hostNetwork: true}, until: event Unhealthy}
a command with variables:
  container: {env: [{name: A, value: b}], readinessProbe: {exec: {command: [test, $(A), "=", b]}, timeoutSeconds: 9}}
a failing command:
  container: {readinessProbe: {exec: {command: [sh, -c, echo out; echo error >&2; exit 1]}, timeoutSeconds: 9}}
  until: event Unhealthy
a slow command: {container: {readinessProbe: {exec: {command: [sleep, "9"]}, timeoutSeconds: 2}}, until: event Unhealthy}
an error of the runtime kills nothing:
  fail: {ExecSync: INTERNAL}
  container: {livenessProbe: {exec: {command: ["true"]}, periodSeconds: 3, failureThreshold: 1}}
  until: [ready, call ExecSync]
a readiness gate:
  sample: true
  spec: {readinessGates: [{conditionType: example.test/gate}]}
  until: ready=true
  then:
  - {patch: {Pod/p/status: {status: {conditions: [{type: example.test/gate, status: "False"}]}}}, until: but False}
  - {patch: {Pod/p/status: {status: {conditions: [{type: example.test/gate, status: "True"}]}}}}
