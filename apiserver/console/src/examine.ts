// Reads the facts that `diagnosis/` needs about an object. Every list has a selector or a limit.

import { firstOf, getIfThere, request, withQuery } from "./api/client";
import { pathTo } from "./api/discovery";
import { controllerOf, hasEnded, is, isWorkload, referenceTo } from "./api/objects";
import type { Claim, EndpointSlice, Job, KubeEvent, KubeObject, Pod, Reference, Service, StorageClass, Workload } from "./api/objects";
import { coreList } from "./api/paths";
import { inLanes } from "./api/polling";
import { labelsText, selectorText } from "./api/selectors";
import { diagnoseClaim } from "./diagnosis/claim";
import { distinct, outages, rootCauses, unknown, Unreadable, type Fact, type Finding } from "./diagnosis/finding";
import { diagnosePod, workloadOf } from "./diagnosis/pod";
import { diagnoseService, serves } from "./diagnosis/service";
import { diagnoseNode, diagnoseWorkload, replicasOf } from "./diagnosis/workload";
import { clock } from "./time";

/** How many objects of a list are read. */
const LIMIT = 100;
/** So many suspects are examined at the same time. */
const LANES = 8;
const LOG_LINES = 5;
const LOG_BYTES = 8192;
/** A node that is gone never answers. */
const LOG_WAIT_MS = 3000;

/** What is wrong with an object, or with the pods that it stands for. */
export async function examine(object: KubeObject): Promise<Finding[]> {
  return withLogs(await findings(object));
}

/** What is wrong with any of these objects. The problems of pods are reported as those of their workloads. */
export async function examineAll(suspects: Reference[]): Promise<Finding[]> {
  const all = await inLanes(suspects, async (suspect) => {
    const object = await fact(async () => getIfThere(pathTo(suspect)));
    if (object instanceof Unreadable) return [unknown(suspect, "it", object)];
    if (!object) return [];
    // Whether a pod that has failed still matters is up to its workload, which may have replaced it.
    const owner = is(object, "Pod") && hasEnded(object) ? await getOwner(object) : null;
    if (owner && isWorkload(owner)) return findings(owner);
    const found = await findings(object);
    return is(object, "Pod") ? found.map((finding) => asThatOf(workloadOf(object), finding)) : found;
  }, LANES);
  return withLogs(outages(rootCauses(distinct(all.flat()))));
}

async function getOwner(pod: Pod): Promise<KubeObject | null> {
  const owner = await fact(async () => getIfThere(pathTo(workloadOf(pod))));
  return owner instanceof Unreadable ? null : owner;
}

async function findings(object: KubeObject): Promise<Finding[]> {
  if (is(object, "Pod")) return ofPod(object);
  if (is(object, "PersistentVolumeClaim")) return ofClaim(object);
  if (is(object, "Service")) return ofService(object);
  if (is(object, "Node")) return diagnoseNode(object, clock.peek());
  if (is(object, "batch/CronJob")) return ofLastJob(object);
  return isWorkload(object) ? ofWorkload(object) : [];
}

async function ofPod(pod: Pod): Promise<Finding[]> {
  const found = diagnosePod(pod, looksWell(pod) ? [] : await eventsOf(pod), clock.peek());
  if (!found.some(({ see }) => see?.kind === "PersistentVolumeClaim")) return found;
  // The scheduler says only that a claim is unbound. The claim says why.
  const names = pod.spec.volumes?.flatMap(({ persistentVolumeClaim }) => persistentVolumeClaim?.claimName ?? []) ?? [];
  const path = coreList("persistentvolumeclaims", pod.metadata.namespace);
  const claims = await inLanes(names, (name) => fact(() => getIfThere<Claim>(`${path}/${name}`)));
  const unbound = claims.find((claim): claim is Claim => !!claim && !(claim instanceof Unreadable) && claim.status?.phase !== "Bound");
  if (!unbound) return found;
  return [...found.map((finding) => ({ ...finding, see: referenceTo(unbound) })), ...(await ofClaim(unbound))];
}

function looksWell(pod: Pod): boolean {
  return diagnosePod(pod, [], clock.peek()).length === 0 && pod.status?.phase !== "Pending";
}

async function ofWorkload(workload: Workload): Promise<Finding[]> {
  const about = referenceTo(workload);
  const { present, ready, wanted } = replicasOf(workload);
  if (is(workload, "batch/Job") && workload.status?.completionTime) return [];
  const path = withQuery(coreList("pods", about.namespace), { labelSelector: selectorText(workload.spec.selector) });
  const pods = await list<Pod>(path);
  const own = diagnoseWorkload(workload, present < wanted ? await eventsOf(workload) : []);
  if (pods instanceof Unreadable) return [...own, unknown(about, "its pods", pods)];
  if (pods.length === LIMIT) {
    const pending = await list<Pod>(withQuery(path, { fieldSelector: "status.phase=Pending" }));
    if (!(pending instanceof Unreadable)) pods.push(...pending.filter((pod) => !pods.some(({ metadata }) => metadata.uid === pod.metadata.uid)));
  }
  // Pods with the same problems are examined once.
  const groups = new Map<string, Pod[]>();
  for (const pod of pods.filter((pod) => !looksWell(pod) && !(hasEnded(pod) && ready >= wanted))) {
    const key = diagnosePod(pod, [], clock.peek()).map(({ problem }) => problem).join();
    groups.set(key, [...(groups.get(key) ?? []), pod]);
  }
  const ofPods = await inLanes([...groups.values()], async (group) =>
    (await ofPod(group[0]!)).map((finding) => (finding.about?.kind === "Pod" ? { ...asThatOf(about, finding), pods: group.length } : finding)),
  );
  // That a rollout has stalled is no news if its pods say why.
  const all = distinct([...ofPods.flat(), ...own.filter(({ problem }) => problem !== "rollout" || ofPods.flat().length === 0)]);
  if (all.length > 0 || ready >= wanted || pods.length < LIMIT) return all;
  const evidence = [`The first ${LIMIT} of its pods show no problem`];
  return [{ problem: "workload", severity: "pending", about, cause: `${ready} of ${wanted} pods are ready.`, evidence, advice: "Sort its pods by status." }];
}

async function ofLastJob(cronJob: KubeObject): Promise<Finding[]> {
  const jobs = await list<Job>(`/apis/batch/v1/namespaces/${cronJob.metadata.namespace}/jobs`, 5 * LIMIT);
  if (jobs instanceof Unreadable) return [unknown(referenceTo(cronJob), "its Jobs", jobs)];
  const created = ({ metadata }: Job) => Date.parse(metadata.creationTimestamp ?? "");
  const [last] = jobs.filter((job) => controllerOf(job)?.uid === cronJob.metadata.uid).sort((a, b) => created(b) - created(a));
  return last ? ofWorkload(last) : [];
}

async function ofClaim(claim: Claim): Promise<Finding[]> {
  if (claim.status?.phase === "Bound") return [];
  return diagnoseClaim(claim, await list<StorageClass>("/apis/storage.k8s.io/v1/storageclasses", 5 * LIMIT), await eventsOf(claim));
}

async function ofService(service: Service): Promise<Finding[]> {
  const slices = await list<EndpointSlice>(slicesOf(service));
  if (!(slices instanceof Unreadable) && serves(service, slices)) return [];
  const pods = coreList("pods", service.metadata.namespace);
  const labelSelector = labelsText(service.spec.selector);
  const selected = labelSelector ? await list<Pod>(withQuery(pods, { labelSelector })) : [];
  const neighbours = labelSelector && !(selected instanceof Unreadable) && selected.length === 0 ? await list<Pod>(pods) : [];
  return diagnoseService(service, { slices, selected, neighbours });
}

export function slicesOf({ metadata: { namespace, name } }: Service): string {
  return withQuery(`/apis/discovery.k8s.io/v1/namespaces/${namespace}/endpointslices`, { labelSelector: `kubernetes.io/service-name=${name}` });
}

/** A pod's finding as that of its workload, with the pod as the example. */
function asThatOf(workload: Reference, finding: Finding): Finding {
  if (finding.about?.kind !== "Pod" || workload.kind === "Pod") return finding;
  return { ...finding, about: workload, see: finding.see ?? finding.about };
}

function withLogs(all: Finding[]): Promise<Finding[]> {
  return inLanes(all, async (finding) => {
    const { log } = finding;
    if (!log) return finding;
    const query = { container: log.container, previous: log.previous ? "true" : undefined, tailLines: LOG_LINES, limitBytes: LOG_BYTES };
    const init = { headers: { Accept: "*/*" }, signal: AbortSignal.timeout(LOG_WAIT_MS) };
    const text = await fact(async () => (await request(withQuery(`${pathTo(log.pod)}/log`, query), init)).text());
    if (text instanceof Unreadable) return { ...finding, evidence: [...finding.evidence, `Its log can't be read: ${text.reason}`] };
    return { ...finding, log: { ...log, lines: text.split("\n").filter((line) => line.trim()) } };
  });
}

function eventsOf({ metadata }: KubeObject): Promise<Fact<KubeEvent[]>> {
  return list(withQuery(coreList("events", metadata.namespace), { fieldSelector: `involvedObject.uid=${metadata.uid}` }));
}

function list<T extends KubeObject>(path: string, limit = LIMIT): Promise<Fact<T[]>> {
  return fact(async () => (await firstOf<T>(path, limit)).items);
}

function fact<T>(read: () => Promise<T>): Promise<Fact<T>> {
  return read().catch((error: Error) => new Unreadable(error.message));
}
