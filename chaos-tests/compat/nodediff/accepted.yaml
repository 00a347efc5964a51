# The differences that a user would choose. Each field but `reason` is a regex that must match.
# `phase` is that of the pod whose status differs.
# With `apart_from`, the two values must be equal once its matches are removed.
- reason: A label names the node, so that the agent leaves other users of the runtime alone.
  key: labels\.trireme\.io/node$
- reason: The cgroups of pods are below one that is named after the node, so that nodes can share a machine.
  key: cgroup_parent$
  apart_from: /trireme-\$NODE
- reason: A container's hash is the one that running pods of 0.4.0 have, so that an upgrade restarts nothing.
  key: io\.kubernetes\.container\.hash$
  apart_from: '[0-9a-f]+'
- reason: A pod's directory has no `plugins`. By that the agent knows a kubelet's directories, and never deletes them.
  key: files /var/lib/kubelet/pods/[^/]+/plugins
  agent: absent
- reason: The record of a CSI volume has further keys, by which the agent detects damage and knows its own volumes.
  key: vol_data\.json\.(checksum|owner|trireme\.io/)
  kubelet: absent
- reason: A CSI driver without staging gets no staging directory, which the kubelet creates and never removes.
  key: files /var/lib/kubelet/plugins/kubernetes.io/csi/\$NS
  agent: absent
  scenario: csi/(without staging|a single writer|the pod's information|a token|.* a file system type|the group policy|a subPath)
- reason: The record of a staged volume names its node and attachment, so that it stays attached until it is unstaged, also across a restart.
  key: kubelet/plugins/.*vol_data\.json\.(attachmentID|nodeName|specVolID|volumeLifecycleMode)$
  kubelet: absent
- reason: A pod's directory is always closed to other users. The kubelet's is open if an emptyDir happens to be set up first.
  key: files /var/lib/kubelet/pods/[^/]+(/volumes)?$
  kubelet: ^drwxr-xr-x 0:0$
  agent: ^drwxr-x--- 0:0$
- reason: An ended pod keeps no empty directory for a kind of volume.
  key: files /var/lib/kubelet/pods/[^/]+/volumes/kubernetes.io~[\w-]+$
  agent: absent
- reason: A deleted pod's files are removed once it has stopped, even if a finalizer keeps its object.
  scenario: hooks/a finalizer
  key: ^1 files /var/lib/kubelet/pods/
  agent: absent
- reason: A pod that can't end says why in an event. The kubelet only logs it.
  scenario: csi/a failed un
  key: Warning FailedUnMount$
  kubelet: absent

- reason: A pod without a memory limit reports none. On cgroup v1, the kubelet reports 8 EiB.
  key: status \S+ \.resources\.limits\.memory$
  kubelet: ^9007199254740988Ki$
  agent: absent
- reason: An ended pod's status keeps its resources. The kubelet loses them with the pod's cgroup.
  key: status \S+ \.resources\.
  phase: Succeeded|Failed
  kubelet: absent
- reason: A pod's status shows a request of 1m, which the kubelet leaves out.
  key: status \S+ \.resources\.requests\.cpu$
  kubelet: absent
  agent: ^1m$
- reason: A pod with an unlimited container reports no CPU limit, because none applies.
  scenario: cgroups/one container without limits|resizing/a sidecar
  key: status p \.resources\.limits\.cpu$
  agent: absent
- reason: A pod's status shows its resized request of memory. The kubelet keeps the first one.
  scenario: resizing/only the request of memory
  key: status p \.resources\.requests\.memory$
  agent: ^9Mi$
- reason: After a pod's resize, a container has the CPU weight that it would get at its start. The kubelet gives it the least.
  scenario: resizing/the whole pod
  key: c#0.*cpu.shares$
  kubelet: ^2$
  agent: ^307$

- reason: A failed stop is repeated, so the container keeps its grace period. The kubelet kills it with its sandbox.
  scenario: containers/a failed stop
  key: ^1 status p .*(reason|exitCode|phase)$|^order
  agent: Completed$|^0$|^Succeeded$|! StopContainer\(c#0\) StopPodSandbox
- reason: A second deletion shortens a stop that is under way.
  scenario: hooks/a second deletion
  key: StopContainer.*timeout$
  agent: ^900 \| 3$
- reason: A hook that falls back from HTTPS to HTTP causes a warning. The kubelet's source has the same, but it isn't sent.
  scenario: hooks/HTTPS falls back
  key: Warning LifecycleHTTPFallback$
  kubelet: absent
- reason: The event names the failed probe, also if that ends the whole pod.
  scenario: probes/(liveness ends|startup fails)
  key: Normal Killing$
  kubelet: ^Stopping container c$
  agent: ^Container c failed \w+ probe$
- reason: An evicted pod's containers keep their real exit codes and counts. The kubelet removes them first, and reports them as unknown.
  scenario: eviction/
  key: containerStatuses\.\d\.(containerID|imageID|restartCount|lastState|state\.terminated|resources|allocatedResources)
  phase: Failed
- reason: A pod that always restarts goes on after a reboot. The kubelet leaves it failed, until somebody deletes it.
  scenario: shutdown/a pod that always restarts
  key: ^1 (cgroups \S+ of p>/[\w.]+$|status p \.(phase|reason|message|conditions\.(DisruptionTarget|\w*Ready\.(reason|message))))
- reason: A node under pressure names the threshold, so that an operator can correct it.
  key: shown Node status\.conditions\.\w+Pressure\.message$
  apart_from: ': the eviction-\w+ threshold \S+ is met$'
