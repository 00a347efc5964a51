// A pod, and the containers of a pod or of a template.

import type { Container, ContainerStatus, EnvVar, Pod, PodSpec, Probe, Volume } from "../api/objects";
import { healthOf } from "../health";
import { objectLink } from "../route";
import { clock } from "../time";
import { bytes, cores, quantity, useUsage } from "../usage";
import { ago, count } from "../words";
import { Fact, Part, Used, usePrinted } from "./parts";

export function PodSummary({ pod }: { pod: Pod }) {
  const { nodeName } = pod.spec;
  const usage = useUsage(pod.status?.phase === "Running" ? nodeName : undefined, {
    namespace: pod.metadata.namespace ?? "",
    name: pod.metadata.name,
  });
  const { feed, cells } = usePrinted({ group: "", version: "v1", name: "pods", namespaced: true }, pod);
  // Says more than the phase: `CrashLoopBackOff` is `Running` there.
  const status = String(cells[feed.column("Status")] ?? pod.status?.phase ?? "");
  const sum = (kind: "requests" | "limits", name: string) =>
    pod.spec.containers.reduce((sum, one) => sum + quantity(one.resources?.[kind]?.[name]), 0);
  return (
    <>
      <Part title="Status">
        <dl class="facts">
          <Fact name="Status">
            <span class={`state ${healthOf(status)}`}>{status}</span>
            {pod.status?.message && <span class="quiet"> {pod.status.message}</span>}
          </Fact>
          <Fact name="Node">
            {nodeName ? (
              <a href={objectLink({ group: "", name: "nodes" }, "", nodeName)}>{nodeName}</a>
            ) : (
              "none yet"
            )}
          </Fact>
          <Fact name="Address">{pod.status?.podIPs?.map(({ ip }) => ip).join(", ") ?? "none yet"}</Fact>
          <Fact name="QoS class">{pod.status?.qosClass}</Fact>
          <Fact name="CPU">
            {usage && (
              <Used used={usage.cpu} of={sum("limits", "cpu") || sum("requests", "cpu")} show={cores} />
            )}
          </Fact>
          <Fact name="Memory">
            {usage && (
              <Used
                used={usage.memory}
                of={sum("limits", "memory") || sum("requests", "memory")}
                show={bytes}
              />
            )}
          </Fact>
        </dl>
      </Part>
      <Containers
        spec={pod.spec}
        statuses={[...(pod.status?.initContainerStatuses ?? []), ...(pod.status?.containerStatuses ?? [])]}
      />
    </>
  );
}

export function Containers({ spec, statuses = [] }: { spec: PodSpec; statuses?: ContainerStatus[] }) {
  const all = [
    ...(spec.initContainers ?? []).map(
      (container) =>
        [container.restartPolicy === "Always" ? "Sidecar" : "Init container", container] as const,
    ),
    ...spec.containers.map((container) => ["Container", container] as const),
  ];
  return (
    <>
      {all.map(([role, container]) => (
        <Part key={container.name} title={`${role} ${container.name}`}>
          <dl class="facts">
            <State status={statuses.find(({ name }) => name === container.name)} />
            <Settings container={container} volumes={spec.volumes ?? []} />
          </dl>
        </Part>
      ))}
    </>
  );
}

function State({ status }: { status: ContainerStatus | undefined }) {
  if (!status) return null;
  const { running, waiting, terminated } = status.state ?? {};
  const word = running
    ? status.ready
      ? "Running"
      : "Running, not ready"
    : ((waiting ?? terminated)?.reason ?? "Waiting");
  const end = terminated ?? status.lastState?.terminated;
  return (
    <>
      <Fact name="State">
        <span class={`state ${healthOf(word)}`}>{word}</span>
        {status.restartCount > 0 && <span class="quiet"> after {count(status.restartCount, "restart")}</span>}
      </Fact>
      <Fact name="Last exit">
        {end &&
          [
            `code ${end.exitCode}`,
            end.reason,
            end.finishedAt && ago(clock.value - Date.parse(end.finishedAt)),
          ]
            .filter(Boolean)
            .join(", ")}
      </Fact>
    </>
  );
}

function Settings({ container, volumes }: { container: Container; volumes: Volume[] }) {
  const {
    image,
    command = [],
    args = [],
    ports = [],
    env = [],
    envFrom = [],
    volumeMounts = [],
    resources,
  } = container;
  const amounts = (of: Record<string, string> = {}) =>
    Object.entries(of)
      .map(([name, amount]) => `${name} ${amount}`)
      .join(", ");
  const line = (text: string, note = "") => (
    <div key={text} class="setting">
      <code>{text}</code> <span class="quiet">{note}</span>
    </div>
  );
  const words = [...command, ...args].map((word) => (/^[^\s"']+$/.test(word) ? word : JSON.stringify(word)));
  return (
    <>
      <Fact name="Image">{image}</Fact>
      <Fact name={command.length > 0 ? "Command" : "Arguments"}>
        {words.length > 0 && line(words.join(" "))}
      </Fact>
      <Fact name="Ports">
        {ports
          .map((port) => `${port.name ? `${port.name}: ` : ""}${port.containerPort}/${port.protocol}`)
          .join(", ")}
      </Fact>
      <Fact name="Requests">{amounts(resources?.requests)}</Fact>
      <Fact name="Limits">{amounts(resources?.limits)}</Fact>
      <Fact name="Variables">
        {[
          ...envFrom.map(({ prefix = "", configMapRef, secretRef }) =>
            line(
              `${prefix}*`,
              configMapRef ? `from ConfigMap ${configMapRef.name}` : `from Secret ${secretRef?.name}`,
            ),
          ),
          ...env.map((variable) =>
            variable.valueFrom
              ? line(variable.name, `from ${origin(variable)}`)
              : line(`${variable.name}=${variable.value ?? ""}`),
          ),
        ]}
      </Fact>
      <Fact name="Mounts">
        {volumeMounts.map(({ name, mountPath, subPath, readOnly }) =>
          line(
            mountPath,
            [source(volumes.find((volume) => volume.name === name)) ?? name, subPath, readOnly && "read-only"]
              .filter(Boolean)
              .join(", "),
          ),
        )}
      </Fact>
      <Fact name="Startup probe">{probeText(container.startupProbe)}</Fact>
      <Fact name="Liveness probe">{probeText(container.livenessProbe)}</Fact>
      <Fact name="Readiness probe">{probeText(container.readinessProbe)}</Fact>
    </>
  );
}

function origin({ valueFrom: from }: EnvVar): string {
  if (from?.configMapKeyRef) return `ConfigMap ${from.configMapKeyRef.name}, key ${from.configMapKeyRef.key}`;
  if (from?.secretKeyRef) return `Secret ${from.secretKeyRef.name}, key ${from.secretKeyRef.key}`;
  return from?.fieldRef?.fieldPath ?? from?.resourceFieldRef?.resource ?? "a file";
}

function source(volume: Volume | undefined): string | undefined {
  if (volume?.configMap) return `ConfigMap ${volume.configMap.name}`;
  if (volume?.secret) return `Secret ${volume.secret.secretName}`;
  if (volume?.persistentVolumeClaim) return `claim ${volume.persistentVolumeClaim.claimName}`;
  if (volume?.hostPath) return `${volume.hostPath.path} of the node`;
  return volume && `${Object.keys(volume).find((key) => key !== "name")} volume ${volume.name}`;
}

function probeText(probe: Probe | undefined): string | undefined {
  if (!probe) return undefined;
  const { httpGet, tcpSocket, grpc, exec, periodSeconds, failureThreshold = 3, initialDelaySeconds } = probe;
  let what = exec?.command?.join(" ");
  if (httpGet) what = `GET ${httpGet.path} on port ${httpGet.port}`;
  else if (tcpSocket) what = `TCP port ${tcpSocket.port}`;
  else if (grpc) what = `gRPC port ${grpc.port}`;
  return `${what}, every ${periodSeconds} s${initialDelaySeconds ? ` after ${initialDelaySeconds} s` : ""}; fails after ${count(failureThreshold, "attempt")}`;
}
