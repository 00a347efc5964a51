// `kubectl drain --ignore-daemonsets` (`k8s.io/kubectl/pkg/drain`): cordons a node, evicts its pods, and
// waits for their end.

import { ApiError, getIfThere, getJson, send, withQuery } from "../api/client";
import { pathTo } from "../api/discovery";
import {
  controllerOf,
  hasEnded,
  itemsOf,
  kindOf,
  referenceTo,
  type ObjectList,
  type Pod,
  type Reference,
} from "../api/objects";
import { PODS } from "../api/paths";
import { inLanes } from "../api/polling";
import { cordon } from "./operations";

/** As kubectl waits after a disruption budget has refused an eviction. */
const REFUSED_WAIT_MS = 5000;
const ENDING_WAIT_MS = 1000;

export interface DrainOptions {
  /** `--force`: also pods that no controller replaces. */
  force: boolean;
  /** `--delete-emptydir-data`. */
  deleteEmptyDirData: boolean;
}

/** The pods to evict, and the reasons for which none may be. */
export function planDrain(pods: Pod[], options: DrainOptions): { evict: Pod[]; refusals: string[] } {
  const evict = pods.filter((pod) => {
    const owner = controllerOf(pod);
    const ofDaemonSet = owner && kindOf(owner) === "apps/DaemonSet" && !hasEnded(pod);
    return !ofDaemonSet && pod.metadata.annotations?.["kubernetes.io/config.mirror"] === undefined;
  });
  const refusals = evict.flatMap((pod) => {
    if (hasEnded(pod)) return [];
    if (!options.deleteEmptyDirData && pod.spec.volumes?.some(({ emptyDir }) => emptyDir))
      return [`${nameOf(pod)} has emptyDir data`];
    return options.force || controllerOf(pod) ? [] : [`${nameOf(pod)} has no controller`];
  });
  return { evict, refusals };
}

/** Returns when the node is empty or `signal` is aborted. `report` is told what is still waited for. */
export async function drain(
  node: Reference,
  options: DrainOptions,
  report: (waiting: string[]) => void,
  signal: AbortSignal,
) {
  await cordon(node, true);
  const pods = itemsOf(
    await getJson<ObjectList<Pod>>(withQuery(PODS, { fieldSelector: `spec.nodeName=${node.name}` })),
  );
  const { evict, refusals } = planDrain(pods, options);
  if (refusals.length > 0)
    throw new Error(`The node is cordoned, but no pod was evicted: ${refusals.join("; ")}.`);
  let left = evict.map((pod) => ({ pod, evicted: false, due: 0, why: "" }));
  while (left.length > 0 && !signal.aborted) {
    const gone = await inLanes(left, async (one) => {
      if (signal.aborted || performance.now() < one.due) return false;
      const path = pathTo(referenceTo(one.pod));
      if (one.evicted) return (await getIfThere(path))?.metadata.uid !== one.pod.metadata.uid;
      const { name, namespace } = one.pod.metadata;
      try {
        await send("POST", `${path}/eviction`, {
          apiVersion: "policy/v1",
          kind: "Eviction",
          metadata: { name, namespace },
        });
        Object.assign(one, { evicted: true, why: "ending" });
      } catch (error) {
        if (error instanceof ApiError && error.code === 404) return true;
        if (!(error instanceof ApiError) || !(error.code === 429 || /being terminated/.test(error.message)))
          throw error;
        Object.assign(one, { due: performance.now() + REFUSED_WAIT_MS, why: error.message });
      }
      return false;
    });
    left = left.filter((_, place) => !gone[place]);
    report(left.map(({ pod, why }) => `${nameOf(pod)}: ${why}`));
    if (left.length > 0) await new Promise((resolve) => setTimeout(resolve, ENDING_WAIT_MS));
  }
}

function nameOf({ metadata }: Pod): string {
  return `${metadata.namespace}/${metadata.name}`;
}
