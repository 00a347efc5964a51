// What changed in an object, when, and by whom. It works for deleted objects too.

import type { ComponentChildren } from "preact";
import { useEffect, useState } from "preact/hooks";
import { changesOf, headline, type Change, type Changes, type Listed } from "../history";
import { objectLink } from "../route";
import { at, dateTime } from "../time";
import "./changes.css";

/**
 * The changes are read again when `version`, the object's resourceVersion, has been the same for this long.
 */
const SETTLE_MS = 500;

export function ChangeList({ path, name, version }: { path: string; name: string; version?: string }) {
  const [found, setFound] = useState<Changes | null>(null);
  const [failure, fail] = useState("");
  const [withStatus, showStatus] = useState(false);
  /** The revision before which the shown page begins. */
  const [before, setBefore] = useState<number | undefined>(undefined);
  useEffect(() => {
    let wanted = true;
    const read = () =>
      changesOf(path, name, before).then(
        (changes) => {
          if (!wanted) return;
          setFound(changes);
          fail("");
        },
        (error: Error) => wanted && fail(error.message),
      );
    const timer = setTimeout(read, found ? SETTLE_MS : 0);
    return () => {
      wanted = false;
      clearTimeout(timer);
    };
  }, [path, name, version, before]);

  if (failure) return <p class="empty">{failure}</p>;
  if (!found) return <p class="quiet">Loading…</p>;
  const shown = found.changes.filter((change) => withStatus || !change.onlyStatus);
  return (
    <div class="changes">
      <label>
        <input
          type="checkbox"
          checked={withStatus}
          onChange={(event) => showStatus(event.currentTarget.checked)}
        />{" "}
        Show changes of the status ({found.changes.filter((change) => change.onlyStatus).length})
      </label>
      <ol>
        {shown.map((change) => (
          <ChangeEntry key={change.revision} change={change} withStatus={withStatus} />
        ))}
      </ol>
      {before !== undefined && (
        <button type="button" onClick={() => setBefore(undefined)}>
          Latest changes
        </button>
      )}{" "}
      {found.more ? (
        <button type="button" onClick={() => setBefore(found.changes.at(-1)?.revision)}>
          Earlier changes
        </button>
      ) : (
        <p class="quiet">The history begins {dateTime(found.oldest.time)}.</p>
      )}
    </div>
  );
}

/** `children` follow the headline. */
export function ChangeEntry({
  change,
  withStatus,
  children,
}: {
  change: Change;
  withStatus: boolean;
  children?: ComponentChildren;
}) {
  // A deleted object is shown as it was last.
  const revision = change.type === "Deleted" ? change.revision - 1 : change.revision;
  const fields = change.fields.filter(({ path }) => withStatus || !/^status\b/.test(path));
  return (
    <li>
      <p>
        <button
          type="button"
          title="Show the cluster at this moment"
          onClick={() => (at.value = { revision, time: change.time })}
        >
          {dateTime(change.time)}
        </button>{" "}
        <b>{headline(change)}</b> {children}
      </p>
      {fields.map(({ path, before, after }) => (
        <p key={path} class="field">
          <code>{path}</code> {before === undefined ? "added: " : <del>{before}</del>}
          {before !== undefined && after !== undefined && " → "}
          {after === undefined ? " removed" : <ins>{after}</ins>}
        </p>
      ))}
      {change.omittedFields > 0 && <p class="field quiet">and {change.omittedFields} more fields</p>}
    </li>
  );
}

/** The name of a change's object, as a link to all its changes. */
export function ChangedObject({ change }: { change: Listed }) {
  const resource = { group: change.group, name: change.resource };
  return <a href={objectLink(resource, change.namespace, change.name, "changes")}>{change.name}</a>;
}
