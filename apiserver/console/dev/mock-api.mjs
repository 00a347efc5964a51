// A cluster that exists only in this process, for work on the console: `node dev/mock-api.mjs [PODS]` serves
// the built console and enough of the Kubernetes API to fill its pages, with pods that come and go and a
// leader that changes. NODES and PORT can be set in the environment.

import { listen, PORT, serveFile } from "./server.mjs";

const PODS = Number(process.argv[2] ?? 120);
const NODES = Number(process.env.NODES ?? Math.max(3, Math.ceil(PODS / 12)));
const HISTORY = 20_000;

let revision = 1000;
/** By resource: objects by `namespace/name`. */
const objects = new Map();
/** Changes, oldest first, with the object that each replaced. */
const log = [];
const watchers = new Set();
const past = new Map();
const random = (list) => list[Math.floor(Math.random() * list.length)];
/** As Kubernetes makes names. */
const suffix = () => Array.from({ length: 5 }, () => random([..."bcdfghjklmnpqrstvwxz2456789"])).join("");
const stamp = (ago = 0) => new Date(Date.now() - ago * 1000).toISOString();

function put(resource, object) {
  const all = objects.get(resource) ?? objects.set(resource, new Map()).get(resource);
  const { metadata } = object;
  const key = `${metadata.namespace ?? ""}/${metadata.name}`;
  const before = all.get(key);
  object = {
    ...object,
    metadata: {
      uid: crypto.randomUUID(),
      creationTimestamp: stamp(),
      ...before?.metadata,
      ...metadata,
      resourceVersion: String(++revision),
    },
  };
  all.set(key, object);
  changed(resource, key, before, object, before ? "MODIFIED" : "ADDED");
  return object;
}

function remove(resource, key) {
  const before = objects.get(resource)?.get(key);
  if (!before) return;
  objects.get(resource).delete(key);
  const last = { ...before, metadata: { ...before.metadata, resourceVersion: String(++revision) } };
  changed(resource, key, before, last, "DELETED");
}

function changed(resource, key, before, object, type) {
  log.push({ revision, resource, key, before });
  if (log.length > HISTORY) log.splice(0, HISTORY / 10);
  for (const watcher of watchers) if (watcher.resource === resource) watcher.send(type, object);
}

/** Objects as of a revision; `null` when its history is gone. */
function listed(resource, wanted) {
  const kept = past.get(`${resource} ${wanted}`);
  if (kept) return kept;
  if (log[0].revision > wanted + 1) return null;
  const now = new Map(objects.get(resource));
  for (let index = log.length - 1; index >= 0 && log[index].revision > wanted; index--) {
    const change = log[index];
    if (change.resource !== resource) continue;
    if (change.before) now.set(change.key, change.before);
    else now.delete(change.key);
  }
  const found = new Map([...now.keys()].sort().map((key) => [key, now.get(key)]));
  // For the next pages.
  past.clear();
  past.set(`${resource} ${wanted}`, found);
  return found;
}

const status = (pod) => pod.status.reason ?? pod.status.phase;
const COLUMNS = {
  pods: ["Name", "Ready", "Status", "Restarts", "Age", "IP", "Node"],
  nodes: ["Name", "Status", "Roles", "Age", "Version"],
  deployments: ["Name", "Ready", "Up-to-date", "Available", "Age"],
  services: ["Name", "Type", "Cluster-IP", "Age"],
  namespaces: ["Name", "Status", "Age"],
  persistentvolumeclaims: ["Name", "Status", "Volume", "Capacity", "StorageClass"],
};
const CELLS = {
  pods: (o) => [
    `${status(o) === "Running" ? 1 : 0}/1`,
    status(o),
    "0",
    "",
    o.status.podIP,
    o.spec.nodeName ?? "<none>",
  ],
  nodes: (o) => [o.status.conditions[0].status === "True" ? "Ready" : "NotReady", "<none>", "", "v1.36.0"],
  deployments: (o) => [
    `${o.status.readyReplicas}/${o.spec.replicas}`,
    o.status.updatedReplicas,
    o.status.availableReplicas,
    "",
  ],
  services: (o) => [o.spec.type, o.spec.clusterIP, ""],
  namespaces: () => ["Active", ""],
  persistentvolumeclaims: (o) => [
    o.status.phase,
    o.spec.volumeName,
    o.status.capacity.storage,
    o.spec.storageClassName,
  ],
};

function shown(resource, items, asTable, metadata) {
  if (!asTable) return { kind: "List", apiVersion: "v1", metadata, items };
  const columns = COLUMNS[resource] ?? ["Name", "Age"];
  return {
    kind: "Table",
    metadata,
    columnDefinitions: columns.map((name, place) => ({ name, type: "string", priority: place > 4 ? 1 : 0 })),
    rows: items.map((object) => ({
      cells: [object.metadata.name, ...(CELLS[resource]?.(object) ?? [""])],
      object: { metadata: object.metadata },
    })),
  };
}

function selects(query) {
  const pairs = (text) =>
    (text ?? "")
      .split(",")
      .filter(Boolean)
      .map((pair) => pair.split("="));
  const fields = pairs(query.get("fieldSelector"));
  const labels = pairs(query.get("labelSelector"));
  return (object) =>
    fields.every(([path, value]) => path.split(".").reduce((part, key) => part?.[key], object) === value) &&
    labels.every(([key, value]) => object.metadata.labels?.[key] === value);
}

// --- the world ---

const NAMESPACES = ["default", "shop", "billing", "search", "kube-system"];
const APPS = ["web", "cart", "orders", "payments", "index", "mail", "images", "auth"];
for (const name of NAMESPACES) put("namespaces", { metadata: { name }, status: { phase: "Active" } });
for (let index = 1; index <= NODES; index++) {
  put("nodes", {
    kind: "Node",
    metadata: { name: `worker-${index}`, creationTimestamp: stamp(90_000) },
    spec: {},
    status: {
      allocatable: { cpu: "8", memory: "16Gi", pods: "110" },
      conditions: [{ type: "Ready", status: index === 3 && PODS > 100 ? "Unknown" : "True" }],
      addresses: [{ type: "InternalIP", address: `10.0.1.${index % 250}` }],
      nodeInfo: {
        kubeletVersion: "v1.36.0",
        containerRuntimeVersion: "containerd://1.6.20",
        osImage: "Debian 12",
        kernelVersion: "6.1.0",
      },
    },
  });
}

function newPod(namespace, app, hash) {
  const name = `${app}-${hash}-${suffix()}`;
  const pod = {
    kind: "Pod",
    apiVersion: "v1",
    metadata: {
      name,
      namespace,
      labels: { app, "pod-template-hash": hash },
      creationTimestamp: stamp(Math.random() * 4000),
      ownerReferences: [
        { apiVersion: "apps/v1", kind: "ReplicaSet", name: `${app}-${hash}`, controller: true },
      ],
    },
    spec: {
      nodeName: `worker-${1 + Math.floor(Math.random() * NODES)}`,
      containers: [
        {
          name: app,
          image: `registry.example.com/${app}:2`,
          resources: { limits: { cpu: "500m", memory: "256Mi" } },
        },
      ],
    },
    status: {
      phase: "Running",
      podIP: `10.1.${Math.floor(Math.random() * 250)}.7`,
      conditions: ["PodScheduled", "Initialized", "ContainersReady", "Ready"].map((type) => ({
        type,
        status: "True",
        lastTransitionTime: stamp(200),
      })),
      containerStatuses: [
        { name: app, ready: true, restartCount: 0, state: { running: { startedAt: stamp(200) } } },
      ],
    },
  };
  const fate = Math.random();
  if (fate < 0.01) {
    pod.status.reason = "CrashLoopBackOff";
    const lastState = { terminated: { exitCode: 1, finishedAt: stamp(20) } };
    Object.assign(pod.status.containerStatuses[0], {
      ready: false,
      restartCount: 4,
      lastState,
      state: { waiting: { reason: "CrashLoopBackOff" } },
    });
  } else if (fate < 0.03) pod.status.phase = "Pending";
  return put("pods", pod);
}

for (let index = 0; index < PODS; index++) {
  newPod(NAMESPACES[index % 4], APPS[Math.floor(index / 4) % APPS.length], "6d5f7c9b8d");
}
for (const namespace of NAMESPACES.slice(0, 4)) {
  for (const app of APPS) {
    const replicas = Math.ceil(PODS / 32);
    const state = {
      readyReplicas: replicas,
      updatedReplicas: replicas,
      availableReplicas: replicas,
      replicas,
    };
    const spec = {
      replicas,
      selector: { matchLabels: { app } },
      template: { spec: { containers: [{ name: app, image: `registry.example.com/${app}:2` }] } },
    };
    const deployment = put("deployments", {
      kind: "Deployment",
      apiVersion: "apps/v1",
      metadata: { name: app, namespace, generation: 1 },
      spec,
      status: { ...state, observedGeneration: 1 },
    });
    for (const [number, hash] of [
      [1, "7f9c6b5d44"],
      [2, "6d5f7c9b8d"],
    ]) {
      const has = number === 2 ? replicas : 0;
      put("replicasets", {
        metadata: {
          name: `${app}-${hash}`,
          namespace,
          labels: { app },
          annotations: { "deployment.kubernetes.io/revision": String(number) },
          ownerReferences: [
            {
              apiVersion: "apps/v1",
              kind: "Deployment",
              name: app,
              uid: deployment.metadata.uid,
              controller: true,
            },
          ],
        },
        spec: {
          template: {
            metadata: { labels: { app } },
            spec: { containers: [{ name: app, image: `registry.example.com/${app}:${number}` }] },
          },
        },
        status: { replicas: has, readyReplicas: has },
      });
    }
    const ports = [{ name: "http", port: 80, protocol: "TCP", targetPort: 8080 }];
    put("services", {
      kind: "Service",
      apiVersion: "v1",
      metadata: { name: app, namespace },
      spec: { type: "ClusterIP", clusterIP: "10.96.0.9", ports, selector: { app } },
    });
    put("endpointslices", {
      metadata: { name: `${app}-x1`, namespace, labels: { "kubernetes.io/service-name": app } },
      ports: [{ port: 8080 }],
      endpoints: ["10.1.3.7", "10.1.4.9"].map((address, index) => ({
        addresses: [address],
        nodeName: `worker-${index + 1}`,
      })),
    });
  }
}
for (const name of ["data-orders-0", "data-orders-1"]) {
  put("persistentvolumeclaims", {
    kind: "PersistentVolumeClaim",
    apiVersion: "v1",
    metadata: { name, namespace: "shop" },
    spec: { accessModes: ["ReadWriteOnce"], storageClassName: "local", volumeName: `pv-${name}` },
    status: { phase: "Bound", capacity: { storage: "8Gi" } },
  });
}
put("secrets", {
  kind: "Secret",
  apiVersion: "v1",
  type: "Opaque",
  metadata: { name: "mail", namespace: "shop" },
  data: { user: btoa("postmaster"), password: btoa("not a real one") },
});
put("endpointslices", {
  metadata: {
    name: "kubernetes",
    namespace: "default",
    labels: { "kubernetes.io/service-name": "kubernetes" },
  },
  ports: [{ port: PORT }],
  endpoints: ["10.0.0.1", "10.0.0.2", "10.0.0.3"].map((address) => ({
    addresses: [address],
    conditions: { ready: true },
  })),
});

function happened(type, reason, message, pod) {
  const { namespace, name, uid } = pod.metadata;
  put("events", {
    metadata: { name: `${name}.${revision}`, namespace },
    involvedObject: { kind: "Pod", apiVersion: "v1", namespace, name, uid },
    type,
    reason,
    message,
    lastTimestamp: stamp(),
  });
}

const leaders = { "kube-scheduler": 0, "kube-controller-manager": 1 };
const since = {};
function renew() {
  for (const [name, leader] of Object.entries(leaders)) {
    since[name] ??= stamp();
    const spec = {
      holderIdentity: `cp-${leader + 1}_1a2b3c4d`,
      renewTime: stamp(),
      acquireTime: since[name],
      leaseTransitions: 2,
    };
    put("leases", { metadata: { name, namespace: "kube-system" }, spec });
  }
}
renew();
setInterval(renew, 500);
function replace(pod) {
  remove("pods", `${pod.metadata.namespace}/${pod.metadata.name}`);
  happened("Normal", "Killing", "Stopping container", pod);
  const next = newPod(pod.metadata.namespace, pod.metadata.labels.app, "6d5f7c9b8d");
  if (next.status.reason) happened("Warning", "BackOff", "Back-off restarting failed container", next);
  else happened("Normal", "Scheduled", `Assigned to ${next.spec.nodeName}`, next);
}
setInterval(() => {
  const pods = [...objects.get("pods").values()];
  for (let count = 0; count < PODS / 1000; count++) replace(random(pods));
}, 1500);
setInterval(() => {
  leaders["kube-scheduler"] = (leaders["kube-scheduler"] + 1) % 3;
  since["kube-scheduler"] = stamp();
}, 45_000);

// --- the API ---

const KINDS = [
  ["", "v1", "pods", "Pod"],
  ["", "v1", "nodes", "Node"],
  ["", "v1", "services", "Service"],
  ["", "v1", "persistentvolumeclaims", "PersistentVolumeClaim"],
  ["", "v1", "secrets", "Secret"],
  ["", "v1", "namespaces", "Namespace"],
  ["", "v1", "events", "Event"],
  ["apps", "v1", "deployments", "Deployment"],
  ["apps", "v1", "replicasets", "ReplicaSet"],
  ["discovery.k8s.io", "v1", "endpointslices", "EndpointSlice"],
  ["shop.example.com", "v1", "carts", "Cart"],
];

function discovery(core) {
  const groups = new Map();
  for (const [group, version, resource, kind] of KINDS.filter(([group]) => (group === "") === core)) {
    const scope = ["nodes", "namespaces"].includes(resource) ? "Cluster" : "Namespaced";
    const served = { resource, scope, verbs: ["list", "get", "watch"], responseKind: { kind } };
    const known =
      groups.get(group) ??
      groups.set(group, { metadata: { name: group }, versions: [{ version, resources: [] }] }).get(group);
    known.versions[0].resources.push(served);
  }
  return { items: [...groups.values()] };
}

function members() {
  return [0, 1, 2].map((index) => ({
    id: String(index),
    name: `cp-${index + 1}`,
    endpoint: `10.0.0.${index + 1}:2379`,
    learner: false,
    leader: index === 1,
    term: 7,
    healthy: true,
    error: null,
    lag: 0,
    bytes: 48 << 20,
    version: "3.6.0",
  }));
}

function answer(request, response) {
  const url = new URL(request.url, "https://localhost");
  const json = (code, body) => {
    response.writeHead(code, { "content-type": "application/json" });
    response.end(JSON.stringify(body));
  };
  if (url.pathname === "/console/api/store")
    return json(200, { members: members(), quorum: { state: "kept", spare: 1 } });
  if (url.pathname === "/diagnosis")
    return json(200, {
      verdict: "unknown",
      problems: [],
      omitted: 0,
      gaps: [{ what: "all objects", reason: "this cluster is made up" }],
    });
  if (serveFile(request, response)) return;
  if (url.pathname.endsWith("/selfsubjectreviews"))
    return json(201, { status: { userInfo: { username: "developer" } } });
  if (url.pathname === "/version") return json(200, {});
  if (url.pathname === "/api" || url.pathname === "/apis")
    return json(200, discovery(url.pathname === "/api"));
  if (url.pathname.endsWith("/log")) {
    response.writeHead(200, { "content-type": "text/plain" });
    const line = () =>
      response.write(
        `${stamp()} GET /items/${Math.floor(Math.random() * 900)} 200 in ${Math.floor(Math.random() * 40)} ms\n`,
      );
    for (let count = 0; count < Math.min(80, url.searchParams.get("tailLines")); count++) line();
    if (!url.searchParams.has("follow")) return response.end();
    const more = setInterval(line, 400);
    return response.on("close", () => clearInterval(more));
  }
  const node = /^\/api\/v1\/nodes\/([^/]+)\/proxy\/stats\/summary$/.exec(url.pathname);
  if (node) {
    const usage = () => ({
      cpu: { usageNanoCores: (1 + 5 * Math.random()) * 1e9 },
      memory: { workingSetBytes: (4 + 6 * Math.random()) * 2 ** 30 },
    });
    return json(200, { node: usage(), pods: [] });
  }
  const path = /^\/(?:api|apis\/[^/]+)\/v1(?:\/namespaces\/([^/]+)(?=\/))?\/([^/]+)(?:\/([^/]+))?$/.exec(
    url.pathname,
  );
  if (!path) return json(404, { message: `${url.pathname} isn't mocked` });
  const [, namespace, resource, name] = path;
  const matches = selects(url.searchParams);
  const wanted = (object) => (!namespace || object.metadata.namespace === namespace) && matches(object);
  const asTable = request.headers.accept?.includes("as=Table");
  if (name) {
    const found = objects.get(resource)?.get(`${namespace ?? ""}/${name}`);
    if (["PUT", "PATCH"].includes(request.method))
      return json(405, { message: "Writes need a real cluster: npm run cluster" });
    return found ? json(200, found) : json(404, { message: "not found" });
  }
  if (url.searchParams.get("watch")) {
    response.writeHead(200, { "content-type": "application/json" });
    const watcher = {
      resource,
      send: (type, object) => {
        if (!wanted(object)) return;
        const seen = asTable
          ? shown(resource, [object], true, { resourceVersion: object.metadata.resourceVersion })
          : object;
        response.write(`${JSON.stringify({ type, object: seen })}\n`);
      },
    };
    watchers.add(watcher);
    return response.on("close", () => watchers.delete(watcher));
  }
  const [from, at] = (url.searchParams.get("continue") ?? `0.${url.searchParams.get("resourceVersion") ?? 0}`)
    .split(".")
    .map(Number);
  const all = listed(resource, at || revision);
  if (!all) return json(410, { reason: "Expired", message: "too old resource version" });
  const items = [...all.values()].filter(wanted);
  const limit = Number(url.searchParams.get("limit") ?? 0) || items.length;
  const metadata = { resourceVersion: String(at || revision) };
  if (from + limit < items.length) metadata.continue = `${from + limit}.${at || revision}`;
  if (metadata.continue && !url.search.includes("Selector"))
    metadata.remainingItemCount = items.length - from - limit;
  json(200, shown(resource, items.slice(from, from + limit), asTable, metadata));
}

listen("#token=any", answer);
