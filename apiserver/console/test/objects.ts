// Objects for tests, with the fields that the API server would fill in.

import type { ContainerStatus, Metadata, Pod, PodSpec } from "../src/api/objects";

export const NOW = Date.parse("2026-01-01T12:00:00Z");

export function before(seconds: number): string {
  return new Date(NOW - seconds * 1000).toISOString();
}

export function pod(
  parts: {
    metadata?: Partial<Metadata>;
    spec?: Partial<PodSpec>;
    status?: Pod["status"];
    container?: Partial<ContainerStatus>;
  } = {},
): Pod {
  const container = {
    name: "app",
    image: "app:1",
    imageID: "",
    ready: true,
    restartCount: 0,
    state: { running: { startedAt: before(3000) } },
    ...parts.container,
  };
  return {
    apiVersion: "v1",
    kind: "Pod",
    metadata: { name: "web", namespace: "shop", creationTimestamp: before(3600), ...parts.metadata },
    spec: {
      nodeName: "n1",
      restartPolicy: "Always",
      containers: [{ name: "app", image: "app:1" }],
      ...parts.spec,
    },
    status: {
      phase: "Running",
      conditions: [{ type: "Ready", status: container.ready ? "True" : "False" }],
      containerStatuses: [container],
      ...parts.status,
    },
  };
}
