// What the kinds of workloads have in common.

import { controllerOf, is, referenceTo, type Pod, type Reference, type Workload } from "./api/objects";

/** The workload whose template a pod is made from, or the pod itself. */
export function workloadOf(pod: Pod): Reference {
  const owner = controllerOf(pod);
  if (!owner || owner.kind === "Node") return referenceTo(pod);
  const { apiVersion, kind, name } = owner;
  const namespace = pod.metadata.namespace ?? "";
  const suffix = `-${pod.metadata.labels?.["pod-template-hash"]}`;
  if (kind !== "ReplicaSet" || !name.endsWith(suffix)) return { apiVersion, kind, namespace, name };
  return { apiVersion, kind: "Deployment", namespace, name: name.slice(0, -suffix.length) };
}

/** How many pods a workload has, how many of them are ready, and how many it should have. */
export function replicasOf(workload: Workload): { present: number; ready: number; wanted: number } {
  if (is(workload, "apps/DaemonSet")) {
    const { currentNumberScheduled = 0, numberReady = 0, desiredNumberScheduled = 0 } = workload.status ?? {};
    return { present: currentNumberScheduled, ready: numberReady, wanted: desiredNumberScheduled };
  }
  if (is(workload, "batch/Job")) {
    const rests = workload.spec.suspend || workload.status?.completionTime;
    return {
      present: workload.status?.active ?? 0,
      ready: workload.status?.ready ?? 0,
      wanted: rests ? 0 : 1,
    };
  }
  return {
    present: workload.status?.replicas ?? 0,
    ready: workload.status?.readyReplicas ?? 0,
    wanted: workload.spec.replicas ?? 1,
  };
}
