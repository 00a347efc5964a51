// Pages are addressed in the fragment, so that every address can be kept and shared.

import { signal } from "@preact/signals";
import { find, findKind, type Resource } from "./api/discovery";

export type Route =
  | { page: "overview" }
  | { page: "activity" }
  | { page: "apply" }
  | { page: "list"; group: string; name: string }
  | { page: "object"; group: string; name: string; namespace: string; object: string; tab: string };

export const route = signal<Route>(read(location.hash));

addEventListener("hashchange", () => {
  route.value = read(location.hash);
});

export function read(hash: string): Route {
  const [path = ""] = hash.replace(/^#\/?/, "").split("?");
  const parts = path.split("/").map(decodeURIComponent);
  const group = parts[1] === "core" ? "" : (parts[1] ?? "");
  if (parts[0] === "list" && parts[2]) return { page: "list", group, name: parts[2] };
  if (parts[0] === "object" && parts[4]) {
    const namespace = parts[3] === "-" ? "" : (parts[3] ?? "");
    return { page: "object", group, name: parts[2] ?? "", namespace, object: parts[4], tab: parts[5] ?? "" };
  }
  if (parts[0] === "activity") return { page: "activity" };
  if (parts[0] === "apply") return { page: "apply" };
  return { page: "overview" };
}

export function listLink(group: string, name: string): string {
  return `#/list/${group || "core"}/${name}`;
}

export function objectLink(
  resource: Pick<Resource, "group" | "name">,
  namespace: string,
  name: string,
  tab = "",
): string {
  const parts = [resource.group || "core", resource.name, namespace || "-", name, tab].filter(Boolean);
  return `#/object/${parts.map(encodeURIComponent).join("/")}`;
}

/** The page of an object that is known by its kind, if that kind is served. */
export function linkOfKind(apiVersion: string, kind: string, namespace: string, name: string): string | undefined {
  const resource = findKind(apiVersion, kind);
  return resource && objectLink(resource, resource.namespaced ? namespace : "", name);
}

export function resourceOf(route: { group: string; name: string }): Resource | undefined {
  return find(route.group, route.name);
}
