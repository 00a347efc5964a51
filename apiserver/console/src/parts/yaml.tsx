import { useMemo, useState } from "preact/hooks";
import type { KubeObject } from "../api/objects";
import { at, clockTime } from "../time";
import { comparable, editable } from "../writes/apply";
import { Editor } from "./editor";

/**
 * The text is that of the moment when it was opened: what others change meanwhile must not move under the
 * cursor.
 */
export default function Yaml({ object }: { object: KubeObject }) {
  const [opened, open] = useState(object);
  const [round, again] = useState(0);
  const [savedIn, setSavedIn] = useState(-1);
  const shown = at.value ? object : opened;
  const text = useMemo(() => editable(shown), [shown]);
  // The status changes all the time.
  const newer =
    !at.value &&
    Number(object.metadata.resourceVersion) > Number(opened.metadata.resourceVersion) &&
    comparable(opened) !== comparable(object);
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
        edited={opened}
        written={(saved) => {
          open(saved);
          again(round + 1);
          setSavedIn(round + 1);
        }}
        saved={savedIn === round}
      />
    </>
  );
}
