// The store: its members, their leader, how far each has applied the log, and how many failures it tolerates.

import { useEffect, useState } from "preact/hooks";
import { ApiError, request } from "../api/client";
import { STORE } from "../api/paths";
import { summary, type StoreHealth } from "../store-health";
import { at } from "../time";
import { bytes } from "../usage";

const EVERY_MS = 1000;
/** The API server waits for silent members for up to 12 s. */
const ANSWER_MS = 15_000;
/** The lag at which the drawn log begins to shrink. */
const NO_LAG = 10;

export interface StoreView {
  /** The last verdict. */
  store?: StoreHealth;
  /** Whether the last request got it. */
  current: boolean;
  failed?: ApiError;
}

/** Follows the API server's verdict on the store while the present is shown. */
export function useStore(everyMs = EVERY_MS): StoreView {
  const [view, setView] = useState<StoreView>({ current: false });
  const past = at.value !== null;
  useEffect(() => {
    if (past) return;
    let next: ReturnType<typeof setTimeout>;
    let ended = false;
    const look = async () => {
      try {
        if (!document.hidden) {
          const response = await request(STORE, { signal: AbortSignal.timeout(ANSWER_MS) });
          setView({ store: (await response.json()) as StoreHealth, current: true });
        }
      } catch (error) {
        setView(({ store }) => ({
          store,
          current: false,
          failed: error instanceof ApiError ? error : undefined,
        }));
        if (error instanceof ApiError && error.code === 403) return;
      }
      if (!ended) next = setTimeout(look, everyMs);
    };
    void look();
    return () => {
      ended = true;
      clearTimeout(next);
    };
  }, [past]);
  return view;
}

export function Store({ view: { store, current, failed } }: { view: StoreView }) {
  if (failed?.code === 403) return null;
  const past = at.value !== null;
  const members = store?.members ?? [];
  const said = store && summary(store, current);
  const term = Math.max(0, ...members.map((member) => member.term ?? 0));
  return (
    <section class={`panel store ${past || !current ? "stale" : ""}`} aria-labelledby="store">
      <header>
        <h2 id="store">Store</h2>
        {said && (
          <p class="counts">
            <span class={`state ${said.health}`}>{said.members}</span>
            <span>{said.quorum}</span>
            {store.alarms?.map((alarm) => (
              <span key={alarm} class="state failing">
                alarm {alarm}
              </span>
            ))}
            {term > 0 && (
              <span>
                term <b>{term}</b>
              </span>
            )}
          </p>
        )}
        <p class="legend quiet">A bar shows how much of the log a member has applied.</p>
      </header>
      {past && <p class="quiet">The store's members are known for the present only.</p>}
      {failed && <p class="quiet">{failed.message}</p>}
      <ul class="members">
        {members.map((member) => (
          <li
            key={`${member.id} ${member.endpoint}`}
            class={
              member.healthy === null ? "unknown" : member.error ? "failing" : member.leader ? "leader" : ""
            }
          >
            <b>{member.name || member.endpoint}</b>
            <span class="role">
              {member.error ? "" : member.leader ? "leader" : member.learner ? "learner" : "follower"}
            </span>
            <Log behind={member.lag ?? 0} />
            <span class="quiet figure">
              {member.error ??
                (member.lag && member.lag > NO_LAG ? `${member.lag.toLocaleString()} behind` : "up to date")}
            </span>
            <span class="quiet figure size">
              {member.error || member.bytes === null ? "" : bytes(member.bytes)}
            </span>
          </li>
        ))}
      </ul>
    </section>
  );
}

/** How much of the log is applied: the missing part is drawn on a logarithmic scale. */
function Log({ behind }: { behind: number }) {
  const share = Math.max(0, 1 - Math.log10(Math.max(1, behind / NO_LAG)) / 5);
  return (
    <span class="log-end" aria-hidden="true">
      <i style={{ transform: `scaleX(${share})` }} />
    </span>
  );
}
