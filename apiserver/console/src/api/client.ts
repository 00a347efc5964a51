// Requests to the Kubernetes API, as the user.

import { itemsOf, type KubeObject, type ObjectList } from "./objects";
import { endSession, token } from "./session";

/** An answer that isn't a success, in the server's words. */
export class ApiError extends Error {
  constructor(
    readonly code: number,
    readonly reason: string,
    message: string,
  ) {
    super(message);
  }
}

export async function request(path: string, init: RequestInit = {}): Promise<Response> {
  const headers = new Headers(init.headers);
  headers.set("Authorization", `Bearer ${token.value}`);
  if (!headers.has("Accept")) headers.set("Accept", "application/json");
  const response = await fetch(path, { ...init, headers });
  if (response.ok) return response;
  const error = await errorOf(response);
  if (error.code === 401) endSession();
  throw error;
}

export async function errorOf(response: Response): Promise<ApiError> {
  const text = await response.text();
  try {
    const status = JSON.parse(text);
    return new ApiError(response.status, status.reason ?? "", status.message ?? text);
  } catch {
    return new ApiError(response.status, response.statusText, text || `HTTP ${response.status}`);
  }
}

export async function getJson<T = ObjectList>(path: string, accept?: string): Promise<T> {
  const response = await request(path, accept ? { headers: { Accept: accept } } : {});
  return response.json();
}

/** Null if there is no such object. */
export async function getIfThere<T = KubeObject>(path: string): Promise<T | null> {
  try {
    return await getJson<T>(path);
  } catch (error) {
    if (error instanceof ApiError && error.code === 404) return null;
    throw error;
  }
}

/** The first `limit` objects of a list, and whether there are more. */
export async function firstOf<T extends KubeObject>(
  path: string,
  limit: number,
): Promise<{ items: T[]; more: boolean }> {
  const list = await getJson<ObjectList<T>>(withQuery(path, { limit }));
  return { items: itemsOf(list), more: Boolean(list.metadata.continue) };
}

/** The length of a list without a selector, from its first object and the API server's count of the rest. */
export async function lengthOf(path: string): Promise<number> {
  const { items, metadata } = await getJson(withQuery(path, { limit: 1 }));
  return items.length + (metadata.remainingItemCount ?? 0);
}

export async function send<T = KubeObject>(
  method: string,
  path: string,
  body: unknown,
  type = "application/json",
): Promise<T> {
  const text = typeof body === "string" ? body : JSON.stringify(body);
  const response = await request(path, { method, body: text, headers: { "Content-Type": type } });
  return response.json();
}

export function withQuery(path: string, query: Record<string, string | number | undefined>): string {
  const pairs = Object.entries(query).filter(([, value]) => value !== undefined && value !== "");
  if (pairs.length === 0) return path;
  const text = new URLSearchParams(pairs.map(([key, value]) => [key, String(value)])).toString();
  return path + (path.includes("?") ? "&" : "?") + text;
}
