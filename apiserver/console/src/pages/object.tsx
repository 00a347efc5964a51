// One object: summary, pods, logs, a terminal, and YAML.

import type { ComponentChildren } from "preact";
import { lazy, Suspense } from "preact/compat";
import { useState } from "preact/hooks";
import { withQuery } from "../api/client";
import { pathOf, plural, resources, type Resource } from "../api/discovery";
import { useFeed } from "../api/feeds";
import { PODS } from "../api/paths";
import { Actions } from "../parts/actions";
import { Logs } from "../parts/logs";
import { ResourceTable } from "../parts/resource-table";
import { listLink, objectLink, resourceOf, type Route } from "../route";
import { at } from "../time";
import { Summary } from "./summary";

const Terminal = lazy(() => import("../parts/terminal"));
const Yaml = lazy(() => import("../parts/yaml"));

type ObjectRoute = Extract<Route, { page: "object" }>;

export function ObjectPage({ route }: { route: ObjectRoute }) {
  const resource = resourceOf(route);
  if (!resource) return resources.value.length > 0 ? <p class="empty">This cluster doesn't serve {route.name}.</p> : null;
  return <Known route={route} resource={resource} />;
}

function Known({ route, resource }: { route: ObjectRoute; resource: Resource }) {
  const list = pathOf(resource, route.namespace);
  const feed = useFeed(withQuery(list, { fieldSelector: `metadata.name=${route.object}` }), "object");
  const object = feed.sorted[0]?.object;
  const podsPath = object && podsOf(resource, object);
  const isPod = resource.group === "" && resource.name === "pods";
  const tabs = [
    ["", "Summary"],
    podsPath && ["pods", "Pods"],
    (isPod || podsPath) && resource.name !== "nodes" && ["logs", "Logs"],
    isPod && ["terminal", "Terminal"],
    ["yaml", "YAML"],
  ].filter(Boolean) as [string, string][];

  let body: ComponentChildren;
  if (!object) {
    const gone = at.value ? "didn't exist at this time." : "doesn't exist.";
    body = feed.complete ? <p class="empty">{feed.error?.message ?? `${route.object} ${gone}`}</p> : null;
  } else if (route.tab === "pods" && podsPath) {
    const pods = { group: "", version: "v1", name: "pods", kind: "Pod", namespaced: true };
    body = <ResourceTable resource={pods} path={podsPath} withNamespace={!route.namespace} />;
  } else if (route.tab === "logs") body = isPod ? <Logs pod={object} /> : <LogsOfOne path={podsPath!} />;
  else if (route.tab === "terminal") body = <Terminal pod={object} />;
  else if (route.tab === "yaml") body = <Yaml object={object} />;
  else body = <Summary resource={resource} object={object} />;

  return (
    <section class="page fill">
      <header class="page-head object-head">
        <p class="crumbs">
          <a href={listLink(resource.group, resource.name)}>{plural(resource)}</a>
          {route.namespace && <span> in {route.namespace}</span>}
        </p>
        <h1>{route.object}</h1>
        {object && !at.value && <Actions resource={resource} object={object} />}
      </header>
      <nav class="tabs" aria-label="Views">
        {tabs.map(([tab, title]) => (
          <a
            key={tab}
            href={objectLink(resource, route.namespace, route.object, tab)}
            aria-current={route.tab === tab ? "page" : undefined}
          >
            {title}
          </a>
        ))}
      </nav>
      <div class="tab-body">
        <Suspense fallback={<p class="quiet">Loading…</p>}>{body}</Suspense>
      </div>
    </section>
  );
}

/** The list of pods that belong to an object, if it has any. */
function podsOf(resource: Resource, object: any): string | undefined {
  const namespace = object.metadata.namespace;
  if (resource.name === "nodes" && !resource.group) {
    return withQuery(PODS, { fieldSelector: `spec.nodeName=${object.metadata.name}` });
  }
  const selector = object.spec?.selector;
  if (!selector || !namespace || (resource.group !== "" && !["apps", "batch"].includes(resource.group))) return;
  if (resource.name === "persistentvolumeclaims") return;
  const labels = selectorText(selector);
  return labels && withQuery(`/api/v1/namespaces/${namespace}/pods`, { labelSelector: labels });
}

export function selectorText(selector: any): string {
  const labels = selector.matchLabels ?? (selector.matchExpressions ? {} : selector);
  const parts = Object.entries(labels).map(([key, value]) => `${key}=${value}`);
  for (const { key, operator, values } of selector.matchExpressions ?? []) {
    if (operator === "Exists") parts.push(key);
    else if (operator === "DoesNotExist") parts.push(`!${key}`);
    else parts.push(`${key} ${operator === "In" ? "in" : "notin"} (${values.join(",")})`);
  }
  return parts.join(",");
}

function LogsOfOne({ path }: { path: string }) {
  const feed = useFeed(path, "object");
  const [chosen, choose] = useState("");
  const pods = feed.sorted;
  const pod = pods.find((item) => item.name === chosen) ?? pods[0];
  if (!pod) return <p class="empty">{feed.complete ? "It has no pods." : "Loading…"}</p>;
  return (
    <Logs
      key={pod.key}
      pod={pod.object}
      choice={
        <select aria-label="Pod" value={pod.name} onChange={(event) => choose(event.currentTarget.value)}>
          {pods.map((item) => (
            <option key={item.key}>{item.name}</option>
          ))}
        </select>
      }
    />
  );
}
