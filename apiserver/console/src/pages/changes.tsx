// Who changed what in a namespace or in the cluster, up to the moment that is shown.

import { usePolled } from "../api/polling";
import { listChanges } from "../history";
import { clusterFlags } from "../identity";
import { ChangedObject, ChangeEntry } from "../parts/changes";
import { Entry } from "../parts/entry";
import { useParameter } from "../route";
import { namespace } from "../settings";
import { at, dateTime } from "../time";

const EVERY_MS = 10_000;

export function ChangesPage() {
  const [user, setUser] = useParameter("user");
  const [derived, setDerived] = useParameter("derived");
  const [before, setBefore] = useParameter("before");
  const query = {
    namespace: namespace.value,
    until: at.value ? Math.ceil(at.value.time) : undefined,
    user,
    derived,
    before,
  };
  const { value, error } = usePolled(() => listChanges(query), EVERY_MS, JSON.stringify(query));
  return (
    <section class="page">
      <header class="page-head">
        <h1>Changes</h1>
        <label class="check">
          <input
            type="checkbox"
            checked={derived !== ""}
            onChange={() => setDerived(derived ? "" : "true")}
          />{" "}
          Also those of controllers
        </label>
        <Entry class="user" label="User" placeholder="User" value={user} set={setUser} />
      </header>
      <div class="changes">
        {error && <p class="problem">{error.message}</p>}
        {!value && !error && <p class="quiet">Loading…</p>}
        <ol>
          {value?.changes.map((change) => (
            <ChangeEntry key={change.revision} change={change} withStatus={false}>
              {change.kind || change.resource} <ChangedObject change={change} />
              {change.namespace && ` in ${change.namespace}`}{" "}
              {change.type !== "Created" && (
                <code class="quiet">
                  trireme undo --change {change.revision} {clusterFlags}
                </code>
              )}
            </ChangeEntry>
          ))}
        </ol>
        {before && (
          <button type="button" onClick={() => setBefore("")}>
            Latest changes
          </button>
        )}{" "}
        {value?.before ? (
          <button type="button" onClick={() => setBefore(String(value.before))}>
            Earlier changes
          </button>
        ) : (
          value && <p class="quiet">The history begins {dateTime(value.oldest.time)}.</p>
        )}
        {!!value?.forbidden.length && (
          <p class="quiet" title={value.forbidden.join(", ")}>
            What you may not list is left out.
          </p>
        )}
      </div>
    </section>
  );
}
