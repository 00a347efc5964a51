// Keeps the shown moment in the address, so that a reload or a shared link shows it too. It is in the query,
// because the links between pages replace the fragment.

import { effect } from "@preact/signals";
import { at, type Moment } from "./time";

export function momentOf(search: string): Moment | null {
  const query = new URLSearchParams(search);
  const moment = { revision: Number(query.get("revision")), time: Date.parse(query.get("at") ?? "") };
  return Number.isSafeInteger(moment.revision) && moment.revision > 0 && moment.time ? moment : null;
}

export function searchOf(moment: Moment | null): string {
  return moment ? `?at=${new Date(moment.time).toISOString()}&revision=${moment.revision}` : "";
}

export function keepMomentInAddress() {
  at.value = momentOf(location.search);
  const write = () => {
    const search = searchOf(at.value);
    if (search !== location.search)
      history.replaceState(null, "", location.pathname + search + location.hash);
  };
  effect(write);
  // Going back leads to an address with the moment of that visit.
  addEventListener("popstate", write);
}
