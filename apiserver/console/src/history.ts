// The API server's history, which reaches further back than the store. See docs/history.md.

import { ApiError, getJson, request, withQuery } from "./api/client";
import type { Reference } from "./api/objects";
import { LEASES } from "./api/paths";
import type { Moment } from "./time";

/** A field that was added, removed or changed. The values are JSON, and long ones are cut. */
export interface FieldChange {
  path: string;
  before?: string;
  after?: string;
}

export interface Change {
  revision: number;
  /** Unix milliseconds. */
  time: number;
  type: "Created" | "Updated" | "Deleted";
  user?: string;
  impersonator?: string;
  /** Empty if the object doesn't tell who wrote. */
  managers: string[];
  onlyStatus: boolean;
  fields: FieldChange[];
  omittedFields: number;
}

export interface Changes {
  oldest: Moment;
  /** Newest first. */
  changes: Change[];
  /** Whether there are earlier changes. */
  more: boolean;
}

/** The oldest moment of the history, and the last one up to `time`. `null` if the server keeps no history. */
export async function recordedMoments(time: number): Promise<{ oldest: Moment; moment: Moment } | null> {
  try {
    const response = await request(withQuery(LEASES, { history: "moment", time: Math.floor(time) }));
    return (await response.json()) as { oldest: Moment; moment: Moment };
  } catch (error) {
    if (error instanceof ApiError && error.code === 410) return null;
    throw error;
  }
}

/** The changes of the object `name` in the list at `path`, before the revision `before`. */
export async function changesOf(path: string, name: string, before?: number): Promise<Changes> {
  const response = await request(
    withQuery(path, { history: "changes", fieldSelector: `metadata.name=${name}`, before }),
  );
  const { oldest, changes, more = false } = (await response.json()) as Changes;
  return { oldest, changes, more };
}

/** A change in the response of `GET /history`. */
export interface Listed extends Change {
  group: string;
  resource: string;
  kind: string;
  namespace: string;
  name: string;
}

export interface Listing {
  oldest: Moment;
  /** Newest first. */
  changes: Listed[];
  /** Gives the next page, if there may be one. */
  before?: number;
  forbidden: string[];
}

export function listChanges(query: Record<string, string | number | undefined>): Promise<Listing> {
  return getJson<Listing>(withQuery("/history", query));
}

/**
 * The changes that may have caused a problem of `about`. Every object was created once, so its own creation
 * counts only if it replaced an earlier object.
 */
export function possibleCauses(changes: Listed[], about: Reference, dependsOn: Reference[]): Listed[] {
  const concerns = (change: Listed, { kind, namespace, name }: Reference) =>
    kind === change.kind && namespace === change.namespace && name === change.name;
  const oldest = changes.filter((change) => concerns(change, about)).at(-1);
  const creation = oldest?.type === "Created" ? oldest : undefined;
  return changes.filter(
    (change) => change !== creation && [about, ...dependsOn].some((object) => concerns(change, object)),
  );
}

export function headline({ type, user: acting, impersonator, managers, onlyStatus }: Change): string {
  const user = impersonator && acting ? `${impersonator} as ${acting}` : acting;
  const what = onlyStatus ? "Status changed" : type === "Updated" ? "Changed" : type;
  const through = managers.join(", ");
  const author = user && through ? `${user} (${through})` : user || through;
  return author ? `${what} by ${author}` : what;
}
