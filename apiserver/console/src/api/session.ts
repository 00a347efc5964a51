// Who is signed in. The token lives as long as the browser's tab. A new tab asks the open ones for theirs.

import { signal } from "@preact/signals";

const KEY = "trireme-token";
const ENDED = "trireme-ended";
const LEFT = "trireme-signed-out";

export const token = signal<string | null>(sessionStorage.getItem(KEY));

/** Only pages of the same origin can use the channel. Proxied pages are sandboxed, and so have another origin. */
const TABS = "trireme-session";

type TabMessage = { type: "ask" } | { type: "token" | "signed out"; token: string };

let tabs: BroadcastChannel | undefined;

/** Shares the session with other tabs, so that a link can be opened in a new one. Signing out ends it in all of them. */
export function joinTabs() {
  tabs = new BroadcastChannel(TABS);
  tabs.onmessage = ({ data }: MessageEvent<TabMessage>) => {
    if (data.type === "ask") {
      if (token.value) tell({ type: "token", token: token.value });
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
 * `trireme dashboard` hands the token over in the fragment, which browsers never send. It leaves the address at once.
 * Returns whether there was one.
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
  token.value = given;
}

export function signOut() {
  if (token.value) tell({ type: "signed out", token: token.value });
  leave();
}

/** Loads the page again, so that nothing of what this user saw is left for the next one. */
function leave() {
  sessionStorage.setItem(LEFT, "true");
  sessionStorage.removeItem(KEY);
  location.reload();
}

/** The API server doesn't accept the token any more. */
export function endSession() {
  sessionStorage.setItem(ENDED, "true");
  signOut();
}

/** Whether the user is on the sign-in page without having asked for it. */
export function hasEnded(): boolean {
  return sessionStorage.getItem(ENDED) !== null;
}
