import { describe, expect, test } from "vitest";
import type { Cell, Item } from "../src/api/feeds";
import type { Claim, Deployment, EndpointSlice, KubeEvent, Node, Pod, Service, StorageClass } from "../src/api/objects";
import { diagnoseClaim } from "../src/diagnosis/claim";
import { distinct, outages, rootCauses, Unreadable, type Finding } from "../src/diagnosis/finding";
import { diagnosePod, workloadOf } from "../src/diagnosis/pod";
import { diagnoseService, type ServiceFacts } from "../src/diagnosis/service";
import { diagnoseStore } from "../src/diagnosis/store";
import { suspects, type Rows } from "../src/diagnosis/suspects";
import { diagnoseNode, diagnoseWorkload } from "../src/diagnosis/workload";
import type { Health } from "../src/health";
import { before, event, NOW, pod } from "./objects";

const forbidden = new Unreadable("pods is forbidden");
const of = (pod: Pod, events: KubeEvent[] = []) => diagnosePod(pod, events, NOW);
const ended = (exitCode: number, reason = "Error") => ({ terminated: { exitCode, reason, finishedAt: before(28) } });
const looping = (lastState: ReturnType<typeof ended>) => ({ ready: false, restartCount: 4, state: { waiting: { reason: "CrashLoopBackOff" } }, lastState });

describe("a pod", () => {
  test("that runs, has completed, or has restarted once has no problem", () => {
    expect(of(pod())).toEqual([]);
    expect(of(pod({ status: { phase: "Succeeded" }, container: { ready: false, state: ended(0) } }))).toEqual([]);
    expect(of(pod({ container: { restartCount: 1, lastState: ended(255), state: { running: { startedAt: before(5) } } } }))).toEqual([]);
    expect(of(pod({ container: { restartCount: 9, lastState: ended(1) } }))).toEqual([]);
  });

  test("in a crash loop has its exit code and the log of the run that ended", () => {
    expect(of(pod({ container: looping(ended(3)) }))).toMatchObject([
      { problem: "crash", severity: "failing", cause: "Container app exited with code 3, 28 s ago.", log: { container: "app", previous: true } },
    ]);
    expect(of(pod({ container: { ready: false, state: ended(3) } }))).toMatchObject([{ problem: "crash", log: { previous: false } }]);
    const between = { restartCount: 4, lastState: ended(3), state: { running: { startedAt: before(2) } } };
    expect(of(pod({ container: between }))).toMatchObject([{ problem: "crash", severity: "pending" }]);
  });

  test("that a probe kills is told so", () => {
    const events = [event("Killing", "Container app failed liveness probe, will be restarted"), event("Unhealthy", "Liveness probe failed: 404")];
    const [finding] = of(pod({ container: looping(ended(137)) }), events);
    expect(finding).toMatchObject({ problem: "crash", advice: expect.stringContaining("probe's port") });
    expect(finding!.evidence).toContain("Liveness probe failed: 404");
  });

  test("whose init container has finished isn't crashing, but one whose server exits with 0 is", () => {
    const initContainerStatuses = [{ name: "init", image: "", imageID: "", ready: true, restartCount: 0, state: ended(0, "Completed") }];
    expect(of(pod({ spec: { initContainers: [{ name: "init" }] }, status: { initContainerStatuses } }))).toEqual([]);
    expect(of(pod({ container: looping(ended(0, "Completed")) }))[0]!.advice).toContain("Use a Job");
  });

  test("that ran out of memory has its limit", () => {
    const containers = [{ name: "app", resources: { limits: { memory: "16Mi" } } }];
    const [finding] = of(pod({ spec: { containers }, container: looping(ended(137, "OOMKilled")) }));
    expect(finding).toMatchObject({ problem: "oom", advice: expect.stringContaining("above 16Mi") });
  });

  test.each([
    ['failed to resolve reference "r/app:1": r/app:1: not found', "doesn't have it"],
    ['Head "https://r/v2/denied": dial tcp: lookup r: no such host', "can't be reached"],
    ['reference "r/timeout:1": pull access denied', "denies access"],
    ["x509: certificate signed by unknown authority", "doesn't trust"],
  ])("whose pull failed with %s says: %s", (error, why) => {
    const waiting = { reason: "ImagePullBackOff", message: 'Back-off pulling image "app:1"' };
    const events = [event("Failed", `Failed to pull image "app:1": ${error}`, 9), event("Failed", "Error: ImagePullBackOff")];
    expect(of(pod({ container: { ready: false, state: { waiting } } }), events)).toMatchObject([
      { problem: "pull", cause: expect.stringContaining(why), evidence: [error.replace(/^failed to resolve.*?": /, "")] },
    ]);
  });

  test("that can't be scheduled has the scheduler's reasons and its own requests", () => {
    const reasons = "0/2 nodes are available: 1 Insufficient cpu, 1 node(s) had untolerated taint(s).";
    const conditions = [{ type: "PodScheduled", status: "False", message: `${reasons} preemption: 0/2 nodes are available.` }];
    const spec = { nodeName: undefined, containers: [{ name: "app", resources: { requests: { cpu: "64" } } }] };
    expect(of(pod({ spec, status: { phase: "Pending", conditions } }))).toMatchObject([
      { problem: "unschedulable", evidence: [reasons, "Container app requests cpu 64"], advice: expect.stringContaining("Lower its requests") },
    ]);
  });

  test("that matches no node has its nodeSelector and its required affinity", () => {
    const reasons = "0/2 nodes are available: 2 node(s) didn't match Pod's node affinity/selector.";
    const status = { phase: "Pending", conditions: [{ type: "PodScheduled", status: "False", message: reasons }] };
    const nodeSelectorTerms = [
      { matchExpressions: [{ key: "zone", operator: "In", values: ["a", "b"] }, { key: "gpu", operator: "Exists" }] },
      { matchFields: [{ key: "metadata.name", operator: "In", values: ["n1"] }] },
    ];
    const spec = { nodeName: undefined, affinity: { nodeAffinity: { requiredDuringSchedulingIgnoredDuringExecution: { nodeSelectorTerms } } } };
    const affinity = "Its nodeAffinity requires zone In (a, b) and gpu Exists, or metadata.name In (n1)";
    expect(of(pod({ spec, status }))).toMatchObject([{ evidence: [reasons, affinity] }]);
    const both = pod({ spec: { ...spec, nodeSelector: { disk: "ssd" } }, status });
    expect(of(both)).toMatchObject([{ evidence: [reasons, `Its nodeSelector is disk=ssd. ${affinity}`] }]);
  });

  const refused = (reasons: string, spec: Partial<Pod["spec"]>) => {
    const conditions = [{ type: "PodScheduled", status: "False", message: `0/3 nodes are available: ${reasons}.` }];
    return of(pod({ spec: { ...spec, nodeName: undefined }, status: { phase: "Pending", conditions } }))[0]!;
  };

  test("that selects nodes is told about a toleration only if some nodes are tainted", () => {
    const [unmatched, spec] = ["1 node(s) didn't match Pod's node affinity/selector", { nodeSelector: { gpu: "true" } }];
    expect(refused(`${unmatched}, 2 node(s) had untolerated taint(s)`, spec).advice).toContain("add a toleration");
    expect(refused(`1 node(s) had untolerated taint {gpu: true}, ${unmatched}`, spec).advice).toContain("add a toleration");
    expect(refused(unmatched, spec).advice).not.toContain("toleration");
  });

  test("that needs or avoids other pods has that rule", () => {
    const rule = { requiredDuringSchedulingIgnoredDuringExecution: [{ topologyKey: "zone", labelSelector: { matchLabels: { app: "db" } } }] };
    const spec = { affinity: { podAffinity: rule, podAntiAffinity: rule } };
    const near = refused("3 node(s) didn't match pod affinity rules", spec);
    expect(near.evidence[1]).toBe("Its podAffinity requires a pod with app=db in the same zone");
    expect(near.advice).toContain("Start the pods");
    const apart = refused("3 node(s) didn't match pod anti-affinity rules", spec);
    expect(apart.evidence[1]).toBe("Its podAntiAffinity forbids a pod with app=db in the same zone");
    expect(refused("3 node(s) didn't satisfy existing pods anti-affinity rules", spec).advice).toContain("Other pods");
  });

  test("that is being created is given time, unless a mount has failed", () => {
    const creating = pod({ metadata: { creationTimestamp: before(3) }, status: { phase: "Pending" }, container: { ready: false, state: { waiting: {} } } });
    expect(of(creating)).toEqual([]);
    expect(of(creating, [event("FailedMount", 'secret "a" not found')])).toMatchObject([{ severity: "failing", evidence: ['secret "a" not found'] }]);
  });

  test("belongs to its ReplicaSet's Deployment", () => {
    const ownerReferences = [{ apiVersion: "apps/v1", kind: "ReplicaSet", name: "web-5d8", uid: "1", controller: true }];
    expect(workloadOf(pod({ metadata: { ownerReferences, labels: { "pod-template-hash": "5d8" } } }))).toMatchObject({ kind: "Deployment", name: "web" });
    expect(workloadOf(pod({ metadata: { ownerReferences } }))).toMatchObject({ kind: "ReplicaSet", name: "web-5d8" });
  });
});

describe("a claim", () => {
  const claim: Claim = { apiVersion: "v1", kind: "PersistentVolumeClaim", metadata: { name: "data" }, spec: { storageClassName: "fast" }, status: { phase: "Pending" } };
  const late = (name: string): StorageClass => ({ apiVersion: "v1", kind: "StorageClass", metadata: { name }, provisioner: "p", volumeBindingMode: "WaitForFirstConsumer" });

  test("of a class that doesn't exist is told those that do", () => {
    const [finding] = diagnoseClaim(claim, [late("local")], []);
    expect(finding!.cause).toContain("StorageClass fast doesn't exist");
    expect(finding!.evidence).toContain("The cluster has: local");
  });

  test("that waits for its first pod isn't failing", () => {
    expect(diagnoseClaim(claim, [late("fast")], [])).toMatchObject([{ severity: "pending" }]);
    expect(diagnoseClaim(claim, [late("fast")], [event("ProvisioningFailed", "no room")])).toMatchObject([{ severity: "failing" }]);
  });

  test("isn't told that a class is missing if classes can't be read", () => {
    expect(diagnoseClaim(claim, forbidden, [])).toMatchObject([{ severity: "unknown", cause: "It has no volume yet." }]);
  });
});

describe("a Service", () => {
  const service: Service = { apiVersion: "v1", kind: "Service", metadata: { name: "web" }, spec: { selector: { app: "wbe" }, ports: [{ port: 80, targetPort: "http" }] } };
  const slice = (ready: boolean, ports = [{ port: 80 }]): EndpointSlice => {
    return { apiVersion: "v1", kind: "EndpointSlice", metadata: { name: "a" }, addressType: "IPv4", ports, endpoints: [{ addresses: ["a"], conditions: { ready } }] };
  };
  const findings = (given: Partial<ServiceFacts>) => diagnoseService(service, { slices: [], selected: [], neighbours: [], ...given });

  test("with a ready endpoint has no problem", () => expect(findings({ slices: [slice(true)] })).toEqual([]));

  test("whose selector matches nothing is shown the closest pod", () => {
    const neighbours = ["db", "wbe2"].map((app) => pod({ metadata: { name: app, labels: { app } } }));
    expect(findings({ neighbours })[0]!.evidence).toEqual(["Its selector is app=wbe", "The closest pod, wbe2, has app=wbe2"]);
  });

  test("says if its pods aren't ready, or lack its port", () => {
    expect(findings({ slices: [slice(false)], selected: [pod({ container: { ready: false } })] })[0]!.cause).toContain("none of its pods is ready");
    expect(findings({ slices: [slice(true, [])], selected: [pod()] })[0]!.cause).toContain("no port named http");
  });

  test("claims nothing about what can't be read", () => {
    expect(findings({ slices: forbidden })).toMatchObject([{ severity: "unknown" }]);
    expect(findings({ selected: forbidden })[0]!.cause).toBe("It has no endpoints.");
  });
});

test("a workload whose pods are refused says why", () => {
  const conditions = [{ type: "ReplicaFailure", status: "True", message: "exceeded quota: q" }];
  const deployment: Deployment = { apiVersion: "apps/v1", kind: "Deployment", metadata: { name: "a" }, spec: { selector: {}, template: {} }, status: { conditions } };
  expect(diagnoseWorkload(deployment, [])).toMatchObject([{ evidence: ["exceeded quota: q"], advice: expect.stringContaining("quota") }]);
});

test("a node that has never reported isn't healthy", () => {
  const node: Node = { apiVersion: "v1", kind: "Node", metadata: { name: "a" }, spec: {} };
  expect(diagnoseNode(node, NOW)).toMatchObject([{ severity: "failing" }]);
  expect(diagnoseNode({ ...node, status: { conditions: [{ type: "Ready", status: "True" }] } }, NOW)).toEqual([]);
});

test("three silent nodes of a zone are one outage", () => {
  const silent = (name: string, zone: string): Node => ({
    apiVersion: "v1",
    kind: "Node",
    metadata: { name, labels: { "topology.kubernetes.io/zone": zone } },
    spec: {},
    status: { conditions: [{ type: "Ready", status: "Unknown" }] },
  });
  const nodes = [silent("a", "east"), silent("b", "west"), silent("c", "east"), silent("d", "east"), silent("e", "west")];
  expect(outages(nodes.flatMap((node) => diagnoseNode(node, NOW))).map(({ about, cause }) => `${about?.name}: ${cause}`)).toEqual([
    "a: It and at least 2 other nodes of zone east have stopped reporting.",
    "b: It stopped reporting.",
    "e: It stopped reporting.",
  ]);
});

test("a pod that waits for its volume doesn't blame the scheduler", () => {
  const waiting = pod({ status: { phase: "Pending", conditions: [] } });
  waiting.spec = { containers: [], volumes: [{ name: "data", persistentVolumeClaim: { claimName: "disk" } }] };
  expect(of(waiting)).toMatchObject([{ cause: expect.stringContaining("volume"), see: { kind: "PersistentVolumeClaim", name: "disk" } }]);
});

test("a lost quorum names the missing members, and an unknown one isn't healthy", () => {
  const member = (name: string, error: string | null) => ({ id: name, name, endpoint: null, learner: false, leader: false, term: null, bytes: null, error });
  const members = [member("a", null), member("b", "refused"), member("c", "silent")];
  expect(diagnoseStore({ members, quorum: { state: "lost" } }, true)).toMatchObject([
    { problem: "quorum", cause: expect.stringContaining("2 of 3"), evidence: ["b: refused", "c: silent"] },
  ]);
  const well = { members: [member("a", null)], quorum: { state: "kept", spare: 0 } } as const;
  expect(diagnoseStore({ ...well, members: [...well.members] }, true)).toEqual([]);
  expect(diagnoseStore({ ...well, members: [...well.members] }, false)).toMatchObject([{ severity: "unknown" }]);
  expect(diagnoseStore({ members: [...well.members] }, true)).toMatchObject([{ severity: "unknown" }]);
});

test("the overview shows a cause once, with what suffers from it", () => {
  const named = (kind: string) => ({ apiVersion: "v1", kind, namespace: "shop", name: "db" });
  const finding = (kind: string, more: Partial<Finding> = {}): Finding => {
    return { problem: "claim", severity: "failing", about: named(kind), cause: "", evidence: [], advice: "", ...more };
  };
  const all = [finding("Service", { see: named("StatefulSet") }), finding("StatefulSet", { see: named("Claim") }), finding("Claim"), finding("Claim")];
  expect(rootCauses(distinct(all))).toMatchObject([{ about: named("Claim"), affects: [named("StatefulSet"), named("Service")] }]);
});

test("a thousand broken pods cost a few suspects, and hide no other kind", () => {
  const row = (name: string, health: Health, owner = "", cells: Cell[] = []): Item => {
    return { key: name, namespace: "a", name, cells, health, created: 0, leaving: false, owner, object: undefined };
  };
  const rows = (...sorted: Item[]): Rows => ({ sorted, column: () => 0 });
  const pods = Array.from({ length: 1000 }, (_, number) => row(`p${number}`, "failing", `ReplicaSet/${number % 100}`));
  const endpoints = rows(row("served", "unknown", "", ["10.0.0.1:80"]), row("empty", "unknown", "", ["<none>"]));
  const { chosen, left } = suspects({ pods: [rows(...pods, row("well", "ok"))], workloads: [], claims: rows(row("data", "pending")), endpoints, nodes: rows(), warnings: [] }, 4);
  expect([chosen.map(({ name }) => name), left]).toEqual([["p0", "data", "empty", "p1"], 98]);
});
