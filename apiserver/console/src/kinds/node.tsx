import type { Node } from "../api/objects";
import { bytes, cores, quantity, useUsage } from "../usage";
import { Part, Used } from "./parts";

export function NodeSummary({ node }: { node: Node }) {
  const name = node.metadata.name;
  const usage = useUsage(name);
  const allocatable = node.status?.allocatable ?? {};
  const info = node.status?.nodeInfo;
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
