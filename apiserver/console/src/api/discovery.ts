// What the API serves, custom resources included.

import { signal } from "@preact/signals";
import { getJson } from "./client";
import type { Reference } from "./objects";

export interface Resource {
  group: string;
  version: string;
  name: string;
  kind: string;
  namespaced: boolean;
  verbs: string[];
  shortNames: string[];
}

interface Discovery {
  items: {
    metadata?: { name?: string };
    versions: {
      version: string;
      resources?: {
        resource: string;
        scope: string;
        verbs: string[];
        shortNames?: string[];
        responseKind: { kind: string };
      }[];
    }[];
  }[];
}

const ACCEPT = "application/json;g=apidiscovery.k8s.io;v=v2;as=APIGroupDiscoveryList";

export const resources = signal<Resource[]>([]);

export async function discover() {
  const documents = await Promise.all(["/api", "/apis"].map((path) => getJson<Discovery>(path, ACCEPT)));
  const found: Resource[] = [];
  for (const group of documents.flatMap((document) => document.items)) {
    // The first version is the preferred one.
    const seen = new Set<string>();
    for (const version of group.versions) {
      for (const resource of version.resources ?? []) {
        if (seen.has(resource.resource) || !resource.verbs.includes("list")) continue;
        seen.add(resource.resource);
        found.push({
          group: group.metadata?.name ?? "",
          version: version.version,
          name: resource.resource,
          kind: resource.responseKind.kind,
          namespaced: resource.scope === "Namespaced",
          verbs: resource.verbs,
          shortNames: resource.shortNames ?? [],
        });
      }
    }
  }
  resources.value = found;
}

export function find(group: string, name: string): Resource | undefined {
  return resources.value.find((resource) => resource.group === group && resource.name === name);
}

export function findKind(apiVersion: string, kind: string): Resource | undefined {
  const group = apiVersion.includes("/") ? apiVersion.slice(0, apiVersion.indexOf("/")) : "";
  return resources.value.find((resource) => resource.group === group && resource.kind === kind);
}

/** The path of a list, or with a name of an object. */
export function pathOf(
  resource: Pick<Resource, "group" | "version" | "name" | "namespaced">,
  namespace = "",
  name = "",
): string {
  const root = resource.group ? `/apis/${resource.group}/${resource.version}` : `/api/${resource.version}`;
  const scope = resource.namespaced && namespace ? `/namespaces/${encodeURIComponent(namespace)}` : "";
  return `${root}${scope}/${resource.name}${name ? `/${encodeURIComponent(name)}` : ""}`;
}

/** The path of an object that is known by its kind, or without a name that of its list. */
export function pathTo({ apiVersion, kind, namespace, name }: Reference): string {
  const resource = findKind(apiVersion, kind);
  if (!resource) throw new Error(`This cluster doesn't serve ${kind} in ${apiVersion}.`);
  return pathOf({ ...resource, version: apiVersion.slice(apiVersion.indexOf("/") + 1) }, namespace, name);
}

/** `NetworkPolicies` for `NetworkPolicy`: the resource's name, written as its kind is. */
export function plural({ kind, name }: Pick<Resource, "kind" | "name">): string {
  if (name.startsWith(kind.toLowerCase())) return kind + name.slice(kind.length);
  return kind.endsWith("y") && name.endsWith("ies") ? `${kind.slice(0, -1)}ies` : kind;
}

/** Whether the kind is defined by a user of the cluster. */
export function isCustom(resource: Resource): boolean {
  return resource.group.includes(".") && !resource.group.endsWith(".k8s.io");
}
