import { expect, test } from "vitest";
import { workloadOf } from "../src/workloads";
import { pod } from "./objects";

test("a pod belongs to its ReplicaSet's Deployment", () => {
  const ownerReferences = [
    { apiVersion: "apps/v1", kind: "ReplicaSet", name: "web-5d8", uid: "1", controller: true },
  ];
  expect(
    workloadOf(pod({ metadata: { ownerReferences, labels: { "pod-template-hash": "5d8" } } })),
  ).toMatchObject({ kind: "Deployment", name: "web" });
  expect(workloadOf(pod({ metadata: { ownerReferences } }))).toMatchObject({
    kind: "ReplicaSet",
    name: "web-5d8",
  });
});
