import { withQuery } from "../api/client";
import { find, pathOf, plural, resources } from "../api/discovery";
import { useFeed } from "../api/feeds";
import { Entry } from "../parts/entry";
import { ResourceTable } from "../parts/resource-table";
import { useParameter } from "../route";
import { namespace } from "../settings";

export function List({ group, name }: { group: string; name: string }) {
  const resource = find(group, name);
  if (!resource) {
    return resources.value.length > 0 ? <p class="empty">This cluster doesn't serve {name}.</p> : null;
  }
  return <Known resource={resource} />;
}

function Known({ resource }: { resource: NonNullable<ReturnType<typeof find>> }) {
  const [filter, setFilter] = useParameter("filter");
  const [labels, setLabels] = useParameter("labels");
  const path = withQuery(pathOf(resource, namespace.value), { labelSelector: labels });
  const feed = useFeed(path, "table");
  feed.changes.value;
  const counts = { failing: 0, pending: 0 };
  for (const item of feed.items.values()) {
    if (item.health === "failing" || item.health === "pending") counts[item.health] += 1;
  }
  return (
    <section class="page fill">
      <header class="page-head">
        <h1>{plural(resource)}</h1>
        <p class="counts">
          {!feed.error && (
            <b>
              {(feed.items.size + (feed.rest.beyond ?? 0)).toLocaleString()}
              {feed.rest.beyond === undefined && "+"}
            </b>
          )}
          {feed.rest.cut && counts.pending + counts.failing > 0 && (
            <span class="quiet">among the first:</span>
          )}
          {counts.pending > 0 && <span class="state pending">{counts.pending.toLocaleString()} pending</span>}
          {counts.failing > 0 && <span class="state failing">{counts.failing.toLocaleString()} failing</span>}
          {!feed.complete && <span class="quiet">loading…</span>}
        </p>
        <input
          type="search"
          placeholder="Filter: words, -without"
          aria-label="Filter"
          value={filter}
          onInput={(event) => setFilter(event.currentTarget.value)}
        />
        <Entry
          class="labels"
          label="Labels"
          placeholder="Labels: app=web, tier!=db"
          value={labels}
          set={setLabels}
        />
      </header>
      <ResourceTable
        key={path}
        resource={resource}
        path={path}
        filter={filter}
        withNamespace={resource.namespaced && !namespace.value}
      />
    </section>
  );
}
