import type { Activity } from "../activity";
import { linkOfKind } from "../route";
import { clockTime, goTo, oldest } from "../time";
import { Name } from "./name";

/**
 * What happened, newest first. A click on a time shows the cluster at that moment. On the page of an object,
 * `of` is its name.
 */
export function ActivityList({ entries, of }: { entries: Activity[]; of?: string }) {
  return (
    <ol class="activity-list">
      {entries.map((entry) => (
        <li key={entry.key} class={entry.tone}>
          <When time={entry.time} />
          <span class="what">
            <b>{entry.title}</b>
            {entry.count > 1 && <span class="quiet">×{entry.count}</span>}
            {entry.about?.name !== of && <About entry={entry} />}
          </span>
          <span class="text" title={entry.text}>
            {entry.text}
          </span>
        </li>
      ))}
    </ol>
  );
}

export function When({ time }: { time: number }) {
  const kept = oldest.value !== null && time >= oldest.value.time;
  return (
    <button
      type="button"
      class="when"
      disabled={!kept}
      title={kept ? "Show the cluster at this moment" : "Older than the store's history"}
      onClick={() => void goTo(time)}
    >
      {clockTime(time)}
    </button>
  );
}

export function About({ entry: { about } }: { entry: Activity }) {
  if (!about) return null;
  return (
    <Name name={about.name} link={linkOfKind(about.apiVersion, about.kind, about.namespace, about.name)} />
  );
}
