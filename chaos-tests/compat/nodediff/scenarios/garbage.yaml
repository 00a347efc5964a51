# pkg/kubelet/kuberuntime/kuberuntime_gc.go and pkg/kubelet/logs. The kubelet collects once a minute.
settings: {containerLogMaxSize: 10Ki}
one dead container stays:
  spec: {}
  then:
  - {sh: kill -USR1 $c, until: &again [restartCount=1, ready]}
  - {sh: kill -USR1 $c, until: [restartCount=2, ready]}
  - &later {until: seconds 70, patience: 80, show: [runtime, sh find /var/log -path "*$NS*" -printf '%l %p\n' | sort]}
a deleted pod leaves nothing: {spec: {}, then: [{}, {delete: {}, until: gone}, *later]}
an ended pod keeps its log: {spec: {restartPolicy: Never}, then: [{}, {sh: kill -USR1 $c, until: phase=Failed}, *later]}
an old sandbox stays with its container: {spec: {}, then: [{}, {sh: kill -KILL $sandbox, until: *again}, *later]}
a log is rotated: {spec: {}, then: [{}, {sh: 'printf "%20000s\n" x >/proc/$c/fd/1'}, *later]}
a removed log is opened again: {spec: {}, then: [{}, {sh: "rm /var/log/pods/$NS_*/c/0.log"}, {<<: *later, show: [sh ls /var/log/pods/$NS_*/c]}]}
a removed init container doesn't run again:
  spec: {initContainers: [{name: i, run: "true"}]}
  then: [{cri: {RemoveContainer: i}, until: seconds 9}]
a removed sandbox of an ended pod:
  container: {run: "true"}
  spec: {restartPolicy: OnFailure}
  until: phase=Succeeded
  then: [{cri: {RemovePodSandbox: sandbox}, until: seconds 9}]
