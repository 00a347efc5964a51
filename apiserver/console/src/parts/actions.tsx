// What can be done with an object at the press of a button.

import type { ComponentChildren } from "preact";
import { useEffect, useRef, useState } from "preact/hooks";
import type { Resource } from "../api/discovery";
import { is, referenceTo, type KubeObject } from "../api/objects";
import { useMay } from "../api/rights";
import { clusterFlags } from "../identity";
import { forwardCommands } from "../port-forward";
import { cordon, pause, remove, restart, runNow, scale, suspend } from "../writes/operations";
import { Commands, Confirm, Dialog } from "./dialog";
import { Drain } from "./drain";

const REFUSED = "You don't have the right to do this.";

export function Actions({ resource, object }: { resource: Resource; object: KubeObject }) {
  const [said, say] = useState<{ text: string; failed: boolean } | null>(null);
  const [asking, ask] = useState<"delete" | "stop" | "drain" | "forward" | null>(null);
  const close = () => ask(null);
  const target = referenceTo(object);
  const act = (done: string, call: () => Promise<unknown>) => () =>
    void call().then(
      () => say({ text: done, failed: false }),
      (error: Error) => say({ text: error.message, failed: true }),
    );
  const mayChange = useMay("patch", resource, object);
  const mayScale = useMay("patch", resource, object, "scale");
  const mayDelete = useMay("delete", resource, object);
  const change = (title: string, done: string, call: () => Promise<unknown>) => (
    <Action allowed={mayChange} run={act(done, call)}>
      {title}
    </Action>
  );
  const scaleTo = (to: number) => act(`Scaled to ${to}`, () => scale(target, to))();
  const forwards = forwardCommands(object, clusterFlags);
  return (
    <div class="actions">
      {said && (
        <span role="status" class={said.failed ? "problem" : "quiet"}>
          {said.text}
        </span>
      )}
      {is(object, "apps/Deployment", "apps/StatefulSet", "apps/ReplicaSet") && (
        <Stepper
          key={asking}
          replicas={object.spec.replicas ?? 0}
          allowed={mayScale}
          set={(to) => (to === 0 ? ask("stop") : scaleTo(to))}
        />
      )}
      {is(object, "apps/Deployment", "apps/StatefulSet", "apps/DaemonSet") &&
        change("Restart", "Restarting", () => restart(target))}
      {is(object, "apps/Deployment") &&
        (object.spec.paused
          ? change("Resume", "Resumed", () => pause(target, false))
          : change("Pause", "Paused", () => pause(target, true)))}
      {is(object, "batch/CronJob") && <Action run={act("Started", () => runNow(object))}>Run now</Action>}
      {is(object, "batch/CronJob") &&
        (object.spec.suspend
          ? change("Resume", "Resumed", () => suspend(target, false))
          : change("Suspend", "Suspended", () => suspend(target, true)))}
      {is(object, "Node") && (
        <>
          {object.spec.unschedulable
            ? change("Uncordon", "Uncordoned", () => cordon(target, false))
            : change("Cordon", "Cordoned", () => cordon(target, true))}
          <Action allowed={mayChange} run={() => ask("drain")}>
            Drain
          </Action>
        </>
      )}
      {forwards.length > 0 && <Action run={() => ask("forward")}>Forward a port</Action>}
      <Action danger allowed={mayDelete} run={() => ask("delete")}>
        Delete
      </Action>
      {asking === "delete" && (
        <Confirm verb="Delete" close={close} confirm={act("Deleted", () => remove(target))}>
          Delete {resource.kind} <b>{target.name}</b>?
        </Confirm>
      )}
      {asking === "stop" && (
        <Confirm verb="Scale to 0" close={close} confirm={() => scaleTo(0)}>
          Stop all pods of {resource.kind} <b>{target.name}</b>?
        </Confirm>
      )}
      {asking === "drain" && <Drain node={target} close={close} />}
      {asking === "forward" && (
        <Dialog close={close}>
          <p>
            A web page can't open a port on your machine. Run this there; the first number is the local port.
          </p>
          {forwards.map((command) => (
            <Commands key={command} lines={[command]} />
          ))}
          <form method="dialog" class="buttons">
            <button type="submit">Close</button>
          </form>
        </Dialog>
      )}
    </div>
  );
}

function Action({
  allowed = true,
  danger,
  run,
  children,
}: {
  allowed?: boolean;
  danger?: boolean;
  run: () => void;
  children: ComponentChildren;
}) {
  return (
    <button
      type="button"
      class={danger ? "danger" : ""}
      disabled={!allowed}
      title={allowed ? "" : REFUSED}
      onClick={run}
    >
      {children}
    </button>
  );
}

/** A number that is typed counts when Enter is pressed. */
function Stepper({
  replicas,
  allowed,
  set,
}: {
  replicas: number;
  allowed: boolean;
  set: (to: number) => void;
}) {
  const [typed, type] = useState<string | null>(null);
  const field = useRef<HTMLInputElement>(null);
  useEffect(() => type(null), [replicas]);
  const submit = (event: SubmitEvent) => {
    event.preventDefault();
    // The state is drawn once in a frame, so it may lack the last keys. The field has them.
    const wanted = Number(field.current?.value ?? replicas);
    if (wanted !== replicas) set(wanted);
  };
  return (
    <form class="stepper" title={allowed ? "" : REFUSED} onSubmit={submit}>
      <button
        type="button"
        aria-label="One fewer"
        disabled={replicas === 0 || !allowed}
        onClick={() => set(replicas - 1)}
      >
        −
      </button>
      <input
        ref={field}
        aria-label="Replicas"
        title="Type a number and press Enter"
        inputMode="numeric"
        pattern="\d{1,6}"
        required
        disabled={!allowed}
        value={typed ?? replicas}
        onInput={(event) => type(event.currentTarget.value)}
        onBlur={() => type(null)}
      />
      <button type="button" aria-label="One more" disabled={!allowed} onClick={() => set(replicas + 1)}>
        +
      </button>
    </form>
  );
}
