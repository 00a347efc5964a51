import { afterEach, beforeEach, describe, expect, test, vi } from "vitest";
import { resources } from "../src/api/discovery";
import type { JsonObject, KubeObject } from "../src/api/objects";
import { comparable, editable, planApply, withEdits } from "../src/writes/apply";
import { manifestsOf, mistakes, toYaml, wireText } from "../src/writes/manifest";

const sent = (text: string) => manifestsOf(text).map((tree) => wireText(tree).slice(4, -1));

test("unquoted words reach the API server as they were written", () => {
  expect(
    sent(
      "{a: 0400, b: '0400', c: on, d: 1_000, e: , f: 1e3, g: 100m, h: !!str 5, 80: x, i: 9007199254740993}",
    ),
  ).toEqual([
    '{"a": 0400, "b": "0400", "c": on, "d": 1_000, "e": null, "f": 1e3, "g": "100m", "h": "5", 80: "x", "i": 9007199254740993}',
  ]);
  expect(sent("a: |\n  1\nb: !!binary aGk=\nc: x, y]")).toEqual([
    '{"a": "1\\n", "b": !!binary "aGk=", "c": "x, y]"}',
  ]);
});

test("lists stand for their items, anchors are resolved, and empty documents are skipped", () => {
  const text =
    "# nothing\n---\nkind: List\nitems:\n- &one {kind: A, mode: 0644}\n- {<<: *one, kind: B}\n---\n";
  expect(sent(text)).toEqual(['{"kind": "A", "mode": 0644}', '{"kind": "B", "mode": 0644}']);
});

test("strings that kubectl would read as something else are shown in quotes", () => {
  const text = toYaml({
    data: { a: "yes", b: "0400", c: "0X1F", d: "", e: 256, f: "10.0.0.1" },
    kind: "A",
    apiVersion: "v1",
    metadata: {},
  });
  expect(text).toBe(
    'apiVersion: v1\nkind: A\nmetadata: {}\ndata:\n  a: "yes"\n  b: "0400"\n  c: "0X1F"\n  d: ""\n  e: 256\n  f: 10.0.0.1\n',
  );
});

test("a mistake in the text has its place and its line", () => {
  const text = "kind: A\nspec:\n  a: [b\n";
  const [mistake] = mistakes(text);
  expect(mistake!.message).toContain("end with a ]");
  expect(mistake!.from).toBeGreaterThan(text.indexOf("["));
  expect(mistake!.to).toBeLessThanOrEqual(text.length);
  expect(() => manifestsOf(text)).toThrow(/^Line \d: .*end with a \]$/);
  expect(mistakes("kind: A\n---\nkind: B\n")).toEqual([]);
});

describe("an edit", () => {
  const pod = (resourceVersion: string, container: JsonObject, phase = "Pending") => ({
    apiVersion: "v1",
    kind: "Pod",
    metadata: { name: "a", resourceVersion },
    spec: {
      containers: [
        { name: "c", image: "one", args: ["x"], env: [{ name: "A", value: "old" }], ...container },
      ],
    },
    status: { phase },
  });
  const opened = pod("1", {});
  const saved = (from: string | RegExp, to: string, current: KubeObject) =>
    toYaml(withEdits(opened, manifestsOf(editable(opened).replace(from, to))[0]!, current));
  const text = (object: KubeObject) => toYaml(manifestsOf(editable(object))[0]!);

  test("keeps what others have changed, and has their resourceVersion", () => {
    const expected = pod("2", { image: "two", env: [{ name: "A", value: "new" }] }, "Running");
    expect(saved("old", "new", pod("2", { image: "two" }, "Running"))).toBe(text(expected));
  });

  test("conflicts with another change of the same field", () => {
    expect(() => saved("one", "three", pod("2", { image: "two" }))).toThrow("spec.containers[c].image");
    expect(() => saved("- x", "- z", pod("2", { args: ["x", "w"] }))).toThrow("spec.containers[c].args");
  });

  test("may remove an item while another is added", () => {
    const added = { name: "B", value: "b" };
    const current = pod("2", { env: [{ name: "A", value: "old" }, added] });
    expect(saved(/env:.*old/s, "env: []", current)).toBe(text(pod("2", { env: [added] })));
  });

  test("is compared without what the server sets", () => {
    expect(comparable(pod("2", {}, "Running"))).toBe(comparable(opened));
    expect(comparable(pod("1", { image: "two" }))).not.toBe(comparable(opened));
  });
});

describe("applying", () => {
  const writes: string[] = [];
  beforeEach(() => {
    const served = (name: string, kind: string, namespaced: boolean) => ({
      group: "",
      version: "v1",
      name,
      kind,
      namespaced,
      verbs: [],
      shortNames: [],
    });
    resources.value = [served("namespaces", "Namespace", false), served("configmaps", "ConfigMap", true)];
    writes.length = 0;
    vi.spyOn(globalThis, "fetch").mockImplementation(async (url, init) => {
      const path = String(url);
      const dry = path.includes("dryRun");
      if (!init?.method) return Response.json({}, { status: 404 });
      if (dry && path.includes("/blog/"))
        return Response.json({ message: 'namespaces "blog" not found' }, { status: 404 });
      if (!dry) writes.push(path.split("?")[0]!);
      return Response.json({ metadata: {} });
    });
  });
  afterEach(() => vi.restoreAllMocks());
  const settings = "{apiVersion: v1, kind: ConfigMap, metadata: {name: a, namespace: blog}}";

  test("writes in order, into the chosen namespace unless an object has its own", async () => {
    const text = `{apiVersion: v1, kind: Namespace, metadata: {name: blog}}\n---\n${settings}\n---\n{apiVersion: v1, kind: ConfigMap, metadata: {name: b}}`;
    const changes = await planApply(text, "shop");
    expect(writes).toEqual([]);
    expect(changes[1]!.note).toContain("after Namespace blog");
    for (const { write } of changes) await write();
    expect(writes).toEqual([
      "/api/v1/namespaces/blog",
      "/api/v1/namespaces/blog/configmaps/a",
      "/api/v1/namespaces/shop/configmaps/b",
    ]);
  });

  test("is refused if what is missing isn't in the text", async () => {
    const text = `{apiVersion: v1, kind: Namespace, metadata: {name: other}}\n---\n${settings}`;
    await expect(planApply(text, "shop")).rejects.toThrow('ConfigMap a: namespaces "blog" not found');
  });
});
