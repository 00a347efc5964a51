// Why a workload is incomplete when its pods don't explain it, and why a node is out of order.

import { conditionsOf, is, referenceTo, type KubeEvent, type Node, type Workload } from "../api/objects";
import { ago } from "../words";
import { facts, lastMessage, type Fact, type Finding, type Problem } from "./finding";

/** How many pods a workload has, how many of them are ready, and how many it should have. */
export function replicasOf(workload: Workload): { present: number; ready: number; wanted: number } {
  if (is(workload, "apps/DaemonSet")) {
    const { currentNumberScheduled = 0, numberReady = 0, desiredNumberScheduled = 0 } = workload.status ?? {};
    return { present: currentNumberScheduled, ready: numberReady, wanted: desiredNumberScheduled };
  }
  if (is(workload, "batch/Job")) {
    const rests = workload.spec.suspend || workload.status?.completionTime;
    return { present: workload.status?.active ?? 0, ready: workload.status?.ready ?? 0, wanted: rests ? 0 : 1 };
  }
  return { present: workload.status?.replicas ?? 0, ready: workload.status?.readyReplicas ?? 0, wanted: workload.spec.replicas ?? 1 };
}

/** `events` are those about the workload itself. */
export function diagnoseWorkload(workload: Workload, events: Fact<KubeEvent[]>): Finding[] {
  const condition = (type: string, status: string) => conditionsOf(workload).find((one) => one.type === type && one.status === status);
  const finding = (cause: string, evidence: string | undefined, advice: string, problem: Problem = "workload"): Finding[] => [
    { problem, severity: "failing", about: referenceTo(workload), cause, evidence: facts(evidence), advice },
  ];
  const failed = condition("Failed", "True");
  if (failed) return finding("It has failed, and starts no more pods.", failed.message ?? failed.reason, "Remove the cause, and create the Job again.");
  const { present, wanted } = replicasOf(workload);
  const refused = condition("ReplicaFailure", "True")?.message ?? (present < wanted ? lastMessage(events, ["FailedCreate"]) : undefined);
  if (refused) {
    const advice = /quota/.test(refused) ? "Raise the namespace's quota, or set lower requests and limits." : "Correct its pod template, or create what is missing.";
    return finding("The API server refuses its pods.", refused, advice);
  }
  const stuck = condition("Progressing", "False");
  return stuck ? finding("Its rollout has stalled.", stuck.message, "Repair the new pods, or roll back.", "rollout") : [];
}

export function diagnoseNode(node: Node, now: number): Finding[] {
  const conditions = conditionsOf(node);
  const ready = conditions.find(({ type }) => type === "Ready");
  const finding = (cause: string, evidence: string[], advice: string): Finding[] => [
    { problem: "node", severity: "failing", about: referenceTo(node), cause, evidence, advice },
  ];
  if (ready?.status !== "True") {
    const since = ready?.lastTransitionTime ? ` ${ago(now - Date.parse(ready.lastTransitionTime))}` : "";
    const cause = !ready ? "It has never reported." : ready.status === "False" ? "It reports that it isn't ready." : `It stopped reporting${since}.`;
    const found = finding(cause, facts(ready?.message), "Check that the machine is up and reaches the API servers; run `trireme doctor` on it.");
    const silentIn = node.metadata.labels?.["topology.kubernetes.io/zone"] ?? "";
    return ready?.status === "Unknown" ? found.map((one) => ({ ...one, silentIn })) : found;
  }
  const lacks = conditions.filter(({ type, status }) => /Pressure$|^NetworkUnavailable$/.test(type) && status === "True");
  if (lacks.length === 0) return [];
  return finding(`It reports ${lacks.map(({ type }) => type).join(" and ")}.`, facts(...lacks.map(({ message }) => message)), "Free what it lacks, or move pods to other nodes.");
}
