import { withQuery } from "../api/client";
import { useFeed } from "../api/feeds";
import type { Node, Pod } from "../api/objects";
import { PODS } from "../api/paths";
import { nodeRequest } from "../requests";
import { bytes, cores, quantity, useUsage } from "../usage";
import { Part, Table, Used } from "./parts";

/** These rows are always shown. Other resources get one if the node has any. */
const USUAL = new Map([
  ["cpu", "CPU"],
  ["memory", "Memory"],
  ["pods", "Pods"],
]);

export function NodeSummary({ node }: { node: Node }) {
  return (
    <>
      <Resources node={node} />
      <Machine node={node} />
    </>
  );
}

/** The scheduler goes by requests, so they explain why a pod doesn't fit a node that looks idle. */
function Resources({ node }: { node: Node }) {
  const name = node.metadata.name;
  const usage = useUsage(name);
  const feed = useFeed<Pod>(withQuery(PODS, { fieldSelector: `spec.nodeName=${name}` }), "object");
  const pods = feed.sorted.map(({ object }) => object);
  const allocatable = node.status?.allocatable ?? {};
  const others = Object.keys(allocatable).filter((one) => !USUAL.has(one) && quantity(allocatable[one]) > 0);
  const row = (resource: string) => {
    const total = quantity(allocatable[resource]);
    const show = unitOf(resource);
    const share = (amount: number | undefined) => <Used used={amount} of={total} show={show} short />;
    return [
      USUAL.get(resource) ?? resource,
      feed.error || feed.rest.cut ? (
        <span class="quiet">unknown</span>
      ) : (
        share(feed.complete ? nodeRequest(pods, resource) : undefined)
      ),
      (resource === "cpu" || resource === "memory") && share(usage?.[resource]),
      show(total),
    ];
  };
  return (
    <Part title="Resources">
      <Table
        head={["Resource", "Requested", "Used", "Allocatable"]}
        rows={[...USUAL.keys(), ...others.sort()].map(row)}
        empty=""
      />
      {feed.error && <p class="quiet">{feed.error.message}</p>}
    </Part>
  );
}

function unitOf(resource: string): (amount: number) => string {
  if (resource === "cpu") return cores;
  return /^(memory$|ephemeral-storage$|hugepages-)/.test(resource) ? bytes : String;
}

function Machine({ node }: { node: Node }) {
  const info = node.status?.nodeInfo;
  return (
    <Part title="Machine">
      <dl class="facts">
        <dt>Addresses</dt>
        <dd>{(node.status?.addresses ?? []).map((address) => address.address).join(", ")}</dd>
        <dt>Version</dt>
        <dd>{[info?.kubeletVersion, info?.containerRuntimeVersion].filter(Boolean).join(", ")}</dd>
        <dt>System</dt>
        <dd>{[info?.osImage, info?.kernelVersion].filter(Boolean).join(", ")}</dd>
        {node.spec.taints && (
          <>
            <dt>Taints</dt>
            <dd>
              {node.spec.taints
                .map(({ key, value, effect }) => `${key}${value ? `=${value}` : ""}:${effect}`)
                .join(", ")}
            </dd>
          </>
        )}
      </dl>
    </Part>
  );
}
