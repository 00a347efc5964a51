// What can be done with an object at the press of a button.

import { useMemo, useRef, useState } from "preact/hooks";
import { send } from "../api/client";
import { pathOf, type Resource } from "../api/discovery";
import { useMay } from "../api/rights";

const REFUSED = "You don't have the right to do this.";

export function Actions({ resource, object }: { resource: Resource; object: any }) {
  const [said, say] = useState<{ text: string; failed: boolean } | null>(null);
  const dialog = useRef<HTMLDialogElement>(null);
  const path = useMemo(
    () => pathOf(resource, object.metadata.namespace, object.metadata.name),
    [resource, object.metadata.name],
  );
  const act = (done: string, call: () => Promise<unknown>) => () =>
    call().then(
      () => say({ text: done, failed: false }),
      (error) => say({ text: error.message, failed: true }),
    );
  const merge = (change: unknown, to = path) => send("PATCH", to, change, "application/merge-patch+json");
  const mayChange = useMay("patch", resource, object);
  const mayScale = useMay("patch", resource, object, "scale");
  const mayDelete = useMay("delete", resource, object);
  const scales = resource.group === "apps" && ["deployments", "statefulsets", "replicasets"].includes(resource.name);
  const restarts = resource.group === "apps" && ["deployments", "statefulsets", "daemonsets"].includes(resource.name);
  const replicas = object.spec?.replicas ?? 0;
  const scale = (to: number) => act(`Scaled to ${to}`, () => merge({ spec: { replicas: to } }, `${path}/scale`));
  const restart = () =>
    merge({
      spec: { template: { metadata: { annotations: { "kubectl.kubernetes.io/restartedAt": new Date().toISOString() } } } },
    });
  return (
    <div class="actions">
      {said && (
        <span role="status" class={said.failed ? "problem" : "quiet"}>
          {said.text}
        </span>
      )}
      {scales && (
        <span class="stepper" title={mayScale ? "" : REFUSED}>
          <button type="button" aria-label="One fewer" disabled={replicas === 0 || !mayScale} onClick={scale(replicas - 1)}>
            −
          </button>
          <output>{replicas}</output>
          <button type="button" aria-label="One more" disabled={!mayScale} onClick={scale(replicas + 1)}>
            +
          </button>
        </span>
      )}
      {restarts && (
        <button type="button" disabled={!mayChange} title={mayChange ? "" : REFUSED} onClick={act("Restarting", restart)}>
          Restart
        </button>
      )}
      {resource.group === "batch" && resource.name === "cronjobs" && (
        <>
          <button type="button" onClick={act("Started", () => send("POST", pathOf({ ...resource, name: "jobs" }, object.metadata.namespace), jobOf(object)))}>
            Run now
          </button>
          <button
            type="button"
            disabled={!mayChange}
            title={mayChange ? "" : REFUSED}
            onClick={act(object.spec.suspend ? "Resumed" : "Suspended", () => merge({ spec: { suspend: !object.spec.suspend } }))}
          >
            {object.spec.suspend ? "Resume" : "Suspend"}
          </button>
        </>
      )}
      {resource.name === "nodes" && !resource.group && (
        <button
          type="button"
          disabled={!mayChange}
          title={mayChange ? "" : REFUSED}
          onClick={act(object.spec.unschedulable ? "Uncordoned" : "Cordoned", () =>
            merge({ spec: { unschedulable: object.spec.unschedulable ? null : true } }),
          )}
        >
          {object.spec.unschedulable ? "Uncordon" : "Cordon"}
        </button>
      )}
      <button
        type="button"
        class="danger"
        disabled={!mayDelete}
        title={mayDelete ? "" : REFUSED}
        onClick={() => dialog.current!.showModal()}
      >
        Delete
      </button>
      <dialog ref={dialog}>
        <form method="dialog">
          <p>
            Delete {resource.kind} <b>{object.metadata.name}</b>?
          </p>
          <div class="buttons">
            <button autofocus>Cancel</button>
            <button class="danger main" onClick={act("Deleted", () => send("DELETE", path, {}))}>
              Delete
            </button>
          </div>
        </form>
      </dialog>
    </div>
  );
}

/** What `kubectl create job --from` makes of a CronJob. */
function jobOf({ apiVersion, kind, metadata: { name, uid }, spec: { jobTemplate } }: any) {
  return {
    apiVersion: "batch/v1",
    kind: "Job",
    metadata: {
      generateName: `${name}-`,
      labels: jobTemplate.metadata?.labels,
      annotations: { ...jobTemplate.metadata?.annotations, "cronjob.kubernetes.io/instantiate": "manual" },
      ownerReferences: [{ apiVersion, kind, name, uid, controller: true }],
    },
    spec: jobTemplate.spec,
  };
}
