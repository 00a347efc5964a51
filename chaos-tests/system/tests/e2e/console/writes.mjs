// Does the same with the console in the namespace `ours` and with kubectl in `theirs`, and compares the objects.

import { isDeepStrictEqual } from "node:util";
import assert from "node:assert/strict";
import { chooseNamespace, click, edit, enter, kubectl, sees, until, visit } from "./page.mjs";

const template = (app, more = "") => `{metadata: {labels: {app: ${app}}}, spec: {${more}terminationGracePeriodSeconds: 1, containers: [{name: main, image: "trireme/hello:1", args: [wait], env: [{name: COLOUR, value: red}]}]}}`;
const job = `{template: ${template("work", "restartPolicy: Never, ")}}`;

/** Each object needs one before it. */
const first = (namespace) => `---
{apiVersion: v1, kind: Namespace, metadata: {name: ${namespace}}}
---
{apiVersion: v1, kind: Secret, metadata: {name: key, namespace: ${namespace}}, stringData: {key: "yes"}, immutable: no}
`;
const second = `
apiVersion: v1
kind: List
items:
  - {apiVersion: v1, kind: ServiceAccount, metadata: {name: reader}}
  - apiVersion: v1
    kind: Pod
    metadata: {name: reader}
    spec:
      serviceAccountName: reader
      automountServiceAccountToken: off
      schedulingGates: [{name: example.com/never}]
      containers: [{name: main, image: "trireme/hello:1"}]
      volumes:
        - {name: a, secret: &secret {secretName: key, defaultMode: 0400}}
        - {name: b, secret: {<<: *secret, defaultMode: 0644}}
---
{apiVersion: apps/v1, kind: Deployment, metadata: {name: web, annotations: {kubernetes.io/change-cause: first}}, spec: {selector: {matchLabels: {app: web}}, template: ${template("web")}}}
---
{apiVersion: batch/v1, kind: Job, metadata: {name: work}, spec: ${job}}
---
{apiVersion: batch/v1, kind: CronJob, metadata: {name: nightly}, spec: {schedule: "0 0 1 1 *", jobTemplate: {metadata: {labels: {from: nightly}}, spec: ${job}}}}
`;

/** Objects without their status, and without what differs between any two: times, ids and generated names. */
function state(namespace, what) {
  const varying = /^(status|uid|resourceVersion|generation|creationTimestamp|namespace|generateName)$|controller-uid$|job-name$/;
  const text = kubectl(`-n ${namespace} get ${what} -o json`).replace(/\d{4}-[\d-]+T[\d:]+(Z|[-+][\d:]+)/g, "TIME").replace(/nightly-\w+/g, "nightly-RUN");
  return JSON.parse(text, (key, value) => (varying.test(key) ? undefined : value));
}

/** The controller may write the annotation with the revision after a rollout is complete, so this waits until both sides agree. */
function same(what) {
  const end = Date.now() + 30_000;
  let ours, theirs;
  do [ours, theirs] = [state("ours", what), state("theirs", what)];
  while (!isDeepStrictEqual(ours, theirs) && Date.now() < end);
  assert.deepEqual(ours, theirs);
}

const both = (words) => ["ours", "theirs"].map((namespace) => kubectl(`-n ${namespace} ${words}`));
const settled = () => both("wait deployment/web --for=jsonpath={.status.observedGeneration}=" + kubectl("-n theirs get deployment/web -o jsonpath={.metadata.generation}"));

async function save() {
  await click("Apply");
  assert.match(await sees(".editor [role=status]"), /^Applied/);
}

async function apply(text) {
  await visit("apply");
  await edit(() => text);
  await click("Review changes");
  await save();
}

await apply(first("ours"));
kubectl("apply --server-side -f -", first("theirs"));
await chooseNamespace("ours");
await apply(second);
kubectl("-n theirs apply --server-side -f -", second);
settled();
same("secret/key serviceaccount/reader pod/reader deployment/web job/work cronjob/nightly");
assert.deepEqual(state("ours", "pod/reader").spec.volumes.map(({ secret }) => secret.defaultMode), [0o400, 0o644]);

// A field that kubectl has applied is removed when the console leaves it out.
const settings = (data) => `---\n{apiVersion: v1, kind: ConfigMap, metadata: {name: settings}, data: {${data}}}\n`;
for (const namespace of ["ours", "theirs"]) kubectl(`-n ${namespace} apply --server-side -f -`, settings("a: b, c: d"));
await apply(settings("a: e"));
kubectl("-n theirs apply --server-side -f -", settings("a: e"));
same("configmap/settings");

// Somebody sets another image between the review of an edit and its write.
await visit("object/apps/deployments/ours/web/yaml");
await edit((text) => text.replace("value: red", "value: blue"));
await click("Review changes");
await sees(".diff .added", "blue");
both("set image deployment/web main=trireme/hello:2");
settled();
await save();
kubectl("-n theirs edit deployment/web", "", { KUBE_EDITOR: "sed -i s/red$/blue/" });
settled();
same("deployment/web");

// The history has both changes.
await visit("object/apps/deployments/ours/web/changes");
await sees(".changes li", "kubectl-set", "trireme/hello:1", "trireme/hello:2");
await sees(".changes li", "COLOUR", "red", "blue");

await visit("object/apps/deployments/ours/web");
for (const [act, said, command] of [
  [() => click("Restart"), "Restarting", "rollout restart deployment/web"],
  [() => enter("Replicas", "2"), "Scaled to 2", "scale deployment/web --replicas=2"],
  [() => click("Pause"), "Paused", "rollout pause deployment/web"],
  [() => click("Resume"), "Resumed", "rollout resume deployment/web"],
  [() => enter("Replicas", "0").then(() => click("Scale to 0")), "Scaled to 0", "scale deployment/web --replicas=0"],
]) {
  await act();
  await sees(".actions [role=status]", said);
  kubectl(`-n theirs ${command}`);
  settled();
  same("deployment/web");
}

// A roll-back restores a revision's annotations too.
both("annotate deployment/web kubernetes.io/change-cause=later");
settled();
await click("Roll back");
await sees(".rollout th", "Revision 5");
kubectl("-n theirs rollout undo deployment/web");
settled();
same("deployment/web");

await visit("object/batch/jobs/ours/work");
await until("the Job's pod", () => kubectl("-n ours get pods -l job-name=work -o name"));
await click("Delete");
await sees("dialog[open]", "Delete Job");
await click("Delete");
kubectl("-n theirs delete job work");
await until("no pods of the Jobs", () => both("get pods -l job-name=work -o name").join("") === "");

await visit("object/batch/cronjobs/ours/nightly");
await click("Run now");
await sees(".part td", "nightly-");
kubectl("-n theirs create job nightly-1 --from=cronjob/nightly");
same("jobs");

await visit("list/core/serviceaccounts?filter=reader");
await click("Select reader");
await click("Delete");
await sees("dialog[open]", "ours/reader");
await click("Delete");
await sees(".grid", "Nothing matches");
kubectl("-n theirs delete serviceaccount reader");
same("serviceaccounts");
await chooseNamespace("");

// Each drains a Node without an agent. Its pods have ended, so they go at once; a static pod stays.
for (const name of ["ours", "theirs"]) {
  const pod = (metadata) => `---\n{apiVersion: v1, kind: Pod, metadata: {${metadata}}, spec: {nodeName: ${name}, automountServiceAccountToken: false, containers: [{name: main, image: none}]}}\n`;
  const mirror = pod("name: static, labels: {drained: a}, annotations: {kubernetes.io/config.mirror: a}");
  kubectl(`-n ${name} create -f -`, `---\n{apiVersion: v1, kind: Node, metadata: {name: ${name}}}\n${pod("name: done, labels: {drained: a}")}${mirror}`);
  kubectl(`-n ${name} patch pod done --subresource=status -p {"status":{"phase":"Succeeded"}}`);
}
await visit("object/core/nodes/-/ours");
await click("Drain");
await sees("dialog[open]", "evict its pods");
await click("Drain");
await sees("dialog[open]", "Drained");
kubectl("drain theirs --ignore-daemonsets");
assert.deepEqual(both("get pods -l drained -o name"), ["pod/static\n", "pod/static\n"]);
assert.equal(kubectl("get nodes ours theirs -o jsonpath={.items[*].spec.unschedulable}"), "true true");
kubectl("delete nodes ours theirs");
kubectl("delete namespaces ours theirs --wait=false");
