// What the console says about something that is broken. The modules of this directory are pure: facts in, findings out.

import type { KubeEvent, Reference } from "../api/objects";

export type Problem =
  | "crash"
  | "oom"
  | "pull"
  | "start"
  | "unready"
  | "unschedulable"
  | "claim"
  | "endpoints"
  | "workload"
  | "rollout"
  | "node"
  | "quorum"
  | "store"
  | "unknown";

export interface Finding {
  problem: Problem;
  /** `pending` may pass by itself. `unknown` means that the facts couldn't be read. */
  severity: "failing" | "pending" | "unknown";
  /** The store has none. */
  about?: Reference;
  /** One sentence. */
  cause: string;
  evidence: string[];
  advice: string;
  /** Commands that go with the advice. */
  commands?: string[];
  /** The log whose last lines are evidence. */
  log?: { pod: Reference; container: string; previous: boolean; lines?: string[] };
  /** Another object that explains more. */
  see?: Reference;
  /** Objects whose only problem is this one. */
  affects?: Reference[];
  /** How many pods have this problem, if several do. */
  pods?: number;
  /** The zone of a node that has stopped reporting. It is empty for a node without one. */
  silentIn?: string;
}

/** Facts that couldn't be read, with the API server's reason. They never count as "there are none". */
export class Unreadable {
  constructor(readonly reason: string) {}
}

export type Fact<T> = T | Unreadable;

export function unknown(about: Reference, what: string, { reason }: Unreadable): Finding {
  return {
    problem: "unknown",
    severity: "unknown",
    about,
    cause: `Its state is unknown, because ${what} can't be read.`,
    evidence: [reason],
    advice: /forbidden/i.test(reason) ? "Ask an administrator for this right." : "Check the connection and the control plane.",
  };
}

/** The message of the newest Event with one of these reasons that passes `test`. */
export function lastMessage(events: Fact<KubeEvent[]>, reasons: string[], test = (_: string) => true): string | undefined {
  if (events instanceof Unreadable) return undefined;
  const time = (event: KubeEvent) => Date.parse(event.series?.lastObservedTime ?? event.lastTimestamp ?? event.eventTime ?? "") || 0;
  const found = events.filter((event) => reasons.includes(event.reason ?? "") && test(event.message ?? ""));
  return found.sort((a, b) => time(b) - time(a))[0]?.message;
}

/** Leaves out what isn't known. */
export function facts(...lines: (string | false | undefined)[]): string[] {
  return lines.filter((line): line is string => Boolean(line));
}

const ORDER = { failing: 0, unknown: 1, pending: 2 };

function nameOf(object: Reference | undefined): string {
  return `${object?.namespace}/${object?.name} ${object?.kind}`;
}

/** The worst first, then by name. Of findings that say the same about one object, the one that has counted its pods stays. */
export function distinct(findings: Finding[]): Finding[] {
  const key = ({ about, problem, log }: Finding) => `${nameOf(about)} ${problem} ${log?.container}`;
  const sorted = findings.toSorted((a, b) => ORDER[a.severity] - ORDER[b.severity] || key(a).localeCompare(key(b)) || (b.pods ?? 0) - (a.pods ?? 0));
  return sorted.filter((finding, place) => sorted.findIndex((other) => key(other) === key(finding)) === place);
}

/** From this many silent nodes in a zone on, one finding stands for all. */
const OUTAGE = 3;

/** Merges the findings of nodes that have fallen silent together. Only some of many are examined, so there may be more. */
export function outages(findings: Finding[]): Finding[] {
  return findings.flatMap((finding) => {
    const { silentIn } = finding;
    const all = silentIn === undefined ? [] : findings.filter((other) => other.silentIn === silentIn);
    if (all.length < OUTAGE) return [finding];
    if (finding !== all[0]) return [];
    const others = all.slice(1).map(({ about }) => about?.name);
    return {
      ...finding,
      cause: `It and at least ${others.length} other nodes${silentIn && ` of zone ${silentIn}`} have stopped reporting.`,
      evidence: [`Among them are ${others.slice(0, OUTAGE).join(", ")}`],
      advice: "Check the power and the network that these machines share. Their pods are replaced one node after the other.",
      affects: all.flatMap(({ affects }) => affects ?? []),
    };
  });
}

/** Without the findings that only point to another one. That one names their objects instead. */
export function rootCauses(findings: Finding[]): Finding[] {
  const causeOf = ({ see }: Finding) => see && findings.find(({ about, severity }) => severity === "failing" && nameOf(about) === nameOf(see));
  const affected = (cause: Finding): Reference[] => findings.filter((one) => causeOf(one) === cause).flatMap((one) => [one.about!, ...affected(one)]);
  return findings.filter((finding) => !causeOf(finding)).map((finding) => ({ ...finding, affects: affected(finding) }));
}
