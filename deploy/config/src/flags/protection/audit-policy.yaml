# The audit policy of `--hardened`. The first rule that matches applies. No rule logs the content of a Secret or a token.
apiVersion: audit.k8s.io/v1
kind: Policy
omitStages: [RequestReceived]
omitManagedFields: true
rules:
  - level: None
    nonResourceURLs: ["/healthz*", "/livez*", "/readyz*", /version]
  - level: Metadata
    resources:
      - {group: "", resources: [secrets, serviceaccounts/token]}
  # The routine of the cluster's own components.
  - level: None
    userGroups: ["system:nodes"]
    verbs: [get, list, watch]
  - level: None
    userGroups: ["system:nodes"]
    resources: &routine
      - {group: coordination.k8s.io, resources: [leases]}
      - {group: "", resources: [events, nodes/status, pods/status]}
      - {group: events.k8s.io, resources: [events]}
  - level: None
    users: &components ["system:kube-controller-manager", "system:kube-scheduler"]
    verbs: [get, list, watch]
  - level: None
    users: *components
    resources: *routine
  # Changes of permissions and of admission are logged with their content.
  - level: Request
    verbs: [create, update, patch, delete, deletecollection]
    resources:
      - {group: rbac.authorization.k8s.io}
      - {group: admissionregistration.k8s.io}
      - {group: certificates.k8s.io, resources: [certificatesigningrequests/approval]}
      - {group: "", resources: [namespaces]}
  - level: Metadata
