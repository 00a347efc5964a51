// What the buttons write. Each function names the kubectl command whose requests it follows
// (`k8s.io/kubectl/pkg`).

import { getJson, send, withQuery } from "../api/client";
import { pathTo } from "../api/discovery";
import { referenceTo, type CronJob, type Deployment, type Reference, type ReplicaSet } from "../api/objects";

/** The field manager of everything but applied manifests. */
export const MANAGER = "trireme-console";

function patch(path: string, change: unknown, type = "merge") {
  return send("PATCH", withQuery(path, { fieldManager: MANAGER }), change, `application/${type}-patch+json`);
}

/** `kubectl delete`. Without a policy, the API server orphans the pods of Jobs and ReplicationControllers. */
export function remove(target: Reference) {
  return send("DELETE", pathTo(target), { propagationPolicy: "Background" });
}

/** `kubectl scale`. */
export function scale(target: Reference, replicas: number) {
  return patch(`${pathTo(target)}/scale`, { spec: { replicas } });
}

/** `kubectl rollout restart`. */
export async function restart(target: Reference) {
  if (target.kind === "Deployment") refusePaused(await getJson<Deployment>(pathTo(target)));
  const annotations = { "kubectl.kubernetes.io/restartedAt": new Date().toISOString().replace(/\.\d+/, "") };
  return patch(pathTo(target), { spec: { template: { metadata: { annotations } } } });
}

/** `kubectl rollout pause` and `resume`. */
export function pause(target: Reference, paused: boolean) {
  return patch(pathTo(target), { spec: { paused: paused || null } });
}

function refusePaused({ spec }: Deployment) {
  if (spec.paused) throw new Error("The Deployment is paused. Resume it first.");
}

/** These belong to the Deployment, not to a revision. */
const OWN_ANNOTATIONS = [
  "kubectl.kubernetes.io/last-applied-configuration",
  "deployment.kubernetes.io/revision",
  "deployment.kubernetes.io/revision-history",
  "deployment.kubernetes.io/desired-replicas",
  "deployment.kubernetes.io/max-replicas",
  "deprecated.deployment.rollback.to",
];

/**
 * `kubectl rollout undo --to-revision`: the revision's template, and its annotations, such as the change's
 * cause.
 */
export async function rollBack(target: Reference, revision: ReplicaSet) {
  const deployment = await getJson<Deployment>(pathTo(target));
  refusePaused(deployment);
  const template = structuredClone(revision.spec.template);
  delete template?.metadata?.labels?.["pod-template-hash"];
  const annotations = Object.fromEntries([
    ...Object.entries(deployment.metadata.annotations ?? {}).filter(([key]) => OWN_ANNOTATIONS.includes(key)),
    ...Object.entries(revision.metadata.annotations ?? {}).filter(([key]) => !OWN_ANNOTATIONS.includes(key)),
  ]);
  const change = [
    { op: "replace", path: "/spec/template", value: template },
    { op: "add", path: "/metadata/annotations", value: annotations },
  ];
  return patch(pathTo(target), change, "json");
}

/** `kubectl cordon` and `uncordon`. */
export function cordon(target: Reference, unschedulable: boolean) {
  return patch(pathTo(target), { spec: { unschedulable: unschedulable || null } });
}

export function suspend(target: Reference, suspend: boolean) {
  return patch(pathTo(target), { spec: { suspend } });
}

/** `kubectl create job --from`. */
export function runNow(cronJob: CronJob) {
  const { apiVersion, kind, namespace, name } = referenceTo(cronJob);
  const template = cronJob.spec.jobTemplate;
  const metadata = {
    generateName: `${name}-`,
    labels: template.metadata?.labels,
    annotations: { "cronjob.kubernetes.io/instantiate": "manual", ...template.metadata?.annotations },
    ownerReferences: [{ apiVersion, kind, name, uid: cronJob.metadata.uid, controller: true }],
  };
  const path = withQuery(pathTo({ apiVersion, kind: "Job", namespace, name: "" }), { fieldManager: MANAGER });
  return send("POST", path, { apiVersion, kind: "Job", metadata, spec: template.spec });
}
