import { expect, test } from "vitest";
import { Window } from "../src/api/window";

test("changes beyond the listed start of a list are only counted", () => {
  const window = new Window(2);
  for (const key of ["a", "c"]) window.take(key, "ADDED");
  window.endAt("c", 10);
  const verdicts = [
    window.take("b", "ADDED"),
    window.take("x", "ADDED"),
    window.take("y", "MODIFIED"),
    window.take("a", "DELETED"),
  ];
  expect(verdicts).toEqual(["keep", "ignore", "ignore", "drop"]);
  expect([[...window.keys], window.beyond]).toEqual([["c", "b"], 11]);
});

test("a list that grows while it is watched stays bounded, and says that it is cut", () => {
  const window = new Window(100);
  for (let number = 0; number < 150_000; number++) window.take(String(number), "ADDED");
  expect([window.keys.size, window.cut, window.beyond]).toEqual([200, true, 149_800]);
});

test("of Events, those that changed last are kept", () => {
  const window = new Window(1);
  expect(["a", "b", "a", "c"].map((key) => window.renew(key))).toEqual([
    undefined,
    undefined,
    undefined,
    "b",
  ]);
});
