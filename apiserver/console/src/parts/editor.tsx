// YAML in, what the server would make of it, then the write.

import { useSignal } from "@preact/signals";
import { structuredPatch } from "diff";
import { Fragment } from "preact";
import { useState } from "preact/hooks";
import type { KubeObject, Reference } from "../api/objects";
import { linkTo } from "../route";
import { namespace } from "../settings";
import { planApply, planEdit, type Change } from "../writes/apply";
import { Code } from "./code";

export function Editor(props: {
  initial: string;
  readOnly?: string;
  /** The object whose text this is, when it exists already. */
  edited?: KubeObject;
  /** Called with that object as it is after a write. */
  written?: (object: KubeObject) => void;
  /** Whether the text is the result of a write. */
  saved?: boolean;
}) {
  const typed = useSignal(props.initial);
  const [changes, setChanges] = useState<Change[] | null>(null);
  const [said, say] = useState<{ text: string; failed: boolean; written?: Reference[] } | null>(
    props.saved ? { text: "Applied", failed: false } : null,
  );
  const busy = useSignal(false);
  const run = async (work: () => Promise<void>) => {
    if (busy.value) return;
    busy.value = true;
    say(null);
    try {
      await work();
    } catch (error) {
      say({ text: (error as Error).message, failed: true });
    }
    busy.value = false;
  };
  const target = namespace.value || "default";
  const check = () =>
    run(async () =>
      setChanges(await (props.edited ? planEdit(typed.value, props.edited) : planApply(typed.value, target))),
    );
  const apply = () =>
    run(async () => {
      const written: Reference[] = [];
      const failures: string[] = [];
      // As with kubectl, an object that is refused doesn't stop the others.
      for (const { target, write } of changes ?? []) {
        try {
          const object = await write();
          written.push(target);
          props.written?.(object);
        } catch (error) {
          failures.push(`${titleOf(target)}: ${(error as Error).message}`);
        }
      }
      setChanges(null);
      const text =
        failures.length === 0 ? "Applied" : `${failures.join("\n")}${written.length > 0 ? "\nApplied:" : ""}`;
      say({ text, failed: failures.length > 0, written });
    });
  return (
    <div class="editor">
      <div class="tools">
        {props.readOnly ? (
          <span class="quiet">{props.readOnly}</span>
        ) : changes ? (
          <>
            <button
              type="button"
              class="main"
              disabled={busy.value || changes.every(({ before, after }) => before === after)}
              onClick={apply}
            >
              Apply
            </button>
            <button type="button" onClick={() => setChanges(null)}>
              Back to editing
            </button>
          </>
        ) : (
          <>
            <button type="button" class="main" disabled={busy.value || !typed.value.trim()} onClick={check}>
              Review changes
            </button>
            <span class="quiet">
              You see the difference before anything is written.
              {!props.edited && ` Objects without a namespace go to ${target}.`}
            </span>
          </>
        )}
        {said && (
          <span role="status" class={said.failed ? "problem" : "state ok"}>
            {said.text}
            {said.written?.map((target, place) => (
              <Fragment key={place}>
                {" "}
                <a href={linkTo(target)}>{titleOf(target)}</a>
              </Fragment>
            ))}
          </span>
        )}
      </div>
      {changes && (
        <div class="differences">
          {changes.map((change, place) => (
            <Difference key={place} change={change} />
          ))}
        </div>
      )}
      <Code
        text={props.readOnly ? props.initial : typed.value}
        readOnly={Boolean(props.readOnly)}
        hidden={changes !== null}
        change={(text) => {
          typed.value = text;
          say(null);
        }}
        submit={() => void (props.readOnly || check())}
      />
    </div>
  );
}

function titleOf({ kind, namespace, name }: Reference): string {
  return `${kind} ${namespace && `${namespace}/`}${name}`;
}

function Difference({ change }: { change: Change }) {
  const { hunks } = structuredPatch("", "", change.before, change.after, "", "", { context: 3 });
  return (
    <section>
      <h2>
        {titleOf(change.target)}
        {!change.before && <span class="state ok">new</span>}
      </h2>
      {change.note && <p class="note">{change.note}</p>}
      {hunks.length === 0 && <p class="quiet">Nothing changes.</p>}
      {hunks.map((hunk) => (
        <pre key={hunk.newStart} class="diff">
          {hunk.lines
            .filter((line) => !line.startsWith("\\"))
            .map((line, index) => (
              <div key={index} class={line[0] === "+" ? "added" : line[0] === "-" ? "removed" : ""}>
                {line}
              </div>
            ))}
        </pre>
      ))}
    </section>
  );
}
