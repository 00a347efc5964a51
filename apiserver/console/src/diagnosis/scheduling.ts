// What the reasons of the scheduler's plugins mean for the user.

import type { Pod } from "../api/objects";
import { labelsText, selectorText } from "../api/selectors";
import { facts } from "./finding";

interface Refusal {
  pattern: RegExp;
  advice: string;
  /** The part of the pod that the reason is about. */
  detail?: (pod: Pod) => string | undefined;
}

const CLAIM: Refusal = { pattern: /persistentvolumeclaim|persistent volumes|volume node affinity/i, advice: "It waits for its volume: see its claim." };

/** The first that matches applies. */
const REFUSALS: Refusal[] = [
  CLAIM,
  { pattern: /Insufficient/, advice: "Lower its requests, free room on a node, or add a node.", detail: requests },
  // The scheduler checks taints first, so it doesn't say whether the tainted nodes match.
  {
    pattern: /^(?=.*affinity\/selector)(?=.*untolerated taint)/,
    advice: "If it is meant for the tainted nodes, add a toleration. Otherwise, label a node to match, or correct nodeSelector and nodeAffinity.",
    detail: nodeRules,
  },
  { pattern: /affinity\/selector/, advice: "Label a node to match, or correct nodeSelector and nodeAffinity.", detail: nodeRules },
  { pattern: /free ports/, advice: "Remove its hostPort, or add a node." },
  { pattern: /match pod affinity/, advice: "Start the pods that it must run beside, or correct its podAffinity.", detail: podRules("podAffinity") },
  { pattern: /match pod anti-affinity/, advice: "Add nodes, run fewer of these pods, or relax its podAntiAffinity.", detail: podRules("podAntiAffinity") },
  { pattern: /existing pods anti-affinity/, advice: "Other pods keep it away. Add nodes, or relax their podAntiAffinity." },
  { pattern: /topology spread/, advice: "Relax its topologySpreadConstraints, or add nodes with their topologyKey as a label." },
  { pattern: /Too many pods|no nodes available/, advice: "Add a node." },
  { pattern: /were unschedulable/, advice: "Uncordon a node." },
  { pattern: /taint/, advice: "Add a toleration, or remove the nodes' taint." },
];

/** `reasons` is the scheduler's message, without its part about preemption. */
export function explainRefusal(pod: Pod, reasons: string): { advice: string; evidence: string[]; isAboutClaim: boolean } {
  const refusal = REFUSALS.find(({ pattern }) => pattern.test(reasons));
  return {
    advice: refusal?.advice ?? "Compare the scheduler's reasons with the pod's spec.",
    evidence: facts(reasons, refusal?.detail?.(pod)),
    isAboutClaim: refusal === CLAIM,
  };
}

function requests({ spec }: Pod): string | undefined {
  const all = spec.containers.flatMap(({ name, resources }) => {
    const asked = Object.entries(resources?.requests ?? {}).map(([resource, amount]) => `${resource} ${amount}`);
    return asked.length > 0 ? [`Container ${name} requests ${asked.join(", ")}`] : [];
  });
  return all.join("; ") || undefined;
}

/** A node must match the nodeSelector, and all requirements of one term of the required affinity. */
function nodeRules({ spec }: Pod): string | undefined {
  const required = spec.affinity?.nodeAffinity?.requiredDuringSchedulingIgnoredDuringExecution?.nodeSelectorTerms ?? [];
  const terms = required.map(({ matchExpressions = [], matchFields = [] }) => {
    const all = [...matchExpressions, ...matchFields].map(({ key, operator, values = [] }) => `${key} ${operator}${values.length > 0 ? ` (${values.join(", ")})` : ""}`);
    return all.join(" and ") || "an empty term, which matches no node";
  });
  const selector = labelsText(spec.nodeSelector);
  const rules = facts(selector && `Its nodeSelector is ${selector}`, terms.length > 0 && `Its nodeAffinity requires ${terms.join(", or ")}`);
  return rules.join(". ") || undefined;
}

function podRules(kind: "podAffinity" | "podAntiAffinity"): (pod: Pod) => string | undefined {
  return ({ spec }) => {
    const required = spec.affinity?.[kind]?.requiredDuringSchedulingIgnoredDuringExecution ?? [];
    const terms = required.map(({ labelSelector, topologyKey }) => {
      if (!labelSelector) return "a term without a labelSelector, which matches no pod";
      const selector = selectorText(labelSelector);
      return `${selector ? `a pod with ${selector}` : "any pod"} in the same ${topologyKey}`;
    });
    return terms.length > 0 ? `Its ${kind} ${kind === "podAffinity" ? "requires" : "forbids"} ${terms.join(", and ")}` : undefined;
  };
}
