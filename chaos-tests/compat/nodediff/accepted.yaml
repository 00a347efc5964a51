# The differences that a user would choose. Each field but `reason` is a regex that must match.
# With `apart_from`, the two values must be equal once its matches are removed.
- reason: A label names the node, so that the agent leaves other users of the runtime alone.
  key: labels\.trireme\.io/node$
- reason: The cgroups of pods are below one that is named after the node, so that nodes can share a machine.
  key: cgroup_parent$
  apart_from: /trireme-\$NODE
- reason: A container's hash is that of earlier releases, so that an upgrade restarts nothing.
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
