// Who is signed in. The token lives as long as the browser's tab.

import { signal } from "@preact/signals";

const KEY = "trireme-token";
const ENDED = "trireme-ended";

export const token = signal<string | null>(sessionStorage.getItem(KEY));

/**
 * `trireme dashboard` hands the token over in the fragment, which browsers never send. It leaves the address at once.
 * Returns whether there was one.
 */
export function takeTokenFromFragment(): boolean {
  const found = /^#token=([^&]+)$/.exec(location.hash);
  if (!found?.[1]) return false;
  history.replaceState(null, "", location.pathname + "#/");
  signIn(decodeURIComponent(found[1]));
  return true;
}

export function signIn(given: string) {
  sessionStorage.setItem(KEY, given);
  sessionStorage.removeItem(ENDED);
  token.value = given;
}

/** Loads the page again, so that nothing of what this user saw is left for the next one. */
export function signOut() {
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
