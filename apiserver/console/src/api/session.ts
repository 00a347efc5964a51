// Who is signed in. The token lives as long as the browser's tab. A new tab asks the open ones for theirs.

import { signal } from "@preact/signals";

const KEY = "trireme-token";
const ENDED = "trireme-ended";
const LEFT = "trireme-signed-out";
const UNREVOKED = "trireme-unrevoked";
const REVOKE_TIMEOUT_MS = 10_000;

export const token = signal<string | null>(sessionStorage.getItem(KEY));

/**
 * Only pages of the same origin can use the channel. Proxied pages are sandboxed, and so have another origin.
 */
const TABS = "trireme-session";

type TabMessage = { type: "ask" } | { type: "token" | "signed out"; token: string };

let tabs: BroadcastChannel | undefined;
let isSigningOut = false;

/**
 * Shares the session with other tabs, so that a link can be opened in a new one. Signing out ends it in all
 * of them.
 */
export function joinTabs() {
  tabs = new BroadcastChannel(TABS);
  tabs.onmessage = ({ data }: MessageEvent<TabMessage>) => {
    if (data.type === "ask") {
      if (token.value && !isSigningOut) tell({ type: "token", token: token.value });
    } else if (data.type === "signed out") {
      if (data.token === token.value) leave();
    } else if (!token.value && !sessionStorage.getItem(LEFT)) signIn(data.token);
  };
  if (!token.value && !sessionStorage.getItem(LEFT)) tell({ type: "ask" });
}

function tell(message: TabMessage) {
  tabs?.postMessage(message);
}

/**
 * `trireme dashboard` hands the token over in the fragment, which browsers never send. It leaves the address
 * at once. Returns whether there was one.
 */
export function takeTokenFromFragment(): boolean {
  const found = /^#token=([^&]+)$/.exec(location.hash);
  if (!found?.[1]) return false;
  history.replaceState(null, "", `${location.pathname}${location.search}#/`);
  signIn(decodeURIComponent(found[1]));
  return true;
}

export function signIn(given: string) {
  sessionStorage.setItem(KEY, given);
  sessionStorage.removeItem(ENDED);
  sessionStorage.removeItem(UNREVOKED);
  token.value = given;
}

/** Forgets the token in all tabs, and has the API servers revoke it if it is one of `trireme dashboard`. */
export async function signOut() {
  isSigningOut = true;
  forgetEverywhere();
  if (token.value && isOfConsole(token.value) && !(await revoke(token.value)))
    sessionStorage.setItem(UNREVOKED, "true");
  leave();
}

function isOfConsole(given: string): boolean {
  try {
    const claims = given.split(".")[1] ?? "";
    return JSON.parse(atob(claims.replaceAll("-", "+").replaceAll("_", "/"))).iss === "trireme/console";
  } catch {
    return false;
  }
}

/** Returns whether the token is invalid now. The request goes on if the tab is closed. */
function revoke(given: string): Promise<boolean> {
  const headers = { Authorization: `Bearer ${given}` };
  return fetch("/console/api/token", {
    method: "DELETE",
    headers,
    keepalive: true,
    signal: AbortSignal.timeout(REVOKE_TIMEOUT_MS),
  }).then(
    (response) => response.ok || response.status === 401,
    () => false,
  );
}

function forget() {
  sessionStorage.setItem(LEFT, "true");
  sessionStorage.removeItem(KEY);
}

function forgetEverywhere() {
  if (token.value) tell({ type: "signed out", token: token.value });
  forget();
}

/** Loads the page again, so that nothing of what this user saw is left for the next one. */
function leave() {
  forget();
  location.reload();
}

/** The API server doesn't accept the token any more. */
export function endSession() {
  if (isSigningOut) return;
  sessionStorage.setItem(ENDED, "true");
  forgetEverywhere();
  leave();
}

/** Whether the user has signed out, but no API server has confirmed it. */
export function isUnrevoked(): boolean {
  return sessionStorage.getItem(UNREVOKED) !== null;
}

/** Whether the user is on the sign-in page without having asked for it. */
export function hasEnded(): boolean {
  return sessionStorage.getItem(ENDED) !== null;
}
