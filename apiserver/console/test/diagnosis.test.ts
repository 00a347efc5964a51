import { expect, test } from "vitest";
import { caveatsOf, verdictOf, type Problem, type Report } from "../src/diagnosis";

const healthy: Report = { verdict: "healthy", problems: [], omitted: 0, gaps: [] };

test("only a complete and current report says None", () => {
  expect(verdictOf({ value: healthy })).toEqual({ health: "ok", text: "None" });
  const others = [
    verdictOf({}),
    verdictOf({ value: healthy }, true),
    verdictOf({ value: healthy, error: new Error("timeout") }),
    verdictOf({ value: { ...healthy, verdict: "unknown" } }),
  ];
  for (const { health, text } of others) {
    expect(health).toBe("unknown");
    expect(text).not.toContain("None");
  }
});

test("what is left out is counted and named", () => {
  const gaps = [
    { what: "nodes", forbidden: true, reason: "" },
    { what: "pods", forbidden: false, reason: "timeout" },
  ];
  const value: Report = { verdict: "failing", problems: [{} as Problem], omitted: 2, gaps };
  expect(verdictOf({ value })).toEqual({ health: "failing", text: "3" });
  expect(caveatsOf({ value })).toBe(
    "You may not read nodes. Not checked: pods (timeout). 2 more aren't listed.",
  );
  expect(caveatsOf({ value: healthy })).toBe("");
});
