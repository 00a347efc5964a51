import { expect, test } from "vitest";
import { momentOf, searchOf } from "../src/moment-address";

test("an address has the moment, and a damaged one stands for now", () => {
  const moment = { revision: 7, time: Date.UTC(2026, 2, 1, 22) };
  expect(searchOf(moment)).toBe("?at=2026-03-01T22:00:00.000Z&revision=7");
  expect(momentOf(searchOf(moment))).toEqual(moment);
  for (const search of ["", "?at=night&revision=7", "?at=2026-03-01T22:00:00Z&revision=-1"])
    expect(momentOf(search)).toBeNull();
});
