# pkg/kubelet/kuberuntime and status. SIGUSR1 ends a container with 3, and SIGUSR2 with 0.
always restarts after a success: {spec: {}, then: [{sh: kill -USR2 $c, until: &again [restartCount=1, ready]}]}
on failure restarts after a failure: {sample: true, spec: {restartPolicy: OnFailure}, then: [{sh: kill -USR1 $c, until: *again}]}
on failure ends after a success: {spec: {restartPolicy: OnFailure}, then: [{sh: kill -USR2 $c, until: phase=Succeeded}]}
never restarts after a kill: {sample: true, spec: &never {restartPolicy: Never}, then: [{sh: kill -KILL $c, until: phase=Failed}]}
one of two ends:
  spec: {<<: *never, containers: [{name: d}, {name: c}]}
  then: [{sh: kill -USR1 $c, until: exitCode=3}, {sh: kill -USR2 $d, until: phase=Failed}]
a crash loop:
  volume: {emptyDir: {}}
  container: {run: "cd /mnt/v; test -e 2 && exec idle; mkdir 1 || mkdir 2; exit 1"}
  until: [restartCount=2, ready]
a missing program: {container: {command: [/missing]}, spec: *never, until: phase=Failed}
a failed creation is repeated: {fail: {CreateContainer: [INTERNAL]}, spec: {}}
a creation fails for ever: {fail: {CreateContainer: INTERNAL}, spec: {}, until: CreateContainerError}
a failed stop is repeated: {fail: {StopContainer: [INTERNAL]}, spec: {}}
init containers run in order: {sample: true, spec: {initContainers: [{name: j, run: "true"}, {name: i, run: "true"}]}}
a deletion during the initialisation: {spec: {initContainers: [{name: i}, {name: j}]}, until: running}
an init container fails for good: {spec: {<<: *never, initContainers: [{name: i, run: exit 2}]}, until: phase=Failed}
an init container restarts:
  spec: {initContainers: [{name: i}]}
  until: running
  then: [{sh: kill -USR1 $i, until: restartCount=1}, {sh: kill -USR2 $i}]
a sidecar ends with the pod:
  spec: &sidecar {<<: *never, initContainers: [{name: side, restartPolicy: Always}]}
  then: [{sh: kill -USR2 $c, until: phase=Succeeded}]
a sidecar restarts: {spec: *sidecar, then: [{sh: kill -USR2 $side, until: *again}]}
a sidecar ends with a failed init container:
  spec: {<<: *never, initContainers: [{name: side, restartPolicy: Always}, {name: i, run: sleep 1; exit 2}]}
  until: phase=Failed
a container's own restart policy: {container: {restartPolicy: Never}, then: [{sh: kill -USR1 $c, until: phase=Failed}]}
a restart rule:
  container: {restartPolicy: Never, restartPolicyRules: [{action: Restart, exitCodes: {operator: In, values: [3]}}]}
  spec: *never
  then: [{sh: kill -USR1 $c, until: *again}, {sh: kill -KILL $c, until: phase=Failed}]
a rule restarts all containers:
  spec:
    <<: *never
    containers:
    - {name: c, restartPolicy: Never, restartPolicyRules: [{action: RestartAllContainers, exitCodes: {operator: In, values: [3]}}]}
    - {name: d}
  then: [{sh: kill -USR1 $c, until: *again}]
a deadline: {container: {command: [victim]}, then: [{patch: {Pod: {spec: {activeDeadlineSeconds: 1}}}, until: phase=Failed}]}
a new image: {spec: {}, then: [{patch: {Pod: {spec: {containers: [{name: c, image: $REPO/new:1}]}}}, until: *again}]}
an ephemeral container:
  spec: {}
  then: [{debug: {name: e, targetContainerName: c}, until: ephemeralContainerStatuses.*running}, {sh: kill -USR1 $e, until: exitCode=3}]
a termination message:
  sample: true
  container: {run: echo bye >/tmp/last, terminationMessagePath: /tmp/last, securityContext: {runAsUser: 7}}
  spec: *never
  until: phase=Succeeded
a long termination message: {container: {run: seq 2000 >/dev/termination-log}, spec: *never, until: phase=Succeeded}
the log as the termination message:
  container: {run: seq 100; exit 1, terminationMessagePolicy: FallbackToLogsOnError}
  spec: *never
  until: phase=Failed
logs:
  container: {run: seq 5; exec idle}
  show: [Pod/p/log, "Pod/p/log?tailLines=2&timestamps=true", "Pod/p/log?limitBytes=3", "Pod/p/log?previous=true"]
  then: [{sh: kill -USR1 $c, until: *again, show: ["Pod/p/log?previous=true"]}]
a static pod:
  static: true
  show: [Pod/p-$NODE metadata.ownerReferences]
  then: [{delete: {gracePeriodSeconds: 0}, until: [seconds 9, ready]}]
