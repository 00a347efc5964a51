// A list in order. With tens of thousands of items, only the changes are sorted, and put where they belong.

import type { Changes, Item } from "./feeds";

type Value = string | number;

/** Items by a value, then by name. */
export class Order<T = unknown> {
  private rows: Item<T>[] = [];
  private version = -1;

  constructor(private readonly value: (item: Item<T>) => Value) {}

  /** The items of a feed, which has to be the same one each time. */
  of(feed: { items: Map<string, Item<T>>; last: Changes<T>; version: number }): Item<T>[] {
    if (feed.version === this.version + 1) this.rows = this.merged(feed.last);
    else if (feed.version !== this.version) this.rows = this.sorted([...feed.items.values()]);
    this.version = feed.version;
    return this.rows;
  }

  private sorted(items: Item<T>[]): Item<T>[] {
    const pairs = items.map((item): [Value, Item<T>] => [this.value(item), item]);
    return pairs.sort(compare).map(([, item]) => item);
  }

  private merged({ changed, gone }: Changes<T>): Item<T>[] {
    if (changed.length === 0 && gone.length === 0) return this.rows;
    const moved = new Set(gone);
    for (const item of changed) moved.add(item.key);
    const kept = this.rows.filter((item) => !moved.has(item.key));
    const rows: Item<T>[] = [];
    let from = 0;
    for (const item of this.sorted(changed)) {
      const to = this.place(kept, item, from);
      for (; from < to; from++) rows.push(kept[from]!);
      rows.push(item);
    }
    for (; from < kept.length; from++) rows.push(kept[from]!);
    return rows;
  }

  /** Where an item belongs, at `from` or after it. */
  private place(rows: Item<T>[], item: Item<T>, from: number): number {
    const pair: Pair = [this.value(item), item];
    let to = rows.length;
    while (from < to) {
      const middle = (from + to) >> 1;
      if (compare([this.value(rows[middle]!), rows[middle]!], pair) < 0) from = middle + 1;
      else to = middle;
    }
    return from;
  }
}

type Pair = [Value, Item];

function compare([left, one]: Pair, [right, other]: Pair): number {
  if (left !== right) return left < right ? -1 : 1;
  return one.key < other.key ? -1 : one.key > other.key ? 1 : 0;
}
