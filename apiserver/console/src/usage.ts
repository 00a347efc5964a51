// CPU and memory in use: from the metrics API where it is served, else from the nodes themselves.

import { useEffect, useRef, useState } from "preact/hooks";
import { ApiError, getJson } from "./api/client";
import { find, resources, type Resource } from "./api/discovery";
import { at } from "./time";

export interface Usage {
  /** Cores; unknown at first where nodes tell only what was used since their start. */
  cpu: number | undefined;
  /** Bytes. */
  memory: number;
}

const EVERY_MS = 10_000;
const AT_ONCE_MS = 200;
/** While something is still unknown. */
const SOON_MS = 3000;
/** Without the right to know. */
const RARELY_MS = 60_000;
/** So many nodes are asked at the same time. */
const LANES = 4;

/** What was found out about nodes, however often they come and go on the screen. */
const ofNodes = new Map<string, { usage: Usage | undefined; next: number }>();

/**
 * What nodes use, as far as it is known; for the past nothing is. Each of them is asked by itself, because for a list the
 * API server would have to ask all nodes.
 */
export function useNodeUsage(nodes: string[]): (node: string) => Usage | undefined {
  const wanted = useRef(nodes);
  wanted.current = nodes;
  const [, show] = useState(0);
  const past = at.value !== null;
  useRepeated(async (ended) => {
    if (past) return EVERY_MS;
    // The page is still being filled.
    if (wanted.current.length === 0 || resources.value.length === 0) return AT_ONCE_MS;
    const now = Date.now();
    const due = wanted.current.filter((node) => (ofNodes.get(node)?.next ?? 0) <= now);
    const lane = async () => {
      for (let node; !ended() && (node = due.shift()); ) await askNode(node);
    };
    const any = due.length > 0;
    await Promise.all(Array.from({ length: LANES }, lane));
    if (any && !ended()) show(now);
    return SOON_MS;
  }, [past]);
  return (node) => (past ? undefined : ofNodes.get(node)?.usage);
}

async function askNode(node: string) {
  const metrics = find("metrics.k8s.io", "nodes");
  let usage: Usage | undefined;
  let wait = EVERY_MS;
  try {
    if (metrics) usage = total([await getJson(`/apis/metrics.k8s.io/${metrics.version}/nodes/${encodeURIComponent(node)}`)]);
    else usage = ofSummary(node, (await summary(node)).node);
    if (usage.cpu === undefined) wait = SOON_MS;
  } catch (error) {
    if (isForbidden(error)) wait = RARELY_MS;
  }
  ofNodes.set(node, { usage, next: Date.now() + wait });
}

/** What a pod uses. */
export function usePodUsage(namespace: string, name: string, node: string | undefined): Usage | undefined {
  const [usage, setUsage] = useState<Usage>();
  const past = at.value !== null;
  const metrics = find("metrics.k8s.io", "pods");
  useRepeated(async (ended) => {
    if (past || !node) return EVERY_MS;
    try {
      const found = await askPod(metrics, namespace, name, node);
      if (!ended()) setUsage(found);
      return found?.cpu === undefined ? SOON_MS : EVERY_MS;
    } catch (error) {
      return isForbidden(error) ? RARELY_MS : EVERY_MS;
    }
  }, [past, metrics?.version, namespace, name, node]);
  return past ? undefined : usage;
}

/** Calls `look` while the page is visible, again after as many milliseconds as it returns. */
function useRepeated(look: (ended: () => boolean) => Promise<number>, inputs: unknown[]) {
  useEffect(() => {
    let next: ReturnType<typeof setTimeout>;
    let ended = false;
    const again = async () => {
      const wait = document.hidden ? SOON_MS : await look(() => ended);
      if (!ended) next = setTimeout(again, wait);
    };
    void again();
    return () => {
      ended = true;
      clearTimeout(next);
    };
  }, inputs);
}

function isForbidden(error: unknown): boolean {
  return error instanceof ApiError && error.code === 403;
}

async function askPod(metrics: Resource | undefined, namespace: string, name: string, node: string): Promise<Usage | undefined> {
  if (metrics) {
    const path = `/apis/metrics.k8s.io/${metrics.version}/namespaces/${namespace}/pods/${name}`;
    return total((await getJson(path)).containers);
  }
  const pods: any[] = (await summary(node)).pods ?? [];
  const pod = pods.find(({ podRef }) => podRef.namespace === namespace && podRef.name === name);
  return pod && ofSummary(`${namespace}/${name}`, pod);
}

function summary(node: string): Promise<any> {
  return getJson(`/api/v1/nodes/${encodeURIComponent(node)}/proxy/stats/summary`);
}

/** CPU time used until a moment, in milliseconds both, by node or pod. */
const samples = new Map<string, { used: number; time: number }>();

function ofSummary(key: string, { cpu, memory }: any): Usage {
  const sample = { used: (cpu?.usageCoreNanoSeconds ?? 0) / 1e6, time: Date.parse(cpu?.time) };
  const before = samples.get(key);
  samples.set(key, sample);
  let cores: number | undefined;
  if (cpu?.usageNanoCores !== undefined) cores = cpu.usageNanoCores / 1e9;
  else if (before && sample.time > before.time) cores = (sample.used - before.used) / (sample.time - before.time);
  return { cpu: cores, memory: memory?.workingSetBytes ?? 0 };
}

function total(parts: any[] = []): Usage {
  const sum = (name: string) => parts.reduce((sum, { usage }) => sum + quantity(usage[name]), 0);
  return { cpu: sum("cpu"), memory: sum("memory") };
}

const SUFFIXES: Record<string, number> = {
  n: 1e-9, u: 1e-6, m: 1e-3, k: 1e3, M: 1e6, G: 1e9, T: 1e12, P: 1e15,
  Ki: 2 ** 10, Mi: 2 ** 20, Gi: 2 ** 30, Ti: 2 ** 40, Pi: 2 ** 50,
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
