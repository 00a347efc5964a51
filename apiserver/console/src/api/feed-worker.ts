// Follows lists of objects: pages first, then a watch. It runs beside the page, so that tens of thousands of objects
// never hold up the screen, and passes on only what the page shows.

import type { Activity } from "../activity";
import { healthReader, type Health } from "../health";
import type { Cell, Column, FeedMessage, FeedOrder, Item } from "./feeds";

const PAGE = 500;
/** Changes are passed on together, at most this often; the page has more to do for long lists. */
const BEAT_MS = 120;
const LONG_BEAT_MS = 800;
const LONG = 4000;
/** So many items are handed over at once, because the page has to unpack them between two frames. */
const PART = 500;
const RETRY_MS = [250, 1000, 2000, 5000];

let token = "";
const running = new Map<number, AbortController>();

self.onmessage = ({ data }: MessageEvent<FeedOrder>) => {
  if (data.type === "token") {
    token = data.token;
  } else if (data.type === "close") {
    running.get(data.id)?.abort();
    running.delete(data.id);
  } else {
    const abort = new AbortController();
    running.set(data.id, abort);
    void new Feed(data, abort.signal).run();
  }
};

interface Failure {
  code: number;
  message: string;
}

class Feed {
  private readonly changed = new Map<string, Item>();
  private readonly gone = new Set<string>();
  private columns: Column[] | undefined;
  private beat: ReturnType<typeof setTimeout> | undefined;
  private health: (cells: Cell[]) => Health = () => "unknown";
  /** Where the watch goes on; empty when the list has to be read again. */
  private version = "";
  private failures = 0;
  private readonly known = new Set<string>();
  private flushed = 0;

  constructor(
    private readonly order: Extract<FeedOrder, { type: "open" }>,
    private readonly signal: AbortSignal,
  ) {}

  async run() {
    while (!this.signal.aborted) {
      try {
        this.version ||= await this.list();
        if (this.order.revision !== null) return;
        await this.watch();
      } catch (error) {
        if (this.signal.aborted) return;
        const { code = 0, message = "no connection" } = error as Partial<Failure>;
        const live = this.order.revision === null;
        // The history that a watch or a page needs is gone, or of a store that was replaced: the list is read again.
        if (live && (code === 410 || code === 504)) this.version = "";
        // A broken connection is usually back at once, perhaps with another API server.
        else if (code || this.failures > 0) this.post({ error: { code, message } });
        // The past doesn't change, and nor does a token.
        if (!live || code === 401) return;
        // Rights and custom resources seldom do, but a proxy may answer once for an API server that is away.
        const wait = (code === 403 || code === 404) && this.failures > 0 ? 15_000 : RETRY_MS[Math.min(this.failures, RETRY_MS.length - 1)];
        this.failures += 1;
        await new Promise((resolve) => setTimeout(resolve, wait));
      }
    }
  }

  private get pause(): number {
    return this.known.size > LONG ? LONG_BEAT_MS : BEAT_MS;
  }

  private async list(): Promise<string> {
    let next = "";
    let first = true;
    this.known.clear();
    for (;;) {
      const query: Record<string, string> = { limit: String(PAGE) };
      if (next) query.continue = next;
      else if (this.order.revision !== null) {
        query.resourceVersion = String(this.order.revision);
        query.resourceVersionMatch = "Exact";
      }
      const list = await (await this.fetch(query)).json();
      next = list.metadata?.continue ?? "";
      this.take(list);
      const due = first || !next || performance.now() - this.flushed > this.pause;
      this.flush({ reset: first, complete: !next, partial: !due });
      first = false;
      if (!next) return list.metadata?.resourceVersion ?? "";
    }
  }

  /** Returns when the list has to be read again. */
  private async watch() {
    while (!this.signal.aborted) {
      const response = await this.fetch({
        watch: "true",
        allowWatchBookmarks: "true",
        resourceVersion: this.version,
      });
      const reader = response.body!.pipeThrough(new TextDecoderStream()).getReader();
      let rest = "";
      for (;;) {
        const { done, value } = await reader.read();
        if (done) break;
        const lines = (rest + value).split("\n");
        rest = lines.pop() ?? "";
        for (const line of lines) {
          if (!line) continue;
          const event = JSON.parse(line);
          if (event.type === "ERROR") {
            this.version = "";
            return;
          }
          this.version = event.object.metadata?.resourceVersion || this.version;
          if (event.type === "BOOKMARK") continue;
          this.take(event.object, event.type === "DELETED");
        }
        this.beat ??= setTimeout(() => this.flush({}), this.pause);
      }
    }
  }

  private async fetch(query: Record<string, string>): Promise<Response> {
    const accept =
      this.order.view === "table"
        ? "application/json;as=Table;v=v1;g=meta.k8s.io,application/json"
        : "application/json";
    const separator = this.order.path.includes("?") ? "&" : "?";
    const response = await fetch(this.order.path + separator + new URLSearchParams(query), {
      headers: { Authorization: `Bearer ${token}`, Accept: accept },
      signal: this.signal,
    });
    if (response.ok) {
      // Takes the error off the screen.
      if (this.failures > 0) this.post({});
      this.failures = 0;
      return response;
    }
    const status = await response.json().catch(() => ({}));
    throw { code: response.status, message: status.message ?? `HTTP ${response.status}` };
  }

  private take(found: any, deleted = false) {
    let items: Item[];
    if (found.kind === "Table") {
      if (found.columnDefinitions?.length) {
        this.columns = found.columnDefinitions.map(({ name, type, priority }: any) => ({ name, type, priority }));
        this.health = healthReader(this.columns!);
      }
      items = (found.rows ?? []).map((row: any) => trimmed(row.object.metadata, row.cells, this.health(row.cells)));
    } else {
      // The items of a built-in list have their type only in the list.
      const typed = (object: any) => ({ apiVersion: found.apiVersion, kind: found.kind.replace(/List$/, ""), ...object });
      const objects = found.items?.map(typed) ?? [found];
      items = objects.map((object: any) => {
        const item = trimmed(object.metadata, [], "unknown");
        if (this.order.view !== "events") return { ...item, object: lighter(object) };
        const event = entry(object);
        return { ...item, created: event.time, object: event };
      });
    }
    for (const item of items) {
      if (deleted) {
        this.known.delete(item.key);
        this.changed.delete(item.key);
        this.gone.add(item.key);
      } else {
        this.known.add(item.key);
        this.gone.delete(item.key);
        this.changed.set(item.key, item);
      }
    }
  }

  private flush({ partial = false, reset, complete }: Partial<FeedMessage>) {
    clearTimeout(this.beat);
    this.beat = undefined;
    if (!partial) this.flushed = performance.now();
    const changed = [...this.changed.values()];
    for (let from = 0; from === 0 || from < changed.length; from += PART) {
      const last = from + PART >= changed.length;
      this.post({
        changed: changed.slice(from, from + PART),
        ...(from === 0 && { columns: this.columns, gone: [...this.gone], reset }),
        ...(last && { complete }),
        partial: partial || !last,
      });
    }
    this.columns = undefined;
    this.changed.clear();
    this.gone.clear();
  }

  private post(message: Partial<FeedMessage>) {
    if (!this.signal.aborted) self.postMessage({ id: this.order.id, ...message });
  }
}

function trimmed(metadata: any, cells: Cell[], health: Health): Item {
  const owner = metadata.ownerReferences?.find((reference: any) => reference.controller);
  return {
    key: `${metadata.namespace ?? ""}/${metadata.name}`,
    namespace: metadata.namespace ?? "",
    name: metadata.name,
    cells,
    health,
    created: Date.parse(metadata.creationTimestamp) || 0,
    leaving: Boolean(metadata.deletionTimestamp),
    owner: owner ? `${owner.kind}/${owner.name}` : "",
  };
}

function entry(event: any): Activity {
  const time = event.series?.lastObservedTime ?? event.lastTimestamp ?? event.eventTime;
  const { kind, apiVersion, namespace, name } = event.involvedObject;
  return {
    key: event.metadata.uid,
    time: Date.parse(time ?? event.metadata.creationTimestamp) || 0,
    tone: event.type === "Warning" ? "failing" : "normal",
    title: event.reason ?? "",
    text: event.message ?? "",
    about: { kind, apiVersion: apiVersion ?? "v1", namespace: namespace ?? "", name },
    count: event.series?.count ?? event.count ?? 1,
  };
}

function lighter(object: any) {
  delete object.metadata?.managedFields;
  return object;
}
