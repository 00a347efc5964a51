import { useMemo, useState } from "preact/hooks";
import { difference, quiet, toYaml } from "../apply";
import { at, clockTime } from "../time";
import { Editor } from "./editor";

/** The text is that of the moment when it was opened: what others change meanwhile must not move under the cursor. */
export default function Yaml({ object }: { object: any }) {
  const [opened, open] = useState(object);
  const [round, again] = useState(0);
  const shown = at.value ? object : opened;
  const text = useMemo(() => toYaml(withoutManagers(shown)), [shown]);
  // The status changes all the time.
  const newer =
    !at.value &&
    Number(object.metadata.resourceVersion) > Number(opened.metadata.resourceVersion) &&
    difference(quiet(opened), quiet(object)) !== undefined;
  return (
    <>
      {newer && (
        <p class="quiet newer">
          It has changed since you opened it.{" "}
          <button
            type="button"
            onClick={() => {
              open(object);
              again(round + 1);
            }}
          >
            Discard edits and reload
          </button>
        </p>
      )}
      <Editor
        key={round}
        initial={text}
        readOnly={at.value ? `As of ${clockTime(at.value.time)}` : undefined}
        edited={withoutManagers(opened)}
        written={open}
      />
    </>
  );
}

function withoutManagers(object: any): any {
  const { managedFields: _, ...metadata } = object.metadata;
  return { ...object, metadata };
}
