import { expect, test } from "vitest";
import { planDrain } from "../src/writes/drain";
import { pod } from "./objects";

const of = (kind: string) => [{ apiVersion: "apps/v1", kind, name: "a", uid: "1", controller: true }];
const pods = [
  pod({ metadata: { name: "web", ownerReferences: of("ReplicaSet") } }),
  pod({ metadata: { name: "agent", ownerReferences: of("DaemonSet") } }),
  pod({ metadata: { name: "static", annotations: { "kubernetes.io/config.mirror": "x" } } }),
  pod({
    metadata: { name: "cache", ownerReferences: of("ReplicaSet") },
    spec: { volumes: [{ name: "a", emptyDir: {} }] },
  }),
  pod({ metadata: { name: "lone" } }),
  pod({ metadata: { name: "done" }, status: { phase: "Succeeded" } }),
];

test("a drain leaves static pods and those of DaemonSets, and asks before anything is lost", () => {
  const { evict, refusals } = planDrain(pods, { force: false, deleteEmptyDirData: false });
  expect(evict.map(({ metadata }) => metadata.name)).toEqual(["web", "cache", "lone", "done"]);
  expect(refusals).toEqual(["shop/cache has emptyDir data", "shop/lone has no controller"]);
  expect(planDrain(pods, { force: true, deleteEmptyDirData: true }).refusals).toEqual([]);
});
