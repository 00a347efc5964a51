// CPU and memory in use: from the metrics API where it is served, else from the nodes themselves.

import { signal, type Signal } from "@preact/signals";
import { useEffect } from "preact/hooks";
import { ApiError, getJson } from "./api/client";
import { find, resources } from "./api/discovery";
import { inLanes } from "./api/polling";
import { at } from "./time";

export interface Usage {
  /** Cores; unknown at first where nodes tell only what was used since their start. */
  cpu: number | undefined;
  /** Bytes. */
  memory: number;
}

const EVERY_MS = 10_000;
/** Rows that are only scrolled past are gone before they are asked about. */
const ROUND_MS = 300;
/** While something is still unknown. */
const SOON_MS = 3000;
/** Without the right to know. */
const RARELY_MS = 60_000;

interface PodName {
  namespace: string;
  name: string;
}

interface Subject {
  node: string;
  pod: PodName | undefined;
  usage: Signal<Usage | undefined>;
  /** How many parts of the page show it. */
  users: number;
  due: number;
}

interface Metrics {
  usage: Record<string, string>;
}

/** A node or a pod in the kubelet's summary. */
interface Stats {
  podRef?: PodName;
  cpu?: { time?: string; usageNanoCores?: number; usageCoreNanoSeconds?: number };
  memory?: { workingSetBytes?: number };
}

const subjects = new Map<string, Subject>();
let asking = false;

/**
 * What a node uses, or a pod on it, as far as that is known; for the past nothing is. Only what is on the
 * screen is asked about, one by one, because for a list the API server would have to ask all nodes.
 */
export function useUsage(node: string | undefined, pod?: PodName): Usage | undefined {
  const key = node && !at.value ? `${node} ${pod?.namespace}/${pod?.name}` : "";
  if (key && !subjects.has(key))
    subjects.set(key, { node: node!, pod, usage: signal(), users: 0, due: Date.now() });
  const subject = subjects.get(key);
  useEffect(() => {
    if (!subject) return;
    subject.users += 1;
    if (!asking) void askWhileShown();
    return () => {
      subject.users -= 1;
    };
  }, [subject]);
  return subject?.usage.value;
}

async function askWhileShown() {
  asking = true;
  while (subjects.size > 0) {
    await new Promise((resolve) => setTimeout(resolve, ROUND_MS));
    const now = Date.now();
    for (const [key, { users, due }] of subjects) {
      if (users > 0 || now < due + RARELY_MS) continue;
      subjects.delete(key);
      samples.delete(key);
    }
    if (document.hidden || resources.value.length === 0) continue;
    await inLanes(
      [...subjects].filter(([, { users, due }]) => users > 0 && due <= now),
      ([key, subject]) => update(key, subject),
    );
  }
  asking = false;
}

async function update(key: string, subject: Subject) {
  if (subject.users === 0) return;
  let usage: Usage | undefined;
  let wait = EVERY_MS;
  try {
    usage = await ask(key, subject);
    if (usage?.cpu === undefined) wait = SOON_MS;
  } catch (error) {
    if (error instanceof ApiError && error.code === 403) wait = RARELY_MS;
  }
  subject.usage.value = usage;
  subject.due = Date.now() + wait;
}

async function ask(key: string, { node, pod }: Subject): Promise<Usage | undefined> {
  const metrics = find("metrics.k8s.io", pod ? "pods" : "nodes");
  if (metrics) {
    const root = `/apis/metrics.k8s.io/${metrics.version}`;
    if (!pod) return total([await getJson<Metrics>(`${root}/nodes/${encodeURIComponent(node)}`)]);
    return total(
      (await getJson<{ containers?: Metrics[] }>(`${root}/namespaces/${pod.namespace}/pods/${pod.name}`))
        .containers,
    );
  }
  const summary = await getJson<{ node: Stats; pods?: Stats[] }>(
    `/api/v1/nodes/${encodeURIComponent(node)}/proxy/stats/summary`,
  );
  const stats = pod
    ? summary.pods?.find(({ podRef }) => podRef?.namespace === pod.namespace && podRef.name === pod.name)
    : summary.node;
  return stats && ofSummary(key, stats);
}

/** CPU time used until a moment, in milliseconds both, by node or pod. */
const samples = new Map<string, { used: number; time: number }>();

function ofSummary(key: string, { cpu, memory }: Stats): Usage {
  const sample = { used: (cpu?.usageCoreNanoSeconds ?? 0) / 1e6, time: Date.parse(cpu?.time ?? "") };
  const before = samples.get(key);
  samples.set(key, sample);
  let cores: number | undefined;
  if (cpu?.usageNanoCores !== undefined) cores = cpu.usageNanoCores / 1e9;
  else if (before && sample.time > before.time)
    cores = (sample.used - before.used) / (sample.time - before.time);
  return { cpu: cores, memory: memory?.workingSetBytes ?? 0 };
}

function total(parts: Metrics[] = []): Usage {
  const sum = (name: string) => parts.reduce((sum, { usage }) => sum + quantity(usage[name]), 0);
  return { cpu: sum("cpu"), memory: sum("memory") };
}

const SUFFIXES: Record<string, number> = {
  n: 1e-9,
  u: 1e-6,
  m: 1e-3,
  k: 1e3,
  M: 1e6,
  G: 1e9,
  T: 1e12,
  P: 1e15,
  Ki: 2 ** 10,
  Mi: 2 ** 20,
  Gi: 2 ** 30,
  Ti: 2 ** 40,
  Pi: 2 ** 50,
};

/** A Kubernetes quantity as a number: `250m` is 0.25. */
export function quantity(text: string | number | undefined): number {
  const found = /^([\d.]+(?:e\d+)?)([a-zA-Z]*)$/.exec(String(text ?? "0"));
  return found ? Number(found[1]) * (SUFFIXES[found[2]!] ?? 1) : 0;
}

export function bytes(count: number): string {
  if (count >= 2 ** 30) return `${(count / 2 ** 30).toFixed(1)} GiB`;
  return count >= 2 ** 20 ? `${Math.round(count / 2 ** 20)} MiB` : `${Math.round(count / 2 ** 10)} KiB`;
}

export function cores(count: number): string {
  if (count === 1) return "1 core";
  return `${Number.isInteger(count) ? count : count.toFixed(count < 0.1 ? 3 : 2)} cores`;
}
