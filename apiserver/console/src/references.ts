// The objects that an object names. Read backwards, the same rules tell what uses an object.

import { is, kindOf, podTemplateOf, type KubeObject, type PodSpec, type Reference } from "./api/objects";
import { selects } from "./api/selectors";

const RBAC = "rbac.authorization.k8s.io";

type Named = [kind: string, name: string | undefined, apiVersion?: string, namespace?: string | undefined];

export function referencesOf(object: KubeObject): Reference[] {
  const all = named(object).flatMap(
    ([kind, name, apiVersion = "v1", namespace = object.metadata.namespace ?? ""]) =>
      name ? [{ apiVersion, kind, namespace, name }] : [],
  );
  return [...new Map(all.map((one) => [JSON.stringify(one), one])).values()];
}

function named(object: KubeObject): Named[] {
  const storageClass = (name: string | undefined): Named => ["StorageClass", name, "storage.k8s.io/v1", ""];
  const spec = podTemplateOf(object)?.spec;
  if (spec) return ofPod(spec);
  if (is(object, "PersistentVolumeClaim"))
    return [
      ["PersistentVolume", object.spec.volumeName, "v1", ""],
      storageClass(object.spec.storageClassName),
    ];
  if (is(object, "PersistentVolume")) {
    const claim = object.spec.claimRef;
    return [
      ["PersistentVolumeClaim", claim?.name, "v1", claim?.namespace],
      storageClass(object.spec.storageClassName),
    ];
  }
  if (is(object, "autoscaling/HorizontalPodAutoscaler")) {
    const { kind, name, apiVersion } = object.spec.scaleTargetRef;
    return [[kind, name, apiVersion]];
  }
  if (is(object, "networking.k8s.io/Ingress")) {
    const { rules = [], defaultBackend, tls = [], ingressClassName } = object.spec;
    const backends = [
      defaultBackend,
      ...rules.flatMap(({ http }) => http?.paths.map(({ backend }) => backend) ?? []),
    ];
    return [
      ...backends.map((backend): Named => ["Service", backend?.service?.name]),
      ...tls.map(({ secretName }): Named => ["Secret", secretName]),
      ["IngressClass", ingressClassName, object.apiVersion, ""],
    ];
  }
  if (is(object, `${RBAC}/RoleBinding`, `${RBAC}/ClusterRoleBinding`)) {
    const { roleRef, subjects = [] } = object;
    const accounts = subjects.filter(({ kind }) => kind === "ServiceAccount");
    return [
      [roleRef.kind, roleRef.name, object.apiVersion, roleRef.kind === "ClusterRole" ? "" : undefined],
      ...accounts.map(({ kind, name, namespace }): Named => [kind, name, "v1", namespace]),
    ];
  }
  return [];
}

function ofPod(spec: PodSpec): Named[] {
  const containers = [...(spec.initContainers ?? []), ...spec.containers];
  const variables = containers.flatMap(({ env = [] }) => env.map(({ valueFrom }) => valueFrom));
  const sources = containers.flatMap(({ envFrom = [] }) => envFrom);
  const volumes = spec.volumes ?? [];
  const projected = volumes.flatMap(({ projected }) => projected?.sources ?? []);
  const configMaps = [
    ...variables.map((one) => one?.configMapKeyRef),
    ...sources.map((one) => one.configMapRef),
    ...[...volumes, ...projected].map((one) => one.configMap),
  ];
  const secrets = [
    ...variables.map((one) => one?.secretKeyRef),
    ...sources.map((one) => one.secretRef),
    ...projected.map((one) => one.secret),
    ...(spec.imagePullSecrets ?? []),
  ];
  return [
    ["ServiceAccount", spec.serviceAccountName],
    ...configMaps.map((one): Named => ["ConfigMap", one?.name]),
    ...secrets.map((one): Named => ["Secret", one?.name]),
    ...volumes.map(({ secret }): Named => ["Secret", secret?.secretName]),
    ...volumes.map(
      ({ persistentVolumeClaim }): Named => ["PersistentVolumeClaim", persistentVolumeClaim?.claimName],
    ),
  ];
}

/** Whether `user` names `object`, or is a Service that selects its pods. */
export function uses(user: KubeObject, object: KubeObject): boolean {
  if (is(user, "Service")) return selects(user.spec.selector, podTemplateOf(object)?.metadata?.labels);
  const { name, namespace = "" } = object.metadata;
  return referencesOf(user).some(
    (one) => kindOf(one) === kindOf(object) && one.name === name && one.namespace === namespace,
  );
}

type Kind = [group: string, resource: string];

const PODS: Kind = ["", "pods"];
const SERVICES: Kind = ["", "services"];
const INGRESSES: Kind = ["networking.k8s.io", "ingresses"];
const SCALED: Kind[] = [SERVICES, ["autoscaling", "horizontalpodautoscalers"]];
const BINDINGS: Kind[] = [
  [RBAC, "rolebindings"],
  [RBAC, "clusterrolebindings"],
];
const TEMPLATES: Kind[] = [
  ["apps", "deployments"],
  ["apps", "statefulsets"],
  ["apps", "daemonsets"],
  ["batch", "cronjobs"],
  PODS,
];

/** By `kindOf`, the lists in which users of an object are looked for. */
export const USERS: Record<string, Kind[]> = {
  Pod: [SERVICES],
  Service: [INGRESSES],
  ConfigMap: TEMPLATES,
  Secret: [...TEMPLATES, INGRESSES],
  PersistentVolumeClaim: TEMPLATES,
  ServiceAccount: [...TEMPLATES, ...BINDINGS],
  "apps/Deployment": SCALED,
  "apps/StatefulSet": SCALED,
  "apps/DaemonSet": [SERVICES],
  "storage.k8s.io/StorageClass": [["", "persistentvolumeclaims"]],
  [`${RBAC}/Role`]: [[RBAC, "rolebindings"]],
  [`${RBAC}/ClusterRole`]: BINDINGS,
};
