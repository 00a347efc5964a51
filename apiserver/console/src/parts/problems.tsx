// The top of the overview: what is broken and why. It says that nothing is only if it could look everywhere.

import { useMemo, useRef } from "preact/hooks";
import { entriesOf } from "../activity";
import { withQuery } from "../api/client";
import { resources } from "../api/discovery";
import { useFeed, type Feed } from "../api/feeds";
import { coreList } from "../api/paths";
import { usePolled } from "../api/polling";
import { diagnoseStore } from "../diagnosis/store";
import { suspects } from "../diagnosis/suspects";
import { examineAll } from "../examine";
import { namespace } from "../settings";
import { count } from "../words";
import { Findings } from "./findings";
import type { StoreView } from "./store";

/** Each costs up to four small requests in every round. */
const MOST_SUSPECTS = 24;
const EVERY_MS = 10_000;
const MOST_SHOWN = 12;
const MOST_WARNINGS = 500;

export interface Lists {
  /** In a large cluster, only those that are pending. */
  pods: Feed;
  large: boolean;
  /** Whether it is known yet if the cluster is large. */
  known: boolean;
  nodes: Feed;
  workloads: [kind: string, feed: Feed][];
}

/** `outdated` is true while objects don't show the present. Only the store is diagnosed then. */
export function Problems({ lists, view, outdated }: { lists: Lists; view: StoreView; outdated: boolean }) {
  const { pods, large, nodes, workloads } = lists;
  const claims = useFeed(coreList("persistentvolumeclaims", namespace.value), "table");
  const endpoints = useFeed(coreList("endpoints", namespace.value), "table");
  const events = useFeed(withQuery(coreList("events", namespace.value), { fieldSelector: "type=Warning" }), "events", { most: MOST_WARNINGS });
  const feeds: [string, Feed][] = [
    ["pods", pods],
    ...workloads.map(([kind, feed]): [string, Feed] => [`${kind}s`, feed]),
    ["Services", endpoints],
    ["claims", claims],
    ["nodes", nodes],
  ];
  const { chosen, left } = useMemo(() => {
    const warnings = large ? entriesOf(events).sort((a, b) => b.time - a.time) : [];
    return suspects({ pods: [pods], workloads, claims, endpoints, nodes, warnings }, MOST_SUSPECTS);
  }, [large, events.version, ...feeds.flatMap(([, feed]) => [feed, feed.version])]);

  // The first round waits for all lists. Later ones don't wait for a list that is read again.
  const listedFor = useRef<string | null>(null);
  if (lists.known && feeds.every(([, feed]) => feed.complete)) listedFor.current = namespace.value;
  const ready = resources.value.length > 0 && listedFor.current === namespace.value && !outdated;
  const key = JSON.stringify(chosen);
  // When a pod gets a status that none had, the next round starts at once.
  const states = useMemo(() => [...new Set(pods.sorted.map(({ cells }) => cells[2]))].sort(), [pods, pods.version]);
  const examined = usePolled(async () => ({ key, findings: ready ? await examineAll(chosen) : [] }), EVERY_MS, `${namespace.value} ${ready}`, key + states.join());
  const findings = [...(view.store ? diagnoseStore(view.store, view.current) : []), ...(examined.value?.findings ?? [])];

  const named = (test: (feed: Feed) => unknown) => feeds.filter(([, feed]) => test(feed)).map(([name]) => name);
  const forbidden = [...named((feed) => feed.error?.code === 403), ...(view.failed?.code === 403 ? ["the store"] : [])];
  const failed = [...named((feed) => feed.error && feed.error.code !== 403), ...(view.failed && view.failed.code !== 403 ? ["the store"] : [])];
  const cut = named((feed) => feed.rest.cut);
  const gaps = [
    forbidden.length > 0 && `You may not read ${forbidden.join(", ")}.`,
    failed.length > 0 && `Failed to read ${failed.join(", ")}.`,
    large && "Of so many pods, only those are examined that are pending, have a warning, or belong to an incomplete workload.",
    cut.length > 0 && `Only the first ${cut.join(", ")} are checked; choose a namespace.`,
    left > 0 && `${count(left, "more object")} may have problems; choose a namespace.`,
    findings.length > MOST_SHOWN && `The first ${MOST_SHOWN} are shown.`,
  ].filter(Boolean);
  const looking = !ready || named((feed) => !feed.complete).length > 0 || examined.value?.key !== key || (!view.store && !view.failed);
  const verdict = outdated ? "Unknown" : looking ? "Looking…" : gaps.length > 0 ? "None found, but not everything was checked" : "None";
  const worst = findings.some(({ severity }) => severity === "failing") ? "failing" : "pending";
  return (
    <section class="panel problems" aria-labelledby="problems">
      <header>
        <h2 id="problems">Problems</h2>
        <p class={`state ${findings.length > 0 ? worst : verdict === "None" ? "ok" : "unknown"}`} role="status">
          {findings.length > 0 ? `${findings.length}${looking && !outdated ? " so far" : ""}` : verdict}
        </p>
        {!outdated && gaps.length > 0 && <p class="quiet">{gaps.join(" ")}</p>}
      </header>
      {findings.length > 0 && <Findings findings={findings.slice(0, MOST_SHOWN)} />}
    </section>
  );
}
