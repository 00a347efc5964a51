import { expect, test } from "vitest";
import type { Item } from "../src/api/feeds";
import type { Health } from "../src/health";
import { Placement } from "../src/placement";

function pod(name: string, node: string, health: Health = "ok"): Item {
  return {
    key: `default/${name}`,
    namespace: "default",
    name,
    cells: [name, node],
    health,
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
  column = () => 1;

  change(changed: Item[], gone: string[] = []) {
    for (const name of gone) this.items.delete(`default/${name}`);
    for (const item of changed) this.items.set(item.key, item);
    this.last = { changed, gone: gone.map((name) => `default/${name}`) };
    this.version += 1;
  }
}

function shown(placement: Placement) {
  const nodes = [...placement.nodes].map(([node, { pods, worst }]) => [
    node,
    pods.map((pod) => pod.name),
    worst,
  ]);
  return { nodes: nodes.sort(), counts: { ...placement.counts } };
}

test("changes lead to the same as the whole list", () => {
  const list = new List();
  const placement = new Placement();
  const steps: [Item[], string[]?][] = [
    [[pod("a", "n1"), pod("b", "n1", "pending"), pod("c", "n2")]],
    [[pod("b", "n1"), pod("d", "<none>", "pending")]],
    [[pod("d", "n2", "failing")], ["a"]],
    [[], ["b"]],
    [[pod("e", "n3")], ["c"]],
    [[pod("d", "n2")], ["unknown"]],
  ];
  for (const step of steps) {
    list.change(...step);
    placement.follow(list);
    const whole = new Placement();
    whole.follow(list);
    expect(shown(placement)).toEqual(shown(whole));
  }
  expect(shown(placement).nodes).toEqual([
    ["n2", ["d"], 3],
    ["n3", ["e"], 3],
  ]);
});

test("a missed change makes it read the whole list", () => {
  const list = new List();
  const placement = new Placement();
  list.change([pod("a", "n1")]);
  placement.follow(list);
  list.change([pod("b", "n1")]);
  list.change([pod("c", "n1")]);
  placement.follow(list);
  expect(placement.nodes.get("n1")?.pods.map((pod) => pod.name)).toEqual(["a", "b", "c"]);
});

test("a pod that changes keeps its place", () => {
  const list = new List();
  const placement = new Placement();
  list.change([pod("a", "n1"), pod("b", "n1")]);
  placement.follow(list);
  list.change([pod("a", "n1", "failing")]);
  placement.follow(list);
  expect(placement.nodes.get("n1")).toMatchObject({
    pods: [{ name: "a", health: "failing" }, { name: "b" }],
    worst: 0,
  });
});
