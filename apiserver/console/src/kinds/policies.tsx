// Kinds that are rules: roles and their bindings, network policies, quotas and autoscalers.

import type { MetricSpec, MetricStatus } from "kubernetes-types/autoscaling/v2";
import type { NetworkPolicyPeer, NetworkPolicyPort } from "kubernetes-types/networking/v1";
import type { Autoscaler, NetworkPolicy, ResourceQuota, Role, RoleBinding } from "../api/objects";
import { selectorText } from "../api/selectors";
import { quantity } from "../usage";
import { Fact, Part, Table } from "./parts";

export function RoleSummary({ role }: { role: Role }) {
  const rows = (role.rules ?? []).map(
    ({ verbs, apiGroups = [], resources, resourceNames = [], nonResourceURLs }) => [
      (resources ?? nonResourceURLs)?.join(", "),
      apiGroups.map((group) => group || "core").join(", "),
      verbs.join(", "),
      resourceNames.join(", "),
    ],
  );
  const gathered = role.aggregationRule?.clusterRoleSelectors?.map(selectorText).join(" or ");
  return (
    <Part title="Rules">
      {gathered && <p class="quiet">Gathered from the ClusterRoles with {gathered}</p>}
      <Table
        head={["Resources or paths", "API groups", "Verbs", "Only these names"]}
        rows={rows}
        empty="It allows nothing."
      />
    </Part>
  );
}

export function BindingSummary({ binding: { roleRef, subjects = [], metadata } }: { binding: RoleBinding }) {
  return (
    <Part
      title={`Grants ${roleRef.kind} ${roleRef.name} ${metadata.namespace ? `in ${metadata.namespace}` : "everywhere"} to`}
    >
      <Table
        head={["Kind", "Name", "Namespace"]}
        rows={subjects.map(({ kind, name, namespace }) => [kind, name, namespace])}
        empty="Nobody."
      />
    </Part>
  );
}

export function NetworkPolicySummary({ policy: { spec, metadata } }: { policy: NetworkPolicy }) {
  const pods = (selector: string) => (selector ? `pods with ${selector}` : "all pods");
  const peer = ({ ipBlock, podSelector, namespaceSelector }: NetworkPolicyPeer) => {
    if (ipBlock) return ipBlock.cidr + (ipBlock.except?.length ? ` except ${ipBlock.except.join(", ")}` : "");
    const namespaces = selectorText(namespaceSelector);
    return `${pods(selectorText(podSelector))} in ${!namespaceSelector ? metadata.namespace : namespaces ? `namespaces with ${namespaces}` : "all namespaces"}`;
  };
  const port = ({ port, endPort, protocol }: NetworkPolicyPort) =>
    `${port ?? "all"}${endPort ? `–${endPort}` : ""}/${protocol}`;
  const row = (peers: NetworkPolicyPeer[] = [], ports: NetworkPolicyPort[] = []) => [
    peers.map(peer).join("; ") || "anywhere",
    ports.map(port).join(", ") || "all",
  ];
  const direction = (type: string, head: string, rows: string[][] = []) => (
    <Part title={`${type} of ${pods(selectorText(spec.podSelector))}`}>
      {spec.policyTypes?.includes(type) ? (
        <Table head={[head, "Ports"]} rows={rows} empty="Everything is denied that no other policy allows." />
      ) : (
        <p class="quiet">This policy doesn't restrict it.</p>
      )}
    </Part>
  );
  return (
    <>
      {direction(
        "Ingress",
        "Allowed from",
        spec.ingress?.map(({ from, ports }) => row(from, ports)),
      )}
      {direction(
        "Egress",
        "Allowed to",
        spec.egress?.map(({ to, ports }) => row(to, ports)),
      )}
    </>
  );
}

export function QuotaSummary({ quota: { spec, status } }: { quota: ResourceQuota }) {
  const rows = Object.entries(spec?.hard ?? {}).map(([name, hard]) => {
    const used = status?.used?.[name];
    const meter = (
      <meter min={0} max={quantity(hard)} high={quantity(hard) * 0.9} optimum={0} value={quantity(used)} />
    );
    return [name, used === undefined ? "not counted yet" : [meter, used], hard];
  });
  return (
    <Part title="Quota">
      {spec?.scopes && <p class="quiet">Only for pods that are {spec.scopes.join(" and ")}</p>}
      <Table head={["Resource", "Used", "Limit"]} rows={rows} empty="It limits nothing." />
    </Part>
  );
}

export function AutoscalerSummary({ autoscaler: { spec, status } }: { autoscaler: Autoscaler }) {
  const sourceOf = (metric: MetricSpec | MetricStatus) =>
    metric.resource ?? metric.containerResource ?? metric.pods ?? metric.object ?? metric.external;
  const nameOf = (metric: MetricSpec | MetricStatus) => {
    const source = sourceOf(metric);
    return (
      source &&
      ("metric" in source
        ? source.metric.name
        : "container" in source
          ? `${source.name} of ${source.container}`
          : source.name)
    );
  };
  const amount = (metric: MetricSpec | MetricStatus | undefined) => {
    const source = metric && sourceOf(metric);
    const of = source && ("target" in source ? source.target : source.current);
    return of?.averageUtilization !== undefined
      ? `${of.averageUtilization}% of the requests`
      : (of?.averageValue ?? of?.value ?? "unknown");
  };
  const rows = (spec.metrics ?? []).map((metric) => {
    const current = status?.currentMetrics?.find(
      (other) => other.type === metric.type && nameOf(other) === nameOf(metric),
    );
    return [nameOf(metric), amount(current), amount(metric)];
  });
  return (
    <Part title="Scaling">
      <dl class="facts">
        <Fact name="Replicas">{`${status?.currentReplicas ?? 0} now, ${status?.desiredReplicas ?? 0} wanted`}</Fact>
        <Fact name="Range">{`${spec.minReplicas ?? 1} to ${spec.maxReplicas}`}</Fact>
      </dl>
      <Table head={["Metric", "Now", "Target"]} rows={rows} empty="It has no metrics." />
    </Part>
  );
}
