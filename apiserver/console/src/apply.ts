// Changes in two steps: the server tells what an object would become, and nothing is written before the user has seen it.

import { parseAllDocuments, stringify, type YAMLError } from "yaml";
import { ApiError, getJson, send, withQuery } from "./api/client";
import { findKind, pathOf } from "./api/discovery";
import { objectLink } from "./route";

/** Whose fields they are that come from here. */
const MANAGER = "trireme-console";

export interface Change {
  title: string;
  /** To the object's page. */
  link: string;
  before: string;
  after: string;
  write: () => Promise<unknown>;
}

/** An object as text. */
export function toYaml(object: any): string {
  if (!object) return "";
  const { apiVersion, kind, metadata, ...rest } = object;
  return stringify({ apiVersion, kind, metadata, ...rest }, { lineWidth: 0 });
}

/**
 * What writing the text would do. `edited` is the object that the text began as: only the differences to it are written,
 * so that what others change meanwhile stays. Other objects are applied.
 */
export async function plan(text: string, edited?: any): Promise<Change[]> {
  const documents = parseAllDocuments(text);
  const changes: Change[] = [];
  for (const document of documents) {
    const [problem] = document.errors;
    if (problem) throw new Error(inLine(problem));
    const object = document.toJS();
    if (object === null || object === undefined) continue;
    changes.push(await planOne(object, edited));
  }
  if (changes.length === 0) throw new Error("There is no object in this text.");
  return changes;
}

/** What isn't YAML in a text, with its place. */
export function mistakes(text: string): { from: number; to: number; message: string }[] {
  return parseAllDocuments(text)
    .flatMap((document) => document.errors)
    .map((error) => ({
      from: Math.min(error.pos[0], text.length),
      to: Math.min(Math.max(error.pos[1], error.pos[0]), text.length),
      message: firstLine(error),
    }));
}

/** The library repeats the place and the text after the first line. */
function firstLine({ message }: Error): string {
  return message.split("\n", 1)[0]!.replace(/ at line \d+, column \d+:$/, "");
}

function inLine(error: YAMLError): string {
  const [start] = error.linePos ?? [];
  return `${start ? `Line ${start.line}: ` : ""}${firstLine(error)}`;
}

async function planOne(object: any, edited?: any): Promise<Change> {
  const { apiVersion, kind, metadata } = object;
  if (!apiVersion || !kind || !metadata?.name) throw new Error("An object needs apiVersion, kind and metadata.name.");
  const known = findKind(apiVersion, kind);
  if (!known) throw new Error(`This cluster doesn't serve ${kind} in ${apiVersion}.`);
  const resource = { ...known, version: apiVersion.split("/").pop() };
  const namespace = known.namespaced ? (metadata.namespace ?? "default") : "";
  const path = pathOf(resource, namespace, metadata.name);
  const write = (dryRun: boolean) => {
    const query = { dryRun: dryRun ? "All" : undefined, fieldManager: MANAGER, fieldValidation: "Strict" };
    if (isSame(object, edited)) {
      return send("PATCH", withQuery(path, query), difference(edited, object) ?? {}, "application/merge-patch+json");
    }
    // The user has seen which fields change, whoever set them before.
    return send("PATCH", withQuery(path, { ...query, force: "true" }), object, "application/apply-patch+yaml");
  };
  const [before, after] = await Promise.all([existing(path), write(true).catch(explain)]);
  return {
    title: `${kind} ${namespace ? `${namespace}/` : ""}${metadata.name}`,
    link: objectLink(known, namespace, metadata.name),
    before: toYaml(quiet(before)),
    after: toYaml(quiet(after)),
    write: () => write(false),
  };
}

/** Before its reason, the server repeats the whole text. */
function explain(error: Error): never {
  throw new Error(error.message.replace(/^.*: strict decoding error: /s, ""));
}

async function existing(path: string): Promise<any> {
  try {
    return await getJson(path);
  } catch (error) {
    if (error instanceof ApiError && error.code === 404) return null;
    throw error;
  }
}

function isSame(one: any, other: any): boolean {
  return one.kind === other?.kind && one.metadata.name === other.metadata.name && one.metadata.namespace === other.metadata.namespace;
}

/** A JSON merge patch (RFC 7386) from one value to another; `undefined` when they are equal. */
export function difference(before: any, after: any): any {
  const isObject = (value: any) => value !== null && typeof value === "object" && !Array.isArray(value);
  if (Array.isArray(before) && Array.isArray(after) && before.length === after.length) {
    return after.every((value, place) => difference(before[place], value) === undefined) ? undefined : after;
  }
  if (!isObject(before) || !isObject(after)) return before === after ? undefined : after;
  const patch: Record<string, any> = {};
  for (const key of new Set([...Object.keys(before), ...Object.keys(after)])) {
    const part = key in after ? difference(before[key], after[key]) : null;
    if (part !== undefined) patch[key] = part;
  }
  return Object.keys(patch).length > 0 ? patch : undefined;
}

/** Without what changes with every write, or by itself. */
export function quiet(object: any): any {
  if (!object) return null;
  const { status: _, ...rest } = object;
  const { resourceVersion, generation, uid, creationTimestamp, managedFields, ...metadata } = rest.metadata;
  return { ...rest, metadata };
}
