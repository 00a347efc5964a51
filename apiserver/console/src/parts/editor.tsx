// YAML in, what the server would make of it, then the write.

import { structuredPatch } from "diff";
import { Fragment } from "preact";
import { useState } from "preact/hooks";
import { plan, type Change } from "../apply";
import { Code } from "./code";

export function Editor(props: {
  initial: string;
  readOnly?: string;
  /** The object whose text this is, when it exists already. */
  edited?: any;
  /** Called with that object as it is after a write. */
  written?: (object: any) => void;
}) {
  const [text, setText] = useState(props.initial);
  const [changes, setChanges] = useState<Change[] | null>(null);
  const [said, say] = useState<{ text: string; failed: boolean; written?: Change[] } | null>(null);
  const [busy, setBusy] = useState(false);
  const run = async (work: () => Promise<void>) => {
    setBusy(true);
    say(null);
    try {
      await work();
    } catch (error) {
      say({ text: (error as Error).message, failed: true });
    }
    setBusy(false);
  };
  const check = () => run(async () => setChanges(await plan(text, props.edited)));
  const apply = () =>
    run(async () => {
      let last: any;
      for (const change of changes ?? []) last = await change.write();
      setChanges(null);
      // The page of an object that is edited shows it anyway.
      say({ text: "Applied", failed: false, written: props.edited ? [] : changes! });
      props.written?.(last);
    });
  return (
    <div class="editor">
      <div class="tools">
        {props.readOnly ? (
          <span class="quiet">{props.readOnly}</span>
        ) : changes ? (
          <>
            <button type="button" class="main" disabled={busy || changes.every(({ before, after }) => before === after)} onClick={apply}>
              Apply
            </button>
            <button type="button" onClick={() => setChanges(null)}>
              Back to editing
            </button>
          </>
        ) : (
          <>
            <button type="button" class="main" disabled={busy || !text.trim()} onClick={check}>
              Review changes
            </button>
            <span class="quiet">You see the difference before anything is written.</span>
          </>
        )}
        {said && (
          <span role="status" class={said.failed ? "problem" : "state ok"}>
            {said.text}
            {said.written?.map(({ title, link }) => (
              <Fragment key={link}>
                {" "}
                <a href={link}>{title}</a>
              </Fragment>
            ))}
          </span>
        )}
      </div>
      {changes && (
        <div class="changes">
          {changes.map((change) => (
            <Difference key={change.title} change={change} />
          ))}
        </div>
      )}
      <Code
        text={props.readOnly ? props.initial : text}
        readOnly={Boolean(props.readOnly)}
        hidden={changes !== null}
        change={(text) => {
          setText(text);
          say(null);
        }}
        submit={() => void check()}
      />
    </div>
  );
}

function Difference({ change }: { change: Change }) {
  const { hunks } = structuredPatch("", "", change.before, change.after, "", "", { context: 3 });
  return (
    <section>
      <h2>
        {change.title}
        {!change.before && <span class="state ok">new</span>}
      </h2>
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
