// What pods request of their node, as the scheduler counts it. `lib/kuberules/src/resources.rs` has the same rule.

import type { Container, Pod } from "./api/objects";
import { quantity } from "./usage";

/** The peak of what the pod's containers request at one time, or the pod's own request, and its overhead. */
export function podRequest({ spec, status }: Pod, resource: string): number {
  const statuses = [...(status?.containerStatuses ?? []), ...(status?.initContainerStatuses ?? [])];
  const infeasible = status?.conditions?.some(
    ({ type, reason }) => type === "PodResizePending" && reason === "Infeasible",
  );
  // During a resize, a container holds the largest of what it asks for, was granted and has.
  const request = ({ name, resources }: Container) => {
    const desired = quantity(resources?.requests?.[resource]);
    const state = statuses.find((one) => one.name === name);
    if (!state?.resources) return desired;
    return Math.max(
      infeasible ? 0 : desired,
      quantity(state.allocatedResources?.[resource]),
      quantity(state.resources.requests?.[resource]),
    );
  };
  let [sidecars, starting] = [0, 0];
  for (const container of spec.initContainers ?? []) {
    if (container.restartPolicy === "Always") sidecars += request(container);
    else starting = Math.max(starting, sidecars + request(container));
  }
  const running = spec.containers.reduce((sum, container) => sum + request(container), sidecars);
  const own = spec.resources?.requests?.[resource];
  const total = own === undefined ? Math.max(starting, running) : quantity(own);
  return total + quantity(spec.overhead?.[resource]);
}

/** The sum over the pods of a node. Those that have ended hold nothing. `pods` counts the others. */
export function nodeRequest(pods: Pod[], resource: string): number {
  const active = pods.filter(({ status }) => status?.phase !== "Succeeded" && status?.phase !== "Failed");
  if (resource === "pods") return active.length;
  const sum = active.reduce((sum, pod) => sum + podRequest(pod, resource), 0);
  // Requests are whole thousandths, which binary fractions don't add up exactly.
  return Math.round(sum * 1000) / 1000;
}
