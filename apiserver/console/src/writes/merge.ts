// Carries a user's edits over to an object that others may have changed since the editor was opened.

import { isObject, type Json, type JsonObject } from "../api/objects";

type Value = Json | undefined;

/** Both the user and somebody else have changed this field. */
export class EditConflict extends Error {
  constructor(path: string) {
    super(`Somebody else has changed ${path} since you opened it. Reload it and edit again.`);
  }
}

/** `current` with the changes from `opened` to `edited`. Lists of named items are merged item by item. */
export function mergeEdits(opened: Value, edited: Value, current: Value, path = ""): Value {
  if (equal(opened, edited)) return current;
  if (equal(opened, current) || equal(edited, current)) return edited;
  if (isObject(edited) && isObject(current) && (isObject(opened) || opened === undefined)) {
    const keys = new Set([...Object.keys(edited), ...Object.keys(current), ...Object.keys(opened ?? {})]);
    const pairs = [...keys].map(
      (key) =>
        [key, mergeEdits(opened?.[key], edited[key], current[key], path ? `${path}.${key}` : key)] as const,
    );
    return Object.fromEntries(pairs.filter(([, value]) => value !== undefined));
  }
  const [before, mine, theirs] = [opened, edited, current].map(byName);
  if (!before || !mine || !theirs) throw new EditConflict(path);
  // The side that has changed the order decides it.
  const order = equal([...before.keys()], [...mine.keys()]) ? [theirs, mine] : [mine, theirs];
  const names = new Set(order.flatMap((side) => [...side.keys()]));
  const items = [...names].map((name) =>
    mergeEdits(before.get(name), mine.get(name), theirs.get(name), `${path}[${name}]`),
  );
  return items.filter((item) => item !== undefined);
}

function byName(list: Value): Map<string, JsonObject> | undefined {
  if (!Array.isArray(list)) return undefined;
  const named = new Map(
    list.flatMap((item) =>
      isObject(item) && typeof item.name === "string" ? [[item.name, item] as const] : [],
    ),
  );
  return named.size === list.length ? named : undefined;
}

export function equal(one: unknown, other: unknown): boolean {
  if (Array.isArray(one) && Array.isArray(other))
    return one.length === other.length && one.every((item, place) => equal(item, other[place]));
  if (!isObject(one) || !isObject(other)) return one === other;
  return (
    [...Object.keys(one), ...Object.keys(other)].every((key) => key in one && key in other) &&
    Object.keys(one).every((key) => equal(one[key], other[key]))
  );
}
