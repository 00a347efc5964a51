// What is wrong with the store, by the API server's verdict on it.

import { standsStill, type StoreHealth } from "../store-health";
import type { Finding } from "./finding";

/** `current` is false if the last request for the verdict failed. */
export function diagnoseStore(store: StoreHealth, current: boolean): Finding[] {
  if (!current) {
    const advice = "Check your connection, and run `trireme status`.";
    return [{ problem: "unknown", severity: "unknown", cause: "The API server doesn't answer.", evidence: [], advice }];
  }
  const voters = store.members.filter((member) => !member.learner);
  const evidence = store.members.flatMap(({ name, endpoint, error }) => (error ? [`${name || endpoint}: ${error}`] : []));
  if (standsStill(store)) {
    return [
      {
        problem: "quorum",
        severity: "failing",
        cause: `The store has lost its quorum, which needs ${Math.floor(voters.length / 2) + 1} of ${voters.length} members. Nothing can be written; pods keep running.`,
        evidence,
        advice:
          "Start the missing members or repair the network; the cluster then recovers by itself. Only if they are lost for good, " +
          "run this on a remaining server. It loses the writes that only the others had.",
        commands: ["sudo systemctl stop trireme-server", "sudo trireme server reset-quorum"],
      },
    ];
  }
  if (store.alarms?.length) {
    const advice = "Run `trireme doctor` on a server; it says how to repair this.";
    return [{ problem: "store", severity: "failing", cause: `The store has raised the alarm ${store.alarms.join(", ")}.`, evidence, advice }];
  }
  if (store.quorum?.state !== "kept") {
    return [{ problem: "unknown", severity: "unknown", cause: "It is unknown whether the store has a quorum.", evidence, advice: "Run `trireme status` on a server." }];
  }
  if (evidence.length === 0) return [];
  const cause = `The store works without some of its members${store.quorum.spare === 0 ? ", but one more failure stops it" : ""}.`;
  return [{ problem: "store", severity: "failing", cause, evidence, advice: "Start the missing members, or replace them." }];
}
