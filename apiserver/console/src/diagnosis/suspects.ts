// Which objects the overview examines. Rows of tables and Events name them; only these few are then read in full.

import type { Activity } from "../activity";
import type { Cell, Item } from "../api/feeds";
import type { Reference } from "../api/objects";
import { fraction } from "../health";

export interface Rows {
  sorted: Item[];
  column(name: string): number;
}

export interface Sources {
  pods: Rows[];
  workloads: [kind: string, rows: Rows][];
  claims: Rows;
  /** Their table prints only the addresses that are ready. */
  endpoints: Rows;
  nodes: Rows;
  /** Newest first. They name crashing pods where the list of pods is too long to read. */
  warnings: Activity[];
}

/** How many of a workload's pods are ready, and how many it should have. DaemonSets print two numbers. */
export function readiness(rows: Pick<Rows, "column">, cells: Cell[]): [number, number] {
  const ready = cells[rows.column("Ready")];
  return fraction(ready) ?? [Number(ready), Number(cells[rows.column("Desired")])];
}

/** At most `most` suspects, and how many are left. The kinds take turns, so that many of one kind hide no other. */
export function suspects(sources: Sources, most: number): { chosen: Reference[]; left: number } {
  const named = (apiVersion: string, kind: string, items: Item[]) => items.map(({ namespace, name }) => ({ apiVersion, kind, namespace, name }));
  const pods = sources.pods.flatMap((rows) => {
    const restarts = rows.column("Restarts");
    return rows.sorted.filter(({ health, cells }) => health !== "done" && (health !== "ok" || /\(\d+(s|m\w*) ago/.test(String(cells[restarts]))));
  });
  const rank = ({ health }: Item) => (health === "failing" ? 0 : health === "ok" ? 2 : 1);
  // One pod stands for all of its owner.
  const owners = unique(pods.sort((a, b) => rank(a) - rank(b) || a.created - b.created), (pod) => `${pod.namespace}/${pod.owner || pod.name}`);
  const incomplete = sources.workloads.flatMap(([kind, rows]) =>
    named("apps/v1", kind, rows.sorted.filter(({ cells }) => readiness(rows, cells)[0] < readiness(rows, cells)[1])),
  );
  // A workload is examined with its pods. A ReplicaSet's name is that of its Deployment and a hash.
  const covered = new Set(incomplete.map(({ kind, namespace, name }) => `${namespace} ${kind}/${name}`));
  const others = owners.filter(({ namespace, owner }) => !covered.has(`${namespace} ${owner.replace(/^ReplicaSet(\/.*)-\w+$/, "Deployment$1")}`));
  const addresses = sources.endpoints.column("Endpoints");
  const queues = [
    named("v1", "Node", sources.nodes.sorted.filter(({ health }) => health === "failing")),
    incomplete,
    named("v1", "Pod", others),
    named("v1", "PersistentVolumeClaim", sources.claims.sorted.filter(({ health }) => health !== "ok")),
    named("v1", "Service", sources.endpoints.sorted.filter(({ cells }) => ["", "<none>"].includes(String(cells[addresses])))),
    sources.warnings.flatMap(({ about }) => (about?.kind === "Pod" || about?.kind === "PersistentVolumeClaim" ? [about] : [])),
  ];
  const turns = queues.flatMap((queue) => queue.map((suspect, turn) => ({ suspect, turn }))).sort((a, b) => a.turn - b.turn);
  const all = unique(turns.map(({ suspect }) => suspect), ({ kind, namespace, name }) => `${kind} ${namespace}/${name}`);
  return { chosen: all.slice(0, most), left: Math.max(0, all.length - most) };
}

function unique<T>(all: T[], keyOf: (one: T) => string): T[] {
  const seen = new Set<string>();
  return all.filter((one) => !seen.has(keyOf(one)) && seen.add(keyOf(one)));
}
