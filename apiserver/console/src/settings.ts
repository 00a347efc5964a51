// What this browser remembers for its user.

import { effect, signal, type Signal } from "@preact/signals";

function remembered(key: string, initial: string): Signal<string> {
  const value = signal(localStorage.getItem(`trireme-${key}`) ?? initial);
  effect(() => localStorage.setItem(`trireme-${key}`, value.value));
  return value;
}

/** Empty: all namespaces. */
export const namespace = remembered("namespace", "");

/** `light`, `dark`, or empty for the system's choice. */
export const theme = remembered("theme", "");

effect(() => {
  document.documentElement.dataset.theme = theme.value;
});

/** Phones: tables show less. */
export const NARROW = matchMedia("(max-width: 720px)");
