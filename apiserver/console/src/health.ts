// One reading of the words that `kubectl get` prints: which state is good, which will pass, which needs help.

import type { Cell, Column } from "./api/feeds";

export type Health = "ok" | "pending" | "failing" | "done" | "unknown";

const WELL = new Set(["Running", "Ready", "Active", "Bound", "Available", "True", "Healthy", "Established"]);
const DONE = new Set(["Completed", "Complete", "Succeeded"]);
const WAITING =
  /^(Pending|ContainerCreating|PodInitializing|Terminating|Init:\d|Released|Suspended|SchedulingGated|Progressing)/;
const TROUBLE =
  /(Error|BackOff|Err|Invalid|Failed|Evicted|OOMKilled|NotReady|Lost|Unknown|False|Unreachable|Deadline|Mismatch|OutOf|ExitCode|Signal)/;

export function healthOf(word: string): Health {
  if (WELL.has(word)) return "ok";
  if (DONE.has(word)) return "done";
  if (WAITING.test(word)) return "pending";
  if (TROUBLE.test(word)) return "failing";
  return word.endsWith(",SchedulingDisabled") ? "pending" : "unknown";
}

/** `2/3` as numbers. */
export function fraction(cell: unknown): [number, number] | null {
  const found = /^(\d+)\/(\d+)$/.exec(String(cell));
  return found ? [Number(found[1]), Number(found[2])] : null;
}

/** Reads the health of a list's rows: by their status, and by how much of each is ready. */
export function healthReader(columns: Column[]): (cells: Cell[]) => Health {
  const place = (name: string) => columns.findIndex((column) => column.name === name);
  const status = Math.max(place("Status"), place("Phase"));
  const ready = place("Ready");
  return (cells) => {
    const health = status < 0 ? "unknown" : healthOf(String(cells[status]));
    if (health !== "ok" && health !== "unknown") return health;
    const parts = ready < 0 ? null : fraction(cells[ready]);
    if (!parts) return health;
    // A workload has no status. It is down if none of its pods is ready.
    if (status < 0 && parts[0] === 0 && parts[1] > 0) return "failing";
    return parts[0] < parts[1] ? "pending" : "ok";
  };
}
