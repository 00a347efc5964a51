// The whole cluster on one page: the store, the control plane, nodes with their pods, workloads, and recent activity.
// Parts that the user may not see are left out.

import { useMemo, useState, useLayoutEffect, useRef } from "preact/hooks";
import { connected, useFeed, type Item } from "../api/feeds";
import { API_SERVERS, LEASES, NODES, PODS } from "../api/paths";
import { leadership, shortHolder, useActivity, type Leadership } from "../activity";
import { fraction } from "../health";
import { ActivityList } from "../parts/activity-list";
import { PodMarks } from "../parts/pod-marks";
import { Placement, RANK, type Place } from "../placement";
import { Share } from "../parts/resource-table";
import { Store, useStore } from "../parts/store";
import { objectLink } from "../route";
import { namespace } from "../settings";
import { standsStill, withDeadServers, type StoreHealth } from "../store-health";
import { at, duration, shownTime } from "../time";
import { bytes, useNodeUsage } from "../usage";
import { count } from "../words";

const RECENT = 60;

export function Overview() {
  const view = useStore();
  const store = at.value === null ? view.store : undefined;
  // Without writes or without a connection, the objects still say what was true before.
  const outdated = at.value === null && (!connected.value || (!!store && (!view.current || standsStill(store))));
  return (
    <div class="with-activity">
      <h1 class="hidden">Overview</h1>
      <div class={`panels ${outdated ? "outdated" : ""}`}>
        <Store view={view} />
        {outdated && (
          <p class="panel problem" role="status">
            The present state of the cluster is unknown. What follows is the last known one.
          </p>
        )}
        <ControlPlane store={store} />
        <Workloads />
        <Nodes />
      </div>
      <RecentActivity />
    </div>
  );
}

function ControlPlane({ store }: { store?: StoreHealth }) {
  const leases = useFeed(LEASES, "object");
  const slices = useFeed(API_SERVERS, "object");
  const leaders = leases.sorted.flatMap((item) => leadership(item.object) ?? []);
  const listed = slices.sorted.flatMap(({ object }) => {
    const port = object.ports?.[0]?.port ?? 6443;
    return (object.endpoints ?? []).flatMap((endpoint: any) =>
      endpoint.addresses.map((address: string) => ({
        address: `${address}:${port}`,
        ready: endpoint.conditions?.ready !== false,
      })),
    );
  });
  const servers = withDeadServers(listed, slices.complete ? store : undefined);
  if (slices.error?.code === 403) return null;
  return (
    <section class="panel" aria-labelledby="control-plane">
      <header>
        <h2 id="control-plane">Control plane</h2>
        {slices.error && <p class="quiet">{slices.error.message}</p>}
      </header>
      <div class="plane">
        <div class="plane-part">
          <h3>API servers</h3>
          <ul>
            {servers.map(({ address, ready }) => (
              <li key={address}>
                <span class={`state ${ready ? "ok" : "failing"}`}>{address}</span>
                {!at.value && address === location.host && <span class="quiet"> this page</span>}
              </li>
            ))}
          </ul>
        </div>
        {leaders.map((leader) => (
          <Leader key={leader.role} leader={leader} />
        ))}
      </div>
    </section>
  );
}

function Leader({ leader }: { leader: Leadership }) {
  const silent = shownTime.value - leader.renewed;
  const gone = !leader.holder || silent > leader.patience;
  return (
    <div class="plane-part leader" data-role={leader.role} data-holder={leader.holder}>
      <h3>{leader.role}</h3>
      <p class="holder">
        <span class={`state ${gone ? "failing" : "ok"}`}>{shortHolder(leader.holder) || "nobody"}</span>
      </p>
      <p class="quiet">
        {gone
          ? `no sign of life for ${duration(silent)}`
          : `leader for ${duration(shownTime.value - leader.since)}`}
        {!gone && leader.changes > 0 && `, ${count(leader.changes, "change")} so far`}
      </p>
    </div>
  );
}

const EMPTY: Place = { pods: [], worst: 3 };

function Nodes() {
  const nodes = useFeed(NODES, "table");
  const pods = useFeed(namespace.value ? `/api/v1/namespaces/${namespace.value}/pods` : PODS, "table");
  const [nodeChanges, podChanges] = [nodes.changes.value, pods.changes.value];

  const [placement] = useState(() => new Placement());
  const { ranked, most, unplaced, counts } = useMemo(() => {
    placement.follow(pods);
    // Failing ones first; the others keep their places.
    const ranks: Item[][] = Array.from({ length: 16 }, () => []);
    let most = 1;
    for (const node of nodes.sorted) {
      const { pods, worst } = placement.nodes.get(node.name) ?? EMPTY;
      ranks[RANK[node.health] * 4 + worst]!.push(node);
      most = Math.max(most, pods.length);
    }
    // While nodes are still being listed, their pods wait. Pods of nodes that are gone show.
    const elsewhere = nodes.complete
      ? [...placement.nodes].filter(([node]) => !nodes.items.has(`/${node}`)).map(([, place]) => place)
      : [placement.nodes.get("<none>") ?? EMPTY];
    return { ranked: ranks.flat(), most, unplaced: elsewhere.flatMap((place) => place.pods), counts: placement.counts };
  }, [nodes, pods, nodeChanges, podChanges]);

  const ready = ranked.filter((node) => node.health !== "failing").length;
  if (pods.error?.code === 403) {
    return (
      <p class="panel">
        {namespace.value
          ? `You may not list pods in the namespace ${namespace.value}.`
          : "You may not list pods in all namespaces. Enter one of yours at the top of the page."}
      </p>
    );
  }
  const withNodes = nodes.error?.code !== 403;
  return (
    <section class="panel nodes" aria-labelledby="nodes">
      <header>
        <h2 id="nodes">{withNodes ? "Nodes" : "Pods"}</h2>
        <p class="counts">
          {withNodes && (
            <span class={`state ${ready < ranked.length ? "failing" : "ok"}`}>
              {ready.toLocaleString()} of {ranked.length.toLocaleString()} ready
            </span>
          )}
          <span>
            <b>{pods.items.size.toLocaleString()}</b> {pods.items.size === 1 ? "pod" : "pods"}
          </span>
          {counts.pending > 0 && <span class="state pending">{counts.pending.toLocaleString()} pending</span>}
          {counts.failing > 0 && <span class="state failing">{counts.failing.toLocaleString()} failing</span>}
        </p>
      </header>
      {withNodes && (nodes.error ?? pods.error) && <p class="problem">{(nodes.error ?? pods.error)!.message}</p>}
      {unplaced.length > 0 && (
        <div class="card unplaced">
          {withNodes && <h3>Not scheduled</h3>}
          <PodMarks pods={unplaced.slice(0, 600)} width={560} />
        </div>
      )}
      <Cards nodes={ranked} most={most} placement={placement} />
    </section>
  );
}

const CARD_WIDTH = 176;
const GAP = 8;

/** Only the nodes on the screen are drawn, all as high as the one with `most` pods needs. */
function Cards({ nodes, most, placement }: { nodes: Item[]; most: number; placement: Placement }) {
  const box = useRef<HTMLDivElement>(null);
  const [view, setView] = useState({ width: 800, top: 0, bottom: 1200 });
  useLayoutEffect(() => {
    const scroller = box.current!.closest("main")!;
    const look = () => {
      const [here, there] = [box.current!.getBoundingClientRect(), scroller.getBoundingClientRect()];
      const top = Math.floor((there.top - here.top) / 200) * 200;
      setView((before) => {
        const next = { width: Math.floor(here.width), top, bottom: top + there.height + 400 };
        return before.width === next.width && before.top === next.top && before.bottom === next.bottom ? before : next;
      });
    };
    look();
    const observer = new ResizeObserver(look);
    observer.observe(scroller);
    observer.observe(box.current!);
    scroller.addEventListener("scroll", look, { passive: true });
    return () => {
      observer.disconnect();
      scroller.removeEventListener("scroll", look);
    };
  }, []);
  const across = Math.max(1, Math.floor((view.width + GAP) / (CARD_WIDTH + GAP)));
  const width = Math.floor((view.width + GAP) / across) - GAP;
  const perRow = Math.floor((width - 24 - 3) / 6);
  const height = 62 + Math.ceil(most / perRow) * 23;
  const rows = Math.ceil(nodes.length / across);
  const first = Math.max(0, Math.floor((view.top - 200) / (height + GAP)));
  const last = Math.min(rows, Math.ceil(view.bottom / (height + GAP)));
  const shown = nodes.slice(first * across, last * across);
  const usage = useNodeUsage(shown.map((node) => node.name));
  return (
    <div class="cards" ref={box} style={{ height: `${rows * (height + GAP)}px` }}>
      {shown.map((node, index) => {
        const { health } = node;
        const { pods } = placement.nodes.get(node.name) ?? EMPTY;
        const place = first * across + index;
        const used = usage(node.name);
        return (
          <a
            key={node.name}
            class={`card ${health}`}
            href={objectLink({ group: "", name: "nodes" }, "", node.name)}
            style={{
              width: `${width}px`,
              height: `${height}px`,
              transform: `translate(${(place % across) * (width + GAP)}px, ${Math.floor(place / across) * (height + GAP)}px)`,
            }}
          >
            <h3>{node.name}</h3>
            <PodMarks pods={pods} width={width - 24} />
            <p class="quiet">
              {health === "failing" || health === "pending" ? (
                <span class={`state ${health}`}>{String(node.cells[1])}</span>
              ) : used ? (
                `${used.cpu === undefined ? "" : `${used.cpu.toFixed(2)} CPU  `}${bytes(used.memory)}`
              ) : (
                count(pods.length, "pod")
              )}
            </p>
          </a>
        );
      })}
    </div>
  );
}

const KINDS = [
  { group: "apps", name: "deployments" },
  { group: "apps", name: "statefulsets" },
  { group: "apps", name: "daemonsets" },
];
const MOST_WORKLOADS = 36;

/** Those that aren't complete come first; of many, the others are only counted. */
function Workloads() {
  const space = namespace.value ? `/namespaces/${namespace.value}` : "";
  const deployments = useFeed(`/apis/apps/v1${space}/deployments`, "table");
  const statefulSets = useFeed(`/apis/apps/v1${space}/statefulsets`, "table");
  const daemonSets = useFeed(`/apis/apps/v1${space}/daemonsets`, "table");
  const workloads = [deployments, statefulSets, daemonSets].flatMap((feed, kind) => {
    const place = (name: string) => feed.column(name);
    const [ready, desired] = [place("Ready"), place("Desired")];
    return feed.sorted.map((item) => {
      // DaemonSets print two numbers.
      const parts = fraction(item.cells[ready]) ?? [Number(item.cells[ready]), Number(item.cells[desired])];
      return { item, resource: KINDS[kind]!, parts: parts as [number, number], complete: parts[0] >= parts[1] };
    });
  });
  const incomplete = workloads.filter((workload) => !workload.complete);
  const shown = [...incomplete, ...workloads.filter((workload) => workload.complete)].slice(0, MOST_WORKLOADS);
  if (workloads.length === 0) return null;
  return (
    <section class="panel" aria-labelledby="workloads">
      <header>
        <h2 id="workloads">Workloads</h2>
        <p class="counts">
          <span class={`state ${incomplete.length > 0 ? "pending" : "ok"}`}>
            {(workloads.length - incomplete.length).toLocaleString()} of {workloads.length.toLocaleString()} ready
          </span>
        </p>
      </header>
      <ul class="workloads">
        {shown.map(({ item, resource, parts }) => (
          <li key={`${resource.name} ${item.key}`}>
            <a href={objectLink(resource, item.namespace, item.name)} title={`${resource.name}, ${item.namespace}`}>
              {item.name}
              {!namespace.value && <span class="quiet"> {item.namespace}</span>}
            </a>
            <Share parts={parts} />
          </li>
        ))}
      </ul>
      {workloads.length > shown.length && (
        <p class="quiet">and {(workloads.length - shown.length).toLocaleString()} more</p>
      )}
    </section>
  );
}

function RecentActivity() {
  const { entries, error } = useActivity(RECENT);
  if (error?.code === 403) return null;
  return (
    <aside class="activity" aria-labelledby="activity">
      <header>
        <h2 id="activity">Activity</h2>
        <a href="#/activity">All</a>
      </header>
      {error && <p class="quiet">{error.message}</p>}
      <ActivityList entries={entries} />
    </aside>
  );
}
