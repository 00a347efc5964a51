// Pages are addressed in the fragment, so that every address can be kept and shared.

import { signal } from "@preact/signals";
import { useState } from "preact/hooks";
import { find, findKind, type Resource } from "./api/discovery";
import type { Reference } from "./api/objects";

export type Route =
  | { page: "overview" }
  | { page: "activity" }
  | { page: "changes" }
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
  if (parts[0] === "changes") return { page: "changes" };
  if (parts[0] === "apply") return { page: "apply" };
  return { page: "overview" };
}

/** A setting of the page that is kept in its address, such as a filter, so that going back restores it. */
export function useParameter(name: string): [string, (value: string) => void] {
  const query = () => new URLSearchParams(location.hash.split("?")[1]);
  const [, redraw] = useState(0);
  const set = (value: string) => {
    const next = query();
    if (value) next.set(name, value);
    else next.delete(name);
    history.replaceState(null, "", location.hash.split("?")[0] + (next.size > 0 ? `?${next}` : ""));
    redraw((round) => round + 1);
  };
  route.value;
  return [query().get(name) ?? "", set];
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
export function linkOfKind(
  apiVersion: string,
  kind: string,
  namespace: string,
  name: string,
): string | undefined {
  const resource = findKind(apiVersion, kind);
  return resource && objectLink(resource, resource.namespaced ? namespace : "", name);
}

export function linkTo({ apiVersion, kind, namespace, name }: Reference, tab = ""): string | undefined {
  const link = linkOfKind(apiVersion, kind, namespace, name);
  return link && tab ? `${link}/${tab}` : link;
}

export function resourceOf(route: { group: string; name: string }): Resource | undefined {
  return find(route.group, route.name);
}
