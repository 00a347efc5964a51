# pkg/kubelet/lifecycle/handlers.go, and the stopping of containers in kuberuntime
a command after the start:
  spec: {containers: [{name: c, lifecycle: {postStart: &passes {exec: {command: [echo, hook]}}}}, {name: d}]}
a failing command after the start:
  container: {lifecycle: {postStart: &fails {exec: {command: [sh, -c, sleep 1; echo hook; exit 1]}}}}
  spec: {restartPolicy: Never}
  until: phase=(Succeeded|Failed)
a request after the start: {container: {lifecycle: {postStart: {httpGet: &web {host: $ADDRESS, port: 5000, path: /$NS/200/hook}}}}}
an HTTP error is no failure: {container: {lifecycle: {postStart: {httpGet: {<<: *web, path: /$NS/500/hook}}}}}
HTTPS falls back to HTTP:
  container: {lifecycle: {postStart: {httpGet: {<<: *web, scheme: HTTPS, httpHeaders: [{name: Authorization, value: a}]}}}}
a sleep after the start: {container: {lifecycle: {postStart: {sleep: {seconds: 2}}}}}
a command before the stop: {container: {lifecycle: {preStop: *passes}}}
a failing command before the stop: {container: {lifecycle: {preStop: *fails}}}
a request before the stop: {container: {lifecycle: {preStop: {httpGet: {<<: *web, httpHeaders: [{name: X, value: a}]}}}}}
a refused request before the stop: {container: {lifecycle: {preStop: {httpGet: {port: 81}}}}}
a sleep shortens the grace period: {container: {lifecycle: {preStop: {sleep: {seconds: 5}}}}, spec: {terminationGracePeriodSeconds: 7}}
a hook outlasts the grace period:
  container: {lifecycle: {preStop: {exec: {command: [sh, -c, sleep 99, hook]}}}}
  spec: {terminationGracePeriodSeconds: 3}
no hook for an ended container:
  container: {run: "true", lifecycle: {preStop: *passes}}
  spec: {restartPolicy: Never}
  until: phase=Succeeded
an ignored SIGTERM: {container: {command: [sleep, "9999"]}, spec: {terminationGracePeriodSeconds: 3}}
the grace period of the deletion: {spec: {}, then: [{delete: {gracePeriodSeconds: 9}, until: gone}]}
a second deletion shortens the grace period:
  container: {command: [sleep, "9999"]}
  then:
  - {delete: {gracePeriodSeconds: 900}, until: call StopContainer}
  - {delete: {gracePeriodSeconds: 3}, sh: "(sleep 9; kill -KILL $c) >/dev/null 2>&1 &", until: gone}
a forced deletion: {spec: {}, then: [{delete: {gracePeriodSeconds: 0}, until: call StopPodSandbox}]}
a finalizer keeps the last status:
  metadata: {finalizers: [example.test/keep]}
  then: [{delete: {}, until: phase=Succeeded}, {patch: {Pod: {metadata: {finalizers: null}}}, until: gone}]
sidecars stop last and in reverse:
  spec: {initContainers: [{name: side1, restartPolicy: Always}, {name: side2, restartPolicy: Always}]}
