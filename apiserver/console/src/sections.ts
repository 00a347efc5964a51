/** What the side bar shows, by group and resource; everything else is in the finder. */
export const SECTIONS: [string, [string, string, string][]][] = [
  [
    "Workloads",
    [
      ["apps", "deployments", "Deployments"],
      ["apps", "statefulsets", "StatefulSets"],
      ["apps", "daemonsets", "DaemonSets"],
      ["batch", "jobs", "Jobs"],
      ["batch", "cronjobs", "CronJobs"],
      ["", "pods", "Pods"],
      ["autoscaling", "horizontalpodautoscalers", "Autoscalers"],
      ["policy", "poddisruptionbudgets", "PodDisruptionBudgets"],
    ],
  ],
  [
    "Network",
    [
      ["", "services", "Services"],
      ["networking.k8s.io", "ingresses", "Ingresses"],
      ["discovery.k8s.io", "endpointslices", "EndpointSlices"],
      ["networking.k8s.io", "networkpolicies", "NetworkPolicies"],
    ],
  ],
  [
    "Storage",
    [
      ["", "persistentvolumeclaims", "PersistentVolumeClaims"],
      ["", "persistentvolumes", "PersistentVolumes"],
      ["storage.k8s.io", "storageclasses", "StorageClasses"],
    ],
  ],
  [
    "Configuration",
    [
      ["", "configmaps", "ConfigMaps"],
      ["", "secrets", "Secrets"],
      ["", "resourcequotas", "ResourceQuotas"],
      ["", "limitranges", "LimitRanges"],
    ],
  ],
  [
    "Cluster",
    [
      ["", "nodes", "Nodes"],
      ["", "namespaces", "Namespaces"],
    ],
  ],
  [
    "Access",
    [
      ["", "serviceaccounts", "ServiceAccounts"],
      ["rbac.authorization.k8s.io", "roles", "Roles"],
      ["rbac.authorization.k8s.io", "rolebindings", "RoleBindings"],
      ["rbac.authorization.k8s.io", "clusterroles", "ClusterRoles"],
      ["rbac.authorization.k8s.io", "clusterrolebindings", "ClusterRoleBindings"],
    ],
  ],
];
