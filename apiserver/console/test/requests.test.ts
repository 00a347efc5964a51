import { expect, test } from "vitest";
import { nodeRequest, podRequest } from "../src/requests";
import { pod } from "./objects";

const container = (cpu: string, more = {}) => ({ name: cpu, resources: { requests: { cpu } }, ...more });
const sidecar = (cpu: string) => container(cpu, { restartPolicy: "Always" });

test.each([
  ["no request", {}, 0],
  ["containers add up", { containers: [container("1"), container("2")] }, 3],
  ["a larger init container", { initContainers: [container("4")], containers: [container("1")] }, 4],
  ["a sidecar runs beside the others", { initContainers: [sidecar("2")], containers: [container("1")] }, 3],
  ["an init container after a sidecar", { initContainers: [sidecar("2"), container("4")] }, 6],
  ["an init container before a sidecar", { initContainers: [container("4"), sidecar("2")] }, 4],
  ["the pod's own request", { resources: { requests: { cpu: "5" } }, containers: [container("1")] }, 5],
  ["overhead", { overhead: { cpu: "250m" }, containers: [container("1")] }, 1.25],
])("a pod's request with %s", (_, spec, cores) => {
  expect(podRequest(pod({ spec }), "cpu")).toBe(cores);
});

test("a resize counts with its larger side, unless it is infeasible", () => {
  const resized = (to: string, reason: string) =>
    pod({
      spec: { containers: [container(to, { name: "app" })] },
      container: { resources: { requests: { cpu: "2" } } },
      status: { conditions: [{ type: "PodResizePending", status: "True", reason }] },
    });
  expect(podRequest(resized("1", "Deferred"), "cpu")).toBe(2);
  expect(podRequest(resized("3", "Deferred"), "cpu")).toBe(3);
  expect(podRequest(resized("99", "Infeasible"), "cpu")).toBe(2);
});

test("pods that have ended hold nothing of a node", () => {
  const phases = ["Succeeded", "Failed", "Pending", ...Array<string>(9).fill("Running")];
  const pods = phases.map((phase) => pod({ spec: { containers: [container("100m")] }, status: { phase } }));
  expect(nodeRequest(pods, "cpu")).toBe(1);
  expect(nodeRequest(pods, "pods")).toBe(10);
});
