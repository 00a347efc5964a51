import { expect, test } from "vitest";
import type { Item } from "../src/api/feeds";
import { Order } from "../src/api/order";

function item(name: string, value: number): Item {
  return {
    key: name,
    namespace: "",
    name,
    cells: [value],
    health: "ok",
    created: 0,
    leaving: false,
    owner: "",
    object: undefined,
  };
}

class List {
  items = new Map<string, Item>();
  version = 0;
  last = { changed: [] as Item[], gone: [] as string[] };

  change(changed: Item[], gone: string[] = []) {
    for (const key of gone) this.items.delete(key);
    for (const item of changed) this.items.set(item.key, item);
    this.last = { changed, gone };
    this.version += 1;
  }
}

const byValue = () => new Order((item) => item.cells[0] as number);

test("merging changes gives the same order as sorting everything", () => {
  const list = new List();
  const order = byValue();
  // A small generator, so that a failure can be repeated.
  let state = 7;
  const random = (below: number) => {
    state = (state * 48271) % 2147483647;
    return state % below;
  };
  for (let step = 0; step < 300; step++) {
    const names = Array.from({ length: random(6) }, () => `n${random(40)}`);
    const gone = names.filter((name) => list.items.has(name) && random(3) === 0);
    const changed = [...new Set(names)]
      .filter((name) => !gone.includes(name))
      .map((name) => item(name, random(10)));
    list.change(changed, gone);
    // A version may be missed.
    if (random(10) === 0) continue;
    expect(order.of(list)).toEqual(byValue().of(list));
  }
  expect(order.of(list).length).toBe(list.items.size);
});

test("equal values are in the order of the names", () => {
  const list = new List();
  list.change([item("b", 1), item("c", 0), item("a", 1)]);
  expect(
    byValue()
      .of(list)
      .map(({ name }) => name),
  ).toEqual(["c", "a", "b"]);
});
