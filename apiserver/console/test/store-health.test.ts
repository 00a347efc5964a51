import { expect, test } from "vitest";
import { standsStill, summary, withDeadServers, type Member, type StoreHealth } from "../src/store-health";

function member(error: string | null): Member {
  return {
    id: "1",
    name: "m",
    endpoint: null,
    learner: false,
    leader: false,
    term: null,
    bytes: null,
    error,
  };
}

const well: StoreHealth = { members: [null, null, null].map(member), quorum: { state: "kept", spare: 1 } };
const lost: StoreHealth = { members: [null, "silent", "silent"].map(member), quorum: { state: "lost" } };

test("the store is green only by a current verdict without trouble", () => {
  expect(summary(well, true)).toEqual({
    health: "ok",
    members: "3 of 3 members",
    quorum: "tolerates 1 failure",
  });
  expect(summary(well, false).health).toBe("unknown");
  expect(summary({ ...well, alarms: ["NOSPACE"] }, true).health).toBe("failing");
  expect(summary({ ...well, quorum: { state: "unknown" } }, true).health).toBe("unknown");
  expect(summary(lost, true)).toEqual({ health: "failing", members: "1 of 3 members", quorum: "no quorum" });
});

test("objects are outdated while nothing can be written", () => {
  const silent: StoreHealth = { members: [member("silent")], quorum: { state: "unknown" } };
  expect([well, lost, silent].map(standsStill)).toEqual([false, true, true]);
});

test("a dead API server stays in the list", () => {
  const machines = [
    { name: "a", api: "10.0.0.1:6443" },
    { name: "b", api: "10.0.0.2:6443" },
    { name: "store/c", api: null },
  ];
  expect(withDeadServers([{ address: "10.0.0.2:6443", ready: true }], { ...well, machines })).toEqual([
    { address: "10.0.0.1:6443", ready: false },
    { address: "10.0.0.2:6443", ready: true },
  ]);
});
