// The console explains each failure of `failures.yaml` on the first screen: of the overview, of the object, and of its pod.

import { click, enter, enterAtOnce, kubectl, run, sees, until, visit } from "./page.mjs";

const FAILURES = [
  ["crash", "apps/deployments/shop/orders", "exited with code 3", "starting version 2.4", "DATABASE_URL is not set"],
  ["oom", "apps/deployments/shop/search", "ran out of memory", "OOMKilled", "above 24Mi"],
  ["pull", "apps/deployments/shop/payments", "127.0.0.1:1/payments:7 can't be pulled", "connection refused"],
  ["unschedulable", "apps/deployments/shop/reports", "Insufficient cpu", "requests cpu 640", "Lower its requests"],
  ["claim", "core/persistentvolumeclaims/shop/data-db-0", "StorageClass fast doesn't exist", "The cluster has: standard"],
  ["endpoints", "core/services/shop/storefront", "matches no pod", "app=webapp", "has app=web"],
];

/** Findings come and go while containers restart, so the texts and the place are read together. */
function explains(problem, texts) {
  const shown = (problem, texts) => {
    const fold = document.querySelector("main").getBoundingClientRect().bottom;
    const findings = [...document.querySelectorAll(`.finding[data-problem=${problem}]`)];
    return findings.some((one) => texts.every((text) => one.textContent.includes(text)) && one.getBoundingClientRect().bottom <= fold);
  };
  return until(`the finding ${problem} with ${texts} on the first screen`, () => run(shown, problem, texts));
}

await visit("");
for (const [problem, , ...texts] of FAILURES) await explains(problem, texts);
for (const [problem, object, ...texts] of FAILURES) {
  await visit(`object/${object}`);
  await explains(problem, texts);
  if (!object.startsWith("apps/")) continue;
  await visit(`object/core/pods/shop/${kubectl(`-n shop get pods -l app=${object.split("/").pop()} -o jsonpath={.items[0].metadata.name}`)}`);
  await explains(problem, texts);
}
await visit("object/apps/statefulsets/shop/db");
await explains("claim", ["StorageClass fast doesn't exist"]);

// Logs have colours and times.
await visit("object/apps/deployments/shop/orders/logs");
await sees(".logs .ansi-2", "starting");
await sees(".logs time", ":");

// A label filter is still there after a visit to one of the pods.
await visit("list/core/pods");
await enter("Labels", "app=web");
const rows = () => run(() => [...document.querySelectorAll(".grid-row")].map((row) => row.textContent));
const onlyWeb = async () => (await rows()).map((row) => row.slice(0, 4)).join() === "web-,web-";
await until("two pods of web", onlyWeb);
await sees(".grid-row", "iB");
const openPod = () => {
  const link = document.querySelector(".grid-row a");
  link?.click();
  return Boolean(link);
};
await until("a link to a pod", () => run(openPod));
await sees(".related", "Deployment web");
await run(() => history.back());
await until("the same two pods", onlyWeb);

await run(() => document.querySelector("button.find").click());
await until("the finder", () => run(() => document.activeElement.ariaLabel === "Find"));
// The drawn hits are still those of the empty field, and the names may not have arrived.
await enterAtOnce("storefr");
await until("the Service's page", () => run(() => location.hash === "#/object/core/services/shop/storefront"));
await click("Forward a port");
await sees("dialog", "-n shop port-forward service/storefront 8080:80");

// A finding goes away with its cause.
await visit("");
await sees(".finding[data-problem=endpoints]", "storefront");
kubectl("-n shop set selector service storefront app=web");
await until("no finding about the Service", () => run(() => !document.querySelector("[data-problem=endpoints]")));
