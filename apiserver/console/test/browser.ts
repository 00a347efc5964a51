// What the modules under test touch of a browser while they are loaded.

import { vi } from "vitest";

const kept = new Map<string, string>();

vi.stubGlobal("document", { hidden: true, documentElement: { dataset: {} } });
vi.stubGlobal("location", { hash: "", search: "" });
vi.stubGlobal("localStorage", {
  getItem: (key: string) => kept.get(key) ?? null,
  setItem: (key: string, value: string) => kept.set(key, value),
  removeItem: (key: string) => kept.delete(key),
});
vi.stubGlobal("sessionStorage", localStorage);
vi.stubGlobal("matchMedia", () => ({ matches: false, addEventListener: () => {} }));
vi.stubGlobal("addEventListener", () => {});
vi.stubGlobal(
  "Worker",
  class {
    postMessage() {}
  },
);
