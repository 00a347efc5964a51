// An object at a glance: first what only its kind has, then what all have, and what happened to it.

import { Fragment, type ComponentChildren } from "preact";
import { useState } from "preact/hooks";
import { send, withQuery } from "../api/client";
import { entriesOf, isMadeFor } from "../activity";
import { pathOf, type Resource } from "../api/discovery";
import { useFeed } from "../api/feeds";
import { EVENTS } from "../api/paths";
import { useMay } from "../api/rights";
import { healthOf } from "../health";
import { ActivityList } from "../parts/activity-list";
import { Name } from "../parts/name";
import { PodMarks } from "../parts/pod-marks";
import { Age, isNothing, Share } from "../parts/resource-table";
import { linkOfKind, objectLink } from "../route";
import { NARROW } from "../settings";
import { at, dateTime } from "../time";
import { bytes, cores, quantity, useNodeUsage, usePodUsage } from "../usage";
import { selectorText } from "./object";

export function Summary({ resource, object }: { resource: Resource; object: any }) {
  const kind = `${resource.group}/${resource.name}`;
  return (
    <div class="with-activity">
      <div class="summary">
        <OfItsKind kind={kind} resource={resource} object={object} />
        <Conditions conditions={object.status?.conditions} />
        <About object={object} />
      </div>
      <Recent resource={resource} object={object} />
    </div>
  );
}

function OfItsKind({ kind, resource, object }: { kind: string; resource: Resource; object: any }) {
  switch (kind) {
    case "apps/deployments":
      return <Rollout deployment={object} />;
    case "/pods":
      return <Pod pod={object} />;
    case "/nodes":
      return <Node node={object} />;
    case "/services":
      return <Service service={object} />;
    case "apps/statefulsets":
    case "apps/daemonsets":
    case "apps/replicasets":
      return <Replicas kind={resource.kind} object={object} />;
    case "networking.k8s.io/ingresses":
      return <Ingress ingress={object} />;
    case "/configmaps":
    case "/secrets":
      return <Data object={object} secret={kind === "/secrets"} />;
    default:
      return <Printed resource={resource} object={object} />;
  }
}

function usePrinted(resource: Parameters<typeof pathOf>[0], { metadata: { namespace, name } }: any) {
  const feed = useFeed(withQuery(pathOf(resource, namespace), { fieldSelector: `metadata.name=${name}` }), "table");
  return { feed, cells: feed.sorted[0]?.cells ?? [] };
}

/** The columns of `kubectl get -o wide`, which every kind has, custom ones included. */
function Printed({ resource, object }: { resource: Resource; object: any }) {
  const { feed, cells } = usePrinted(resource, object);
  const facts = feed.columns
    .map((column, place) => [column.name, cells[place]] as const)
    .filter(([column, cell]) => column !== "Name" && column !== "Age" && !isNothing(cell));
  if (facts.length === 0) return null;
  return (
    <Part title="Status">
      <dl class="facts">
        {facts.map(([column, cell]) => (
          <Fragment key={column}>
            <dt>{column}</dt>
            <dd>
              {column === "Status" || column === "Phase" ? (
                <span class={`state ${healthOf(String(cell))}`}>{cell}</span>
              ) : (
                String(cell)
              )}
            </dd>
          </Fragment>
        ))}
      </dl>
    </Part>
  );
}

/** Events about the object, and for workloads about all that they made. */
function Recent({ resource, object }: { resource: Resource; object: any }) {
  const { namespace, uid, name } = object.metadata;
  const workload = ["apps", "batch"].includes(resource.group);
  let about: string | undefined = `involvedObject.uid=${uid}`;
  if (workload) about = undefined;
  // Nodes report Events about themselves without knowing their uid.
  else if (resource.name === "nodes") about = `involvedObject.kind=Node,involvedObject.name=${name}`;
  const list = namespace ? `/api/v1/namespaces/${namespace}/events` : EVENTS;
  const feed = useFeed(withQuery(list, { fieldSelector: about }), "events", true);
  const until = at.value?.time ?? Infinity;
  const entries = entriesOf(feed)
    .filter((entry) => entry.time <= until && (!workload || isMadeFor(name, entry.about!.name)))
    .sort((a, b) => b.time - a.time);
  return (
    <aside class="activity" aria-labelledby="activity">
      <header>
        <h2 id="activity">Activity</h2>
      </header>
      {feed.complete && entries.length === 0 && <p class="quiet">{feed.error?.message ?? "No Events within the last hour."}</p>}
      <ActivityList entries={entries} of={name} />
    </aside>
  );
}
function Part({ title, children }: { title: string; children: ComponentChildren }) {
  return (
    <section class="part">
      <h2>{title}</h2>
      {children}
    </section>
  );
}

const REVISION = "deployment.kubernetes.io/revision";

/** Old and new ReplicaSets with their pods, as the new one takes over. */
function Rollout({ deployment }: { deployment: any }) {
  const { namespace, name, uid } = deployment.metadata;
  const selected = { labelSelector: selectorText(deployment.spec.selector) };
  const feed = useFeed(withQuery(`/apis/apps/v1/namespaces/${namespace}/replicasets`, selected), "object");
  const pods = useFeed(withQuery(`/api/v1/namespaces/${namespace}/pods`, selected), "table");
  const [failed, fail] = useState("");
  const sets = feed.sorted
    .map((item) => item.object)
    .filter((set) => set.metadata.ownerReferences?.some((owner: any) => owner.uid === uid))
    .sort((a, b) => Number(b.metadata.annotations?.[REVISION]) - Number(a.metadata.annotations?.[REVISION]));
  const wanted = deployment.spec.replicas ?? 1;
  const { updatedReplicas = 0, availableReplicas = 0, replicas = 0 } = deployment.status ?? {};
  const seen = deployment.status?.observedGeneration >= deployment.metadata.generation;
  const done = seen && updatedReplicas === wanted && availableReplicas === wanted && replicas === wanted;
  const mayChange = useMay("patch", { group: "apps", name: "deployments" }, deployment);
  const failing = pods.sorted.filter((pod) => pod.health === "failing").length;
  const rollBack = (set: any) => {
    const template = structuredClone(set.spec.template);
    delete template.metadata.labels["pod-template-hash"];
    const change = [{ op: "replace", path: "/spec/template", value: template }];
    const target = `/apis/apps/v1/namespaces/${namespace}/deployments/${name}`;
    send("PATCH", target, change, "application/json-patch+json").then(
      () => fail(""),
      (error) => fail(error.message),
    );
  };
  return (
    <Part title="Rollout">
      <p class={`rollout-state state ${done ? "ok" : "pending"}`} role="status">
        {done
          ? `Complete: ${wanted} of ${wanted} updated and available`
          : `In progress: ${updatedReplicas} of ${wanted} updated, ${availableReplicas} available`}
        {failing > 0 && <span class="problem">, {failing} failing</span>}
      </p>
      {failed && <p class="problem">{failed}</p>}
      <table class="rollout">
        <tbody>
          {sets.slice(0, 6).map((set, index) => {
            const { replicas = 0, readyReplicas = 0 } = set.status ?? {};
            return (
              <tr key={set.metadata.uid}>
                <th>Revision {set.metadata.annotations?.[REVISION] ?? "?"}</th>
                <td>
                  <PodMarks
                    pods={pods.sorted.filter((pod) => pod.owner === `ReplicaSet/${set.metadata.name}`)}
                    width={NARROW.matches ? 100 : 280}
                  />
                </td>
                <td class="figure">
                  {readyReplicas}/{replicas}
                </td>
                <td class="images">{set.spec.template.spec.containers.map((container: any) => container.image).join(", ")}</td>
                <td>
                  <Age since={Date.parse(set.metadata.creationTimestamp)} />
                </td>
                <td>
                  {index > 0 && !at.value && mayChange && (
                    <button type="button" onClick={() => rollBack(set)}>
                      Roll back
                    </button>
                  )}
                </td>
              </tr>
            );
          })}
        </tbody>
      </table>
    </Part>
  );
}

function Replicas({ kind, object }: { kind: string; object: any }) {
  const { namespace, name } = object.metadata;
  const selected = { labelSelector: selectorText(object.spec.selector) };
  const pods = useFeed(withQuery(`/api/v1/namespaces/${namespace}/pods`, selected), "table");
  const status = object.status ?? {};
  const all = object.spec.replicas ?? status.desiredNumberScheduled ?? 0;
  const ready = status.readyReplicas ?? status.numberReady ?? 0;
  const updated = status.updatedReplicas ?? status.updatedNumberScheduled;
  return (
    <Part title="Pods">
      <p>
        <Share parts={[ready, all]} /> ready
        {updated !== undefined && <span class="quiet">, {updated} updated</span>}
      </p>
      <PodMarks pods={pods.sorted.filter((pod) => pod.owner === `${kind}/${name}`)} width={NARROW.matches ? 330 : 600} />
    </Part>
  );
}

function Pod({ pod }: { pod: any }) {
  const usage = usePodUsage(pod.metadata.namespace, pod.metadata.name, pod.spec.nodeName);
  const { feed, cells } = usePrinted({ group: "", version: "v1", name: "pods", namespaced: true }, pod);
  // Says more than the phase: `CrashLoopBackOff` is `Running` there.
  const status = String(cells[feed.column("Status")] ?? pod.status?.phase ?? "");
  const statuses = [...(pod.status?.initContainerStatuses ?? []), ...(pod.status?.containerStatuses ?? [])];
  const containers = [...(pod.spec.initContainers ?? []), ...pod.spec.containers];
  const sum = (kind: "requests" | "limits", name: string) =>
    pod.spec.containers.reduce((sum: number, one: any) => sum + quantity(one.resources?.[kind]?.[name]), 0);
  return (
    <>
      <Part title="Status">
        <dl class="facts">
          <dt>Status</dt>
          <dd>
            <span class={`state ${healthOf(status)}`}>{status}</span>
            {pod.status?.message && <span class="quiet"> {pod.status.message}</span>}
          </dd>
          <dt>Node</dt>
          <dd>
            {pod.spec.nodeName ? (
              <a href={objectLink({ group: "", name: "nodes" }, "", pod.spec.nodeName)}>{pod.spec.nodeName}</a>
            ) : (
              "none yet"
            )}
          </dd>
          <dt>Address</dt>
          <dd>{pod.status?.podIP ?? "none yet"}</dd>
          {usage && (
            <>
              <dt>CPU</dt>
              <dd>
                <Used used={usage.cpu} of={sum("limits", "cpu") || sum("requests", "cpu")} show={cores} />
              </dd>
              <dt>Memory</dt>
              <dd>
                <Used used={usage.memory} of={sum("limits", "memory") || sum("requests", "memory")} show={bytes} />
              </dd>
            </>
          )}
        </dl>
      </Part>
      <Part title="Containers">
        <table class="containers">
          <thead>
            <tr>
              <th>Name</th>
              <th>State</th>
              <th>Restarts</th>
              <th>Image</th>
            </tr>
          </thead>
          <tbody>
            {containers.map((container) => {
              const status = statuses.find(({ name }) => name === container.name);
              const [state = "pending", detail] = Object.entries<any>(status?.state ?? {})[0] ?? [];
              const word = state === "running" ? (status.ready ? "Running" : "Running, not ready") : (detail?.reason ?? state);
              return (
                <tr key={container.name}>
                  <th>{container.name}</th>
                  <td>
                    <span class={`state ${healthOf(word)}`}>{word}</span>
                    {detail?.message && <span class="quiet"> {detail.message}</span>}
                  </td>
                  <td class="figure">{status?.restartCount ?? 0}</td>
                  <td class="images">{container.image}</td>
                </tr>
              );
            })}
          </tbody>
        </table>
      </Part>
    </>
  );
}

function Used({ used, of, show }: { used: number | undefined; of: number; show: (value: number) => string }) {
  if (used === undefined) return <span class="quiet">{of > 0 ? show(of) : "…"}</span>;
  return (
    <span class="used">
      {of > 0 && <meter min={0} max={of} high={of * 0.9} optimum={0} value={used} />}
      {show(used)}
      {of > 0 && <span class="quiet"> of {show(of)}</span>}
    </span>
  );
}

function Node({ node }: { node: any }) {
  const name = node.metadata.name;
  const usage = useNodeUsage([name])(name);
  const allocatable = node.status?.allocatable ?? {};
  const info = node.status?.nodeInfo ?? {};
  return (
    <Part title="Machine">
      <dl class="facts">
        <dt>CPU</dt>
        <dd>
          <Used used={usage?.cpu} of={quantity(allocatable.cpu)} show={cores} />
        </dd>
        <dt>Memory</dt>
        <dd>
          <Used used={usage?.memory} of={quantity(allocatable.memory)} show={bytes} />
        </dd>
        <dt>Addresses</dt>
        <dd>{(node.status?.addresses ?? []).map((address: any) => address.address).join(", ")}</dd>
        <dt>Version</dt>
        <dd>
          {[info.kubeletVersion, info.containerRuntimeVersion].filter(Boolean).join(", ")}
        </dd>
        <dt>System</dt>
        <dd>
          {[info.osImage, info.kernelVersion].filter(Boolean).join(", ")}
        </dd>
        {node.spec.taints && (
          <>
            <dt>Taints</dt>
            <dd>{node.spec.taints.map(({ key, value, effect }: any) => `${key}${value ? `=${value}` : ""}:${effect}`).join(", ")}</dd>
          </>
        )}
      </dl>
    </Part>
  );
}

function Service({ service }: { service: any }) {
  const { namespace, name } = service.metadata;
  const path = withQuery(`/apis/discovery.k8s.io/v1/namespaces/${namespace}/endpointslices`, {
    labelSelector: `kubernetes.io/service-name=${name}`,
  });
  const slices = useFeed(path, "object");
  const endpoints = slices.sorted.flatMap(({ object }) => object.endpoints ?? []);
  const { spec } = service;
  return (
    <>
      <Part title="Access">
        <dl class="facts">
          <dt>DNS name</dt>
          <dd>
            <code>
              {name}.{namespace}.svc
            </code>
          </dd>
          <dt>Address</dt>
          <dd>{spec.clusterIP ?? spec.externalName}</dd>
          <dt>Ports</dt>
          <dd>
            {(spec.ports ?? []).map((port: any) => (
              <div key={port.port}>
                {port.name ? `${port.name}: ` : ""}
                {port.port}/{port.protocol} → {port.targetPort}
                {port.nodePort && `, node port ${port.nodePort}`}
              </div>
            ))}
          </dd>
        </dl>
      </Part>
      <Part title="Endpoints">
        {endpoints.length === 0 && <p class="quiet">This Service has no endpoints.</p>}
        <table class="endpoints">
          <tbody>
            {endpoints.slice(0, 100).map((endpoint: any) => {
              const target = endpoint.targetRef;
              const ready = endpoint.conditions?.ready !== false;
              return (
                <tr key={endpoint.addresses[0]}>
                  <td>
                    <span class={`state ${ready ? "ok" : "pending"}`}>{endpoint.addresses[0]}</span>
                  </td>
                  <td>{target && <Name name={target.name} link={linkOfKind("v1", target.kind, target.namespace, target.name)} />}</td>
                  <td>{endpoint.nodeName && <Name name={endpoint.nodeName} link={objectLink({ group: "", name: "nodes" }, "", endpoint.nodeName)} />}</td>
                </tr>
              );
            })}
          </tbody>
        </table>
      </Part>
    </>
  );
}

function Ingress({ ingress }: { ingress: any }) {
  const { spec, status, metadata } = ingress;
  const backend = ({ service }: any = {}) =>
    service && (
      <>
        <a href={objectLink({ group: "", name: "services" }, metadata.namespace, service.name)}>{service.name}</a>:
        {service.port?.name ?? service.port?.number}
      </>
    );
  const addresses = (status?.loadBalancer?.ingress ?? []).map(({ ip, hostname }: any) => ip ?? hostname);
  return (
    <Part title="Rules">
      <table>
        <tbody>
          {(spec.rules ?? []).flatMap(({ host, http }: any) =>
            (http?.paths ?? []).map((path: any) => (
              <tr key={`${host} ${path.path}`}>
                <th>
                  {host ?? "all hosts"}
                  {path.path ?? "/"}
                </th>
                <td>{backend(path.backend)}</td>
              </tr>
            )),
          )}
          {spec.defaultBackend && (
            <tr>
              <th>everything else</th>
              <td>{backend(spec.defaultBackend)}</td>
            </tr>
          )}
        </tbody>
      </table>
      <p class="quiet">{addresses.length > 0 ? `Reached at ${addresses.join(", ")}` : "It has no address yet."}</p>
    </Part>
  );
}

/** For these conditions, `False` is good. */
const BAD_WHEN_TRUE = /(Pressure|Unavailable|Failure|Terminating|Failed|Disrupted|Stalled)$/;

function Conditions({ conditions }: { conditions?: any[] }) {
  if (!conditions?.length) return null;
  return (
    <Part title="Conditions">
      <table class="conditions">
        <tbody>
          {conditions.map(({ type, status, reason, message, lastTransitionTime }) => {
            const good = (status === "True") !== BAD_WHEN_TRUE.test(type);
            return (
              <tr key={type}>
                <th>
                  <span class={`state ${status === "Unknown" ? "failing" : good ? "ok" : "pending"}`}>{type}</span>
                </th>
                <td>{status}</td>
                <td class="quiet">{lastTransitionTime && <Age since={Date.parse(lastTransitionTime)} />}</td>
                <td>
                  {reason} <span class="quiet">{message}</span>
                </td>
              </tr>
            );
          })}
        </tbody>
      </table>
    </Part>
  );
}

function Data({ object, secret }: { object: any; secret: boolean }) {
  const [shown, show] = useState(!secret);
  const texts = Object.entries<string>(object.data ?? {}).map(([key, value]) => [key, secret ? decoded(value) : value] as const);
  const entries = [...texts, ...Object.entries<string>(object.binaryData ?? {}).map(([key, value]) => [key, decoded(value)] as const)];
  return (
    <Part title="Data">
      {entries.length === 0 && <p class="quiet">There is no data in it.</p>}
      {secret && entries.length > 0 && (
        <button type="button" onClick={() => show(!shown)}>
          {shown ? "Hide values" : "Show values"}
        </button>
      )}
      {entries.map(([key, value]) => (
        <details key={key} open={shown && entries.length < 4}>
          <summary>
            <code>{key}</code>
          </summary>
          <pre>{shown ? value || <i class="none">empty</i> : "••••••••"}</pre>
        </details>
      ))}
    </Part>
  );
}

function decoded(value: string): string {
  const data = Uint8Array.from(atob(value), (character) => character.charCodeAt(0));
  try {
    return new TextDecoder("utf-8", { fatal: true }).decode(data);
  } catch {
    return `${data.length} bytes`;
  }
}

function About({ object }: { object: any }) {
  const { metadata } = object;
  return (
    <Part title="About">
      <dl class="facts">
        <dt>Created</dt>
        <dd>
          {dateTime(Date.parse(metadata.creationTimestamp))} (<Age since={Date.parse(metadata.creationTimestamp)} /> ago)
        </dd>
        {metadata.ownerReferences?.map((owner: any) => (
          <Fragment key={owner.uid}>
            <dt>Controlled by</dt>
            <dd>
              {owner.kind}{" "}
              <a href={linkOfKind(owner.apiVersion, owner.kind, metadata.namespace ?? "", owner.name)}>{owner.name}</a>
            </dd>
          </Fragment>
        ))}
        <Pairs title="Labels" of={metadata.labels} />
        <Pairs title="Annotations" of={metadata.annotations} />
      </dl>
    </Part>
  );
}

function Pairs({ title, of = {} }: { title: string; of?: Record<string, string> }) {
  const pairs = Object.entries(of).filter(([key]) => !key.endsWith("last-applied-configuration"));
  if (pairs.length === 0) return null;
  return (
    <>
      <dt>{title}</dt>
      <dd>
        {pairs.map(([key, value]) => (
          <span class="pair" key={key} title={`${key}=${value}`}>
            {key}
            {value && <b>{value}</b>}
          </span>
        ))}
      </dd>
    </>
  );
}
