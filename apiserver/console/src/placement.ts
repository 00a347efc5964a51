// Pods by node. With tens of thousands of pods, only the changes of a list are worked through.

import type { Cell, Feed, Item } from "./api/feeds";
import type { Health } from "./health";

/** Worse health has a lower rank. */
export const RANK: Record<Health, number> = { failing: 0, pending: 1, unknown: 2, ok: 3, done: 3 };

export interface Place {
  /** In the order in which they came: a pod that changes keeps its place. */
  pods: Item[];
  /** The rank of the pod in the worst state. */
  worst: number;
}

type Source = Pick<Feed, "items" | "last" | "column" | "version">;

export class Placement {
  counts = emptyCounts();
  readonly nodes = new Map<Cell | undefined, Place>();
  private readonly known = new Map<string, Item>();
  private source: Source | undefined;
  private version = -1;
  private column = -1;

  /** Brings everything up to date with the list of pods. */
  follow(source: Source) {
    const { version } = source;
    if (source === this.source && version === this.version) return;
    const column = source.column("Node");
    const next = source === this.source && version === this.version + 1 && column === this.column;
    this.source = source;
    this.version = version;
    this.column = column;
    if (next) {
      const touched = new Set<Place>();
      for (const key of source.last.gone) this.remove(key, touched);
      for (const item of source.last.changed) this.put(item, touched);
      for (const place of touched) place.worst = worstOf(place.pods);
    } else {
      this.counts = emptyCounts();
      this.nodes.clear();
      this.known.clear();
      for (const item of source.items.values()) this.put(item);
      for (const place of this.nodes.values()) place.worst = worstOf(place.pods);
    }
  }

  private put(item: Item, touched?: Set<Place>) {
    const node = item.cells[this.column];
    const before = this.known.get(item.key);
    if (before && before.cells[this.column] !== node) this.remove(item.key, touched);
    let place = this.nodes.get(node);
    if (!place) {
      place = { pods: [], worst: 3 };
      this.nodes.set(node, place);
    }
    const there = this.known.get(item.key);
    if (there) {
      this.counts[there.health] -= 1;
      place.pods[place.pods.indexOf(there)] = item;
    } else {
      place.pods.push(item);
    }
    this.counts[item.health] += 1;
    this.known.set(item.key, item);
    touched?.add(place);
  }

  private remove(key: string, touched?: Set<Place>) {
    const item = this.known.get(key);
    if (!item) return;
    this.known.delete(key);
    this.counts[item.health] -= 1;
    const node = item.cells[this.column];
    const place = this.nodes.get(node)!;
    place.pods.splice(place.pods.indexOf(item), 1);
    if (place.pods.length === 0) this.nodes.delete(node);
    touched?.add(place);
  }
}

function emptyCounts(): Record<Health, number> {
  return { ok: 0, pending: 0, failing: 0, done: 0, unknown: 0 };
}

function worstOf(pods: Item[]): number {
  return pods.reduce((worst, pod) => Math.min(worst, RANK[pod.health]), 3);
}
