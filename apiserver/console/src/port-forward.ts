// A web page can't listen on a port, so the console gives the command that does.

import { is, podTemplateOf, type KubeObject } from "./api/objects";

/** Ports below this need root on the user's machine. */
const PRIVILEGED = 1024;

/**
 * One command for each TCP port of a pod, a workload or a Service. `flags` select the cluster.
 */
export function forwardCommands(object: KubeObject, flags = ""): string[] {
  let ports: { port: number; protocol?: string | undefined }[] = [];
  if (is(object, "Service")) ports = object.spec.selector ? (object.spec.ports ?? []) : [];
  else if (!is(object, "batch/CronJob")) {
    const containers = podTemplateOf(object)?.spec?.containers ?? [];
    ports = containers.flatMap(({ ports = [] }) =>
      ports.map(({ containerPort, protocol }) => ({ port: containerPort, protocol })),
    );
    // A container may listen on ports that it doesn't declare.
    if (containers.length > 0 && ports.length === 0) ports = [{ port: 80 }];
  }
  const start = `kubectl${flags && ` ${flags}`} -n ${object.metadata.namespace} port-forward ${object.kind.toLowerCase()}/${object.metadata.name}`;
  return ports
    .filter(({ protocol = "TCP" }) => protocol === "TCP")
    .map(({ port }) => `${start} ${port < PRIVILEGED ? port + 8000 : port}:${port}`);
}
