// Why a Service has no endpoints that take traffic.

import { hasEnded, referenceTo, type EndpointSlice, type Pod, type Service } from "../api/objects";
import { labelsText, type Labels } from "../api/selectors";
import { count } from "../words";
import { facts, unknown, Unreadable, type Fact, type Finding } from "./finding";
import { workloadOf } from "./pod";

export interface ServiceFacts {
  slices: Fact<EndpointSlice[]>;
  /** The pods that its selector matches. */
  selected: Fact<Pod[]>;
  /** Some pods of its namespace, among which the selector may have a near miss. */
  neighbours: Fact<Pod[]>;
}

/** Whether a slice has an address that takes traffic. Only a headless Service is of use without ports. */
export function serves(service: Service, slices: EndpointSlice[]): boolean {
  const usable = slices.filter(({ ports }) => ports?.length || !service.spec.ports?.length);
  return usable.some(({ endpoints }) => endpoints?.some(({ conditions }) => conditions?.ready !== false));
}

export function diagnoseService(service: Service, { slices, selected, neighbours }: ServiceFacts): Finding[] {
  const about = referenceTo(service);
  if (service.spec.type === "ExternalName") return [];
  if (slices instanceof Unreadable) return [unknown(about, "its EndpointSlices", slices)];
  if (serves(service, slices)) return [];
  const finding = (why: string, evidence: string[], advice: string, more: Partial<Finding> = {}): Finding[] => [
    { problem: "endpoints", severity: "failing", about, cause: `It has no endpoints${why}.`, evidence, advice, ...more },
  ];

  const selector = labelsText(service.spec.selector);
  if (!selector) return finding(", and no selector", [], "Add a selector, or create its EndpointSlices yourself.");
  if (selected instanceof Unreadable) return finding("", [`Its selector is ${selector}`, selected.reason], "Ask somebody who may list pods to check those with these labels.");
  const pods = selected.filter((pod) => !hasEnded(pod));
  const [first] = pods;
  if (!first) {
    const near = neighbours instanceof Unreadable ? undefined : nearest(service.spec.selector ?? {}, neighbours);
    return finding(
      ": its selector matches no pod",
      facts(`Its selector is ${selector}`, near && `The closest pod, ${near.pod.metadata.name}, has ${near.has}`),
      "Correct the selector or the pods' labels, or start the workload that it is meant for.",
    );
  }
  const matched = `${selector} matches ${count(pods.length, "pod")}`;
  if (!pods.some((pod) => pod.status?.conditions?.some(({ type, status }) => type === "Ready" && status === "True"))) {
    return finding(": none of its pods is ready", [matched], "Repair the pods. The Service follows by itself.", { see: workloadOf(first) });
  }
  const names = pods.flatMap(({ spec }) => spec.containers.flatMap(({ ports = [] }) => ports.map(({ name }) => name)));
  const missing = service.spec.ports?.find(({ targetPort }) => typeof targetPort === "string" && !names.includes(targetPort));
  if (missing) return finding(`: its pods have no port named ${missing.targetPort}`, [matched], "Correct targetPort, or name the container's port.");
  return finding(" yet, although a pod is ready", [matched], "If this lasts, check the controllers on the overview.", { severity: "pending" });
}

/** The pod whose labels are most like the selector: by equal values, then by values that begin alike. */
function nearest(selector: Labels, pods: Pod[]): { pod: Pod; has: string } | undefined {
  const likeness = (wanted: string, value = "") => {
    let same = 0;
    while (same < wanted.length && wanted[same] === value[same]) same += 1;
    return same / Math.max(wanted.length, value.length, 1);
  };
  const pairs = Object.entries(selector);
  const score = ({ metadata }: Pod) => pairs.reduce((sum, [key, value]) => sum + likeness(value, metadata.labels?.[key]), 0);
  const [pod] = pods.filter((pod) => !hasEnded(pod) && score(pod) >= 0.4).sort((a, b) => score(b) - score(a));
  const has = pairs.map(([key]) => (pod?.metadata.labels?.[key] === undefined ? `no ${key}` : `${key}=${pod.metadata.labels[key]}`));
  return pod && { pod, has: has.join(",") };
}
