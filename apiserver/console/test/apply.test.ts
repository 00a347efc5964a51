import { expect, test } from "vitest";
import { difference, mistakes, plan, quiet, toYaml } from "../src/apply";

test("only what was edited is written", () => {
  const before = { spec: { replicas: 1, template: { image: "a", ports: [80] } }, data: { old: "x", same: "y" } };
  const after = { spec: { replicas: 3, template: { image: "a", ports: [80] } }, data: { same: "y" } };
  expect(difference(before, after)).toEqual({ spec: { replicas: 3 }, data: { old: null } });
  expect(difference(before, structuredClone(before))).toBeUndefined();
});

test("a changed list is written whole", () => {
  expect(difference({ ports: [80, 443] }, { ports: [80, 8443] })).toEqual({ ports: [80, 8443] });
  expect(difference({ ports: [80] }, { ports: [80, 443] })).toEqual({ ports: [80, 443] });
});

test("the comparison leaves out what the server sets", () => {
  const object = {
    apiVersion: "v1",
    kind: "ConfigMap",
    metadata: { name: "a", uid: "1", resourceVersion: "2", labels: { app: "a" } },
    data: { key: "value" },
    status: {},
  };
  expect(quiet(object)).toEqual({
    apiVersion: "v1",
    kind: "ConfigMap",
    metadata: { name: "a", labels: { app: "a" } },
    data: { key: "value" },
  });
  expect(toYaml({ data: {}, kind: "ConfigMap", apiVersion: "v1", metadata: { name: "a" } })).toMatch(
    /^apiVersion: v1\nkind: ConfigMap\nmetadata:/,
  );
});

test("a mistake in the text has its place and its line", async () => {
  const text = "kind: A\nspec:\n  a: [b\n";
  const [mistake] = mistakes(text);
  expect(mistake!.message).toContain("end with a ]");
  expect(mistake!.from).toBeGreaterThan(text.indexOf("["));
  expect(mistake!.to).toBeLessThanOrEqual(text.length);
  await expect(plan(text)).rejects.toThrow(/^Line \d: .*end with a \]$/);
  expect(mistakes("kind: A\n---\nkind: B\n")).toEqual([]);
});
