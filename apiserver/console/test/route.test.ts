import { expect, test } from "vitest";
import { listLink, objectLink, read } from "../src/route";

test("a link to an object leads back to the object", () => {
  const pod = objectLink({ group: "", name: "pods" }, "default", "web-1", "logs");
  expect(pod).toBe("#/object/core/pods/default/web-1/logs");
  expect(read(pod)).toEqual({
    page: "object",
    group: "",
    name: "pods",
    namespace: "default",
    object: "web-1",
    tab: "logs",
  });
});

test("names with reserved characters and objects without a namespace have links too", () => {
  const role = objectLink({ group: "rbac.authorization.k8s.io", name: "clusterroles" }, "", "system:node/x?");
  expect(read(role)).toMatchObject({ namespace: "", object: "system:node/x?", tab: "" });
});

test("lists have links, and anything else leads to the overview", () => {
  expect(read(listLink("apps", "deployments"))).toEqual({ page: "list", group: "apps", name: "deployments" });
  for (const hash of ["", "#", "#/", "#/list", "#/nonsense/a/b"])
    expect(read(hash)).toEqual({ page: "overview" });
});
