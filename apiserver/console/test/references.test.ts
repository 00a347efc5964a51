import { expect, test } from "vitest";
import type { Service } from "../src/api/objects";
import { forwardCommands } from "../src/port-forward";
import { referencesOf, uses } from "../src/references";
import { pod } from "./objects";

const web = pod({
  metadata: { labels: { app: "web" } },
  spec: {
    containers: [
      {
        name: "a",
        envFrom: [{ configMapRef: { name: "settings" } }],
        ports: [{ containerPort: 443 }, { containerPort: 53, protocol: "UDP" }],
      },
    ],
    volumes: [
      { name: "a", configMap: { name: "settings" } },
      { name: "b", projected: { sources: [{ secret: { name: "keys" } }] } },
    ],
  },
});

test("a pod uses what it names, in its own namespace", () => {
  expect(referencesOf(web).map(({ kind, name }) => `${kind} ${name}`)).toEqual([
    "ConfigMap settings",
    "Secret keys",
  ]);
  const secret = (namespace: string) => ({
    apiVersion: "v1",
    kind: "Secret",
    metadata: { name: "keys", namespace },
  });
  expect([uses(web, secret("shop")), uses(web, secret("other"))]).toEqual([true, false]);
});

test("a Service uses the pods that it selects, and none without a selector", () => {
  const service = (selector = {}): Service => ({
    apiVersion: "v1",
    kind: "Service",
    metadata: { name: "a" },
    spec: { selector },
  });
  expect([
    uses(service({ app: "web" }), web),
    uses(service({ app: "db" }), web),
    uses(service(), web),
  ]).toEqual([true, false, false]);
});

test("TCP ports are forwarded to local ones that need no root", () => {
  expect(forwardCommands(web, "--context prod")).toEqual([
    "kubectl --context prod -n shop port-forward pod/web 8443:443",
  ]);
});
