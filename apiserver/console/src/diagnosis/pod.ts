// Why a pod doesn't run or isn't ready. The reasons are those of the kubelet (`pkg/kubelet/container/sync_result.go`,
// `pkg/kubelet/images/types.go`).

import { controllerOf, referenceTo } from "../api/objects";
import type { Container, ContainerStatus, KubeEvent, Pod, Reference } from "../api/objects";
import { ago, count } from "../words";
import { facts, lastMessage, type Fact, type Finding } from "./finding";
import { explainRefusal } from "./scheduling";

/** A container that has run this long counts as recovered. The kubelet resets its back-off after the same time. */
const RECOVERED_MS = 600_000;
/** A pod may take this long to start, to become ready or to end before that is worth a word. */
const PATIENCE_MS = 30_000;

const PULL_FAILURES = ["ErrImagePull", "ImagePullBackOff", "ErrImageNeverPull", "InvalidImageName", "ImageInspectError", "RegistryUnavailable"];
const START_FAILURES = ["CreateContainerConfigError", "CreateContainerError", "RunContainerError", "PreStartHookError", "PostStartHookError"];

/** A finding before it says what it is about. */
type Unaddressed = Omit<Finding, "about">;

/** `events` are those about the pod. */
export function diagnosePod(pod: Pod, events: Fact<KubeEvent[]>, now: number): Finding[] {
  if (pod.status?.phase === "Succeeded") return [];
  const about = referenceTo(pod);
  if (pod.metadata.deletionTimestamp) return stuckEnding(pod, now).map((finding) => ({ ...finding, about }));
  if (!pod.spec.nodeName) return unscheduled(pod, now).map((finding) => ({ ...finding, about }));
  const statuses = [...(pod.status?.initContainerStatuses ?? []), ...(pod.status?.containerStatuses ?? [])];
  const found = [...(pod.spec.initContainers ?? []), ...pod.spec.containers].flatMap((container) => {
    const status = statuses.find(({ name }) => name === container.name);
    return (status && ofContainer(pod, container, status, events, now)) ?? [];
  });
  const ended = pod.status?.phase === "Failed" && (pod.status.reason || found.length === 0);
  const all = ended ? [failed(pod)] : found.length > 0 ? found : notReady(pod, events, now);
  return all.map((finding) => ({ ...finding, about }));
}

/** The workload whose template a pod is made from, or the pod itself. */
export function workloadOf(pod: Pod): Reference {
  const owner = controllerOf(pod);
  if (!owner || owner.kind === "Node") return referenceTo(pod);
  const { apiVersion, kind, name } = owner;
  const namespace = pod.metadata.namespace ?? "";
  const suffix = `-${pod.metadata.labels?.["pod-template-hash"]}`;
  if (kind !== "ReplicaSet" || !name.endsWith(suffix)) return { apiVersion, kind, namespace, name };
  return { apiVersion, kind: "Deployment", namespace, name: name.slice(0, -suffix.length) };
}

function ofContainer(pod: Pod, container: Container, status: ContainerStatus, events: Fact<KubeEvent[]>, now: number): Unaddressed | undefined {
  const { reason = "", message } = status.state?.waiting ?? {};
  if (PULL_FAILURES.includes(reason)) {
    const error = lastMessage(events, ["Failed"], (text) => text.startsWith("Failed to pull") && text.includes(container.image ?? ""));
    return pullFailure(container, reason, (reason === "ImagePullBackOff" && error) || message || reason);
  }
  if (START_FAILURES.includes(reason)) {
    return {
      problem: "start",
      severity: "failing",
      cause: `Container ${container.name} can't be started.`,
      evidence: facts(message ?? reason),
      advice:
        reason === "CreateContainerConfigError"
          ? "Create the ConfigMap, Secret or key that is missing, or correct the container's settings."
          : "Check the container's command, mounts and hooks against its image.",
    };
  }
  return crash(pod, container, status, events, now);
}

function pullFailure({ image }: Container, reason: string, error: string): Unaddressed {
  const [why, advice] = pullAdvice(reason, error);
  // Each layer of the runtime repeats the image's name before the reason.
  const evidence = [error.replace(/^((rpc error: code = \w+ desc = )?failed to [a-z ]+("[^"]*")?: )+/i, "")];
  return { problem: "pull", severity: "failing", cause: `The image ${image} can't be pulled${why && `: ${why}`}.`, evidence, advice };
}

function pullAdvice(reason: string, message: string): [string, string] {
  // The image's name may contain any word.
  const error = message.replace(/\\?"[^"]*"/g, "");
  if (reason === "InvalidImageName") return ["its name is invalid", "Correct the name. Repositories are written in lower case."];
  if (reason === "ErrImageNeverPull") return ["its policy is Never", "Load the image into the node, or change imagePullPolicy."];
  if (/x509|certificate|HTTP response to HTTPS/i.test(error)) {
    return ["the node doesn't trust the registry", "Give the nodes the registry's CA, or serve the registry over HTTPS."];
  }
  if (/dial tcp|no such host|timeout|deadline exceeded|connection refused|unreachable/i.test(error)) {
    return ["the registry can't be reached", "Check the registry's name, and the node's DNS and network. On a local cluster, `trireme image load` needs no registry."];
  }
  if (/\b429\b|too ?many ?requests/i.test(error)) return ["the registry limits requests", "Sign in with imagePullSecrets, or use a mirror."];
  if (/\b40[13]\b|unauthorized|denied|authorization failed/i.test(error)) {
    return ["the registry denies access", "Check the repository's name. If it is private, add its credentials to imagePullSecrets."];
  }
  if (/not found|manifest unknown|no match for platform/i.test(error)) {
    return ["the registry doesn't have it", "Correct the name or the tag, or push the image for the node's platform."];
  }
  return ["", "Check the image's name, and that the node can reach its registry."];
}

const EXIT_CODES: Record<number, string> = {
  0: "The program ends by itself, but the pod expects it to keep running. Use a Job for work that ends.",
  126: "The command isn't executable. Check its permissions and the image's platform.",
  127: "A command wasn't found. Check the container's command against its image.",
  128: "The command couldn't be started. Check it against the image.",
  137: "It was killed with SIGKILL. Look for a failing probe, or for a lack of memory on the node.",
  139: "The program crashed with a segmentation fault.",
};

function crash(pod: Pod, container: Container, status: ContainerStatus, events: Fact<KubeEvent[]>, now: number): Unaddressed | undefined {
  const { running, terminated, waiting } = status.state ?? {};
  const end = terminated ?? status.lastState?.terminated;
  if (!end) return undefined;
  const backsOff = waiting?.reason === "CrashLoopBackOff";
  const oom = end.reason === "OOMKilled";
  const runsOnce = pod.spec.initContainers?.includes(container) && container.restartPolicy !== "Always";
  const mayEnd = runsOnce || (pod.spec.restartPolicy ?? "Always") !== "Always";
  if (end.exitCode === 0 && !oom && !backsOff && mayEnd) return undefined;
  // A single restart, as after a reboot of the node, is no crash loop.
  if (running && (now - Date.parse(running.startedAt ?? "") > RECOVERED_MS || (status.restartCount < 2 && !oom))) return undefined;

  const when = end.finishedAt ? `, ${ago(now - Date.parse(end.finishedAt))}` : "";
  const common = {
    severity: running && status.ready ? "pending" : "failing",
    log: { pod: referenceTo(pod), container: container.name, previous: !terminated },
  } as const;
  const restarts = `${count(status.restartCount, "restart")}${running ? "; it is running again" : backsOff ? "; it waits for the next" : ""}`;
  if (oom) {
    const limit = container.resources?.limits?.memory;
    return {
      ...common,
      problem: "oom",
      cause: `Container ${container.name} ran out of memory and was killed${when}.`,
      evidence: [`OOMKilled, exit code ${end.exitCode}; ${limit ? `its memory limit is ${limit}` : "it has no memory limit of its own"}`, restarts],
      advice: limit
        ? `Raise resources.limits.memory above ${limit}, or make the program use less.`
        : "Set resources.requests.memory to what it needs, so that it gets a node with enough.",
    };
  }
  const killed = lastMessage(events, ["Killing"], (text) => text.startsWith(`Container ${container.name} failed`));
  const probe = killed && lastMessage(events, ["Unhealthy"], (text) => /^(Liveness|Startup)/.test(text));
  return {
    ...common,
    problem: "crash",
    cause: `Container ${container.name} exited with code ${end.exitCode}${when}.`,
    evidence: facts(restarts, end.message, killed, probe),
    advice: killed
      ? "The node stops it because a probe fails. Correct the probe's port or path, or give the program more time."
      : (EXIT_CODES[end.exitCode] ?? "The program itself gave up. Correct what its log complains about: its settings, or a service that it needs."),
  };
}

function firstClaim({ metadata, spec }: Pod): Reference | undefined {
  const claim = spec.volumes?.find((volume) => volume.persistentVolumeClaim)?.persistentVolumeClaim;
  return claim && { apiVersion: "v1", kind: "PersistentVolumeClaim", namespace: metadata.namespace ?? "", name: claim.claimName };
}

function unscheduled(pod: Pod, now: number): Unaddressed[] {
  const waits = (cause: string, evidence: string, advice: string): Unaddressed[] => [
    { problem: "unschedulable", severity: "pending", cause, evidence: [evidence], advice },
  ];
  const gates = pod.spec.schedulingGates?.map(({ name }) => name) ?? [];
  if (gates.length > 0) return waits("Scheduling gates hold it back.", gates.join(", "), "The controller that set a gate has to remove it.");
  const condition = pod.status?.conditions?.find(({ type, status }) => type === "PodScheduled" && status === "False");
  if (!condition) {
    if (age(pod, now) < PATIENCE_MS) return [];
    // The scheduler sets no condition while it waits for the volumes on the node that it has chosen.
    const claim = firstClaim(pod);
    if (claim) {
      const waiting = waits("It has no node yet, and may be waiting for its volume.", `It uses the claim ${claim.name}`, `See its claim. If that is bound, check that ${pod.spec.schedulerName} runs.`);
      return waiting.map((finding) => ({ ...finding, see: claim }));
    }
    return waits("No scheduler has looked at it.", `Its scheduler is ${pod.spec.schedulerName}`, "Check that this scheduler runs.");
  }
  // What follows is the same list again, for the case that other pods were preempted.
  const [reasons = ""] = (condition.message ?? "").split(/ (?:no new claims to deallocate, )?preemption: /);
  const { advice, evidence, isAboutClaim } = explainRefusal(pod, reasons);
  const see = isAboutClaim && firstClaim(pod);
  return [{ problem: "unschedulable", severity: "failing", cause: "No node can run it.", evidence, advice, ...(see && { see }) }];
}

function failed({ status }: Pod): Unaddressed {
  return {
    problem: "start",
    severity: "failing",
    cause: status?.reason === "Evicted" ? "Its node evicted it." : `It has failed${status?.reason ? `: ${status.reason}` : ""}.`,
    evidence: facts(status?.message),
    advice: "It won't run again. Remove the cause and delete it; a workload replaces it.",
  };
}

function notReady(pod: Pod, events: Fact<KubeEvent[]>, now: number): Unaddressed[] {
  const ready = pod.status?.conditions?.find(({ type }) => type === "Ready");
  if (ready?.status === "True") return [];
  const creating = pod.status?.phase === "Pending";
  const warning = lastMessage(events, creating ? ["FailedMount", "FailedAttachVolume", "FailedCreatePodSandBox", "NetworkNotReady"] : ["Unhealthy"]);
  const waited = ready?.lastTransitionTime ? now - Date.parse(ready.lastTransitionTime) : age(pod, now);
  if (waited < PATIENCE_MS && !(creating && warning)) return [];
  const advice = creating ? "Create the volume, ConfigMap or Secret that is missing, or repair the node." : "Check the probe's port and path, and the log.";
  return [
    {
      problem: creating ? "start" : "unready",
      severity: warning ? "failing" : "pending",
      cause: creating ? "Its containers haven't started." : "It isn't ready, so Services send it no traffic.",
      evidence: facts(warning ?? ready?.message),
      advice: warning ? advice : "Look at its Events, its log and its node.",
    },
  ];
}

function stuckEnding({ metadata, spec }: Pod, now: number): Unaddressed[] {
  // The timestamp is the end of the grace period.
  const late = now - Date.parse(metadata.deletionTimestamp ?? "");
  if (late < PATIENCE_MS) return [];
  const finalizers = metadata.finalizers?.join(", ");
  return [
    {
      problem: "unready",
      severity: "pending",
      cause: `It should have been gone ${ago(late)}.`,
      evidence: [finalizers ? `It has the finalizers ${finalizers}` : `Node ${spec.nodeName} hasn't confirmed its end`],
      advice: finalizers ? "Check the controllers that own these finalizers." : "Check the node. If it is gone for good, delete the Node.",
    },
  ];
}

function age(pod: Pod, now: number): number {
  return now - Date.parse(pod.metadata.creationTimestamp ?? "");
}
