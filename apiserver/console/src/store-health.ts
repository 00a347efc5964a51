// The API server's verdict on the store, and what the overview may claim because of it.

import type { Health } from "./health";
import { count } from "./words";

export interface Member {
  id: string;
  name: string;
  endpoint: string | null;
  learner: boolean;
  leader: boolean;
  /** Null if the member wasn't asked. */
  healthy?: boolean | null;
  term: number | null;
  lag?: number | null;
  bytes: number | null;
  error: string | null;
}

export interface StoreHealth {
  members: Member[];
  quorum: { state: "kept"; spare: number } | { state: "lost" | "unknown" };
  alarms?: string[];
  machines?: { name: string; api: string | null }[];
}

/** What the header of the store says. `current` is false if the last request for the verdict failed. */
export function summary(
  store: StoreHealth,
  current: boolean,
): { health: Health; members: string; quorum: string } {
  if (!current) return { health: "unknown", members: "unknown", quorum: "the API server doesn't answer" };
  const up = store.members.filter((member) => !member.error).length;
  const members = `${up} of ${count(store.members.length, "member")}`;
  if (store.quorum.state === "lost") return { health: "failing", members, quorum: "no quorum" };
  if (store.quorum.state !== "kept") {
    return { health: up === 0 ? "failing" : "unknown", members, quorum: "quorum unknown" };
  }
  const { spare } = store.quorum;
  return {
    health: store.alarms?.length ? "failing" : up < store.members.length ? "pending" : "ok",
    members,
    quorum: `tolerates ${spare ? count(spare, "failure") : "no failures"}`,
  };
}

/** Whether nothing can be written, so that objects no longer show what happens. */
export function standsStill(store: StoreHealth): boolean {
  return (
    store.quorum.state === "lost" ||
    (store.members.length > 0 && store.members.every((member) => member.error))
  );
}

export interface Server {
  address: string;
  ready: boolean;
}

/** The API servers that serve, and those that the store still has a record of. */
export function withDeadServers(listed: Server[], store: StoreHealth | undefined): Server[] {
  const host = (address: string) => address.replace(/:\d+$/, "").replace(/[[\]]/g, "");
  const hosts = new Set(listed.map((server) => host(server.address)));
  const dead = (store?.machines ?? []).flatMap(({ api }) =>
    api && !hosts.has(host(api)) ? [{ address: api, ready: false }] : [],
  );
  return [...listed, ...dead].sort((a, b) => a.address.localeCompare(b.address, "en", { numeric: true }));
}
