import { expect, test } from "vitest";
import { withQuery } from "../src/api/client";
import { isCustom, pathOf, plural } from "../src/api/discovery";

const resource = (group: string, kind: string, name: string, namespaced = true) => ({
  group,
  version: "v1",
  name,
  kind,
  namespaced,
  verbs: [],
  shortNames: [],
});

test("paths of lists and objects", () => {
  const pods = resource("", "Pod", "pods");
  expect(pathOf(pods)).toBe("/api/v1/pods");
  expect(pathOf(pods, "default", "web")).toBe("/api/v1/namespaces/default/pods/web");
  const nodes = resource("", "Node", "nodes", false);
  expect(pathOf(nodes, "ignored", "a")).toBe("/api/v1/nodes/a");
  expect(pathOf(resource("apps", "Deployment", "deployments"), "a")).toBe(
    "/apis/apps/v1/namespaces/a/deployments",
  );
});

test.each([
  ["Pod", "pods", "Pods"],
  ["NetworkPolicy", "networkpolicies", "NetworkPolicies"],
  ["Ingress", "ingresses", "Ingresses"],
  ["Endpoints", "endpoints", "Endpoints"],
])("several of %s are called %s", (kind, name, expected) => {
  expect(plural({ kind, name })).toBe(expected);
});

test("definitions of users are told from built-in groups", () => {
  expect(isCustom(resource("boats.example.com", "Boat", "boats"))).toBe(true);
  expect(isCustom(resource("networking.k8s.io", "Ingress", "ingresses"))).toBe(false);
  expect(isCustom(resource("apps", "Deployment", "deployments"))).toBe(false);
});

test("queries leave out what isn't set", () => {
  expect(withQuery("/a", { dryRun: undefined, force: "" })).toBe("/a");
  expect(withQuery("/a?b=1", { "c d": "e&f" })).toBe("/a?b=1&c+d=e%26f");
});
