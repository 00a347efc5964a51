// The types of the objects that the console reads, as the API server returns them: with a kind, a name and a
// spec.

import type * as apps from "kubernetes-types/apps/v1";
import type * as autoscaling from "kubernetes-types/autoscaling/v2";
import type * as batch from "kubernetes-types/batch/v1";
import type * as coordination from "kubernetes-types/coordination/v1";
import type * as core from "kubernetes-types/core/v1";
import type * as discovery from "kubernetes-types/discovery/v1";
import type * as meta from "kubernetes-types/meta/v1";
import type * as networking from "kubernetes-types/networking/v1";
import type * as rbac from "kubernetes-types/rbac/v1";

export type {
  Container,
  ContainerStatus,
  EnvVar,
  PodSpec,
  PodTemplateSpec,
  Probe,
  Volume,
} from "kubernetes-types/core/v1";
export type { LabelSelector } from "kubernetes-types/meta/v1";

export type Json = string | number | boolean | null | Json[] | JsonObject;
export type JsonObject = { [key: string]: Json | undefined };

export function isObject(value: unknown): value is JsonObject {
  return value !== null && typeof value === "object" && !Array.isArray(value);
}

export type Metadata = meta.ObjectMeta & { name: string };

export interface KubeObject {
  apiVersion: string;
  kind: string;
  metadata: Metadata;
}

export interface ObjectList<T = KubeObject> {
  apiVersion: string;
  kind: string;
  metadata: meta.ListMeta;
  items: T[];
}

export interface Condition {
  type: string;
  status: string;
  reason?: string;
  message?: string;
  lastTransitionTime?: string;
}

/** Names an object. The namespace is empty if its kind has none. */
export interface Reference {
  apiVersion: string;
  kind: string;
  namespace: string;
  name: string;
}

export function referenceTo({ apiVersion, kind, metadata }: KubeObject): Reference {
  return { apiVersion, kind, namespace: metadata.namespace ?? "", name: metadata.name };
}

/** The `kind` stays a literal type, by which TypeScript tells the kinds apart. */
type Stored<T extends { kind?: string }> = Omit<T, keyof KubeObject> &
  KubeObject & { kind: NonNullable<T["kind"]> };
type WithSpec<T extends { kind?: string; spec?: object }> = Stored<T> & { spec: NonNullable<T["spec"]> };

/** The package's types predate a pod's own `resources`. */
export type Pod = WithSpec<core.Pod> & { spec: { resources?: core.ResourceRequirements } };
export type Node = WithSpec<core.Node>;
export type Service = WithSpec<core.Service>;
export type Claim = WithSpec<core.PersistentVolumeClaim>;
export type PersistentVolume = WithSpec<core.PersistentVolume>;
export type ResourceQuota = Stored<core.ResourceQuota>;
export type ConfigMap = Stored<core.ConfigMap>;
export type KubeEvent = Stored<core.Event>;
export type Deployment = WithSpec<apps.Deployment>;
export type ReplicaSet = WithSpec<apps.ReplicaSet>;
export type StatefulSet = WithSpec<apps.StatefulSet>;
export type DaemonSet = WithSpec<apps.DaemonSet>;
export type Job = WithSpec<batch.Job>;
export type CronJob = WithSpec<batch.CronJob>;
export type Workload = Deployment | ReplicaSet | StatefulSet | DaemonSet | Job;
export type Autoscaler = WithSpec<autoscaling.HorizontalPodAutoscaler>;
export type Lease = KubeObject & Pick<coordination.Lease, "spec">;
export type EndpointSlice = Stored<discovery.EndpointSlice>;
export type Ingress = WithSpec<networking.Ingress>;
export type NetworkPolicy = WithSpec<networking.NetworkPolicy>;
export type Role = Stored<rbac.ClusterRole>;
export type RoleBinding = Stored<rbac.RoleBinding>;

/** The built-in kinds that the console knows more about than their columns, by `kindOf`. */
interface Kinds {
  Pod: Pod;
  Node: Node;
  Service: Service;
  PersistentVolumeClaim: Claim;
  PersistentVolume: PersistentVolume;
  ResourceQuota: ResourceQuota;
  ConfigMap: ConfigMap;
  Secret: ConfigMap;
  "apps/Deployment": Deployment;
  "apps/ReplicaSet": ReplicaSet;
  "apps/StatefulSet": StatefulSet;
  "apps/DaemonSet": DaemonSet;
  "batch/Job": Job;
  "batch/CronJob": CronJob;
  "autoscaling/HorizontalPodAutoscaler": Autoscaler;
  "networking.k8s.io/Ingress": Ingress;
  "networking.k8s.io/NetworkPolicy": NetworkPolicy;
  "rbac.authorization.k8s.io/Role": Role;
  "rbac.authorization.k8s.io/ClusterRole": Role;
  "rbac.authorization.k8s.io/RoleBinding": RoleBinding;
  "rbac.authorization.k8s.io/ClusterRoleBinding": RoleBinding;
}

/** `Pod`, or with a group `apps/Deployment`. */
export function kindOf({ apiVersion, kind }: Pick<KubeObject, "apiVersion" | "kind">): string {
  return apiVersion.slice(0, apiVersion.indexOf("/") + 1) + kind;
}

export function is<K extends keyof Kinds>(object: KubeObject, ...kinds: K[]): object is Kinds[K] {
  return (kinds as string[]).includes(kindOf(object));
}

export function isWorkload(object: KubeObject): object is Workload {
  return is(object, "apps/Deployment", "apps/ReplicaSet", "apps/StatefulSet", "apps/DaemonSet", "batch/Job");
}

/** The spec of a pod, or of the pods that an object creates. */
export function podTemplateOf(object: KubeObject): core.PodTemplateSpec | undefined {
  if (is(object, "Pod")) return object;
  if (is(object, "batch/CronJob")) return object.spec.jobTemplate.spec?.template;
  return isWorkload(object) ? object.spec.template : undefined;
}

export function controllerOf({ metadata }: Pick<KubeObject, "metadata">): meta.OwnerReference | undefined {
  return metadata.ownerReferences?.find((owner) => owner.controller);
}

/** The conditions of any kind. A custom resource may have something else under that name. */
export function conditionsOf(object: KubeObject): Condition[] {
  const found = "status" in object && isObject(object.status) ? object.status.conditions : undefined;
  const all: unknown[] = Array.isArray(found) ? found : [];
  return all.filter((one): one is Condition => isObject(one) && typeof one.type === "string");
}

export function hasEnded(pod: Pod): boolean {
  return pod.status?.phase === "Succeeded" || pod.status?.phase === "Failed";
}

/** The items of a built-in list have their type only in the list. */
export function itemsOf<T extends KubeObject>(list: ObjectList<T>): T[] {
  const type = { apiVersion: list.apiVersion, kind: list.kind.replace(/List$/, "") };
  return list.items.map((item) => ({ ...type, ...item }));
}
