import { expect, test } from "vitest";
import { fraction, healthOf, healthReader } from "../src/health";

const column = (name: string) => ({ name, type: "string", priority: 0 });

test.each([
  ["Running", "ok"],
  ["Completed", "done"],
  ["ContainerCreating", "pending"],
  ["Init:0/2", "pending"],
  ["Init:CrashLoopBackOff", "failing"],
  ["ImagePullBackOff", "failing"],
  ["NotReady", "failing"],
  ["Ready,SchedulingDisabled", "pending"],
  ["SomethingElse", "unknown"],
])("the status %s is %s", (word, health) => {
  expect(healthOf(word)).toBe(health);
});

test("a running pod with a container that isn't ready is pending", () => {
  const health = healthReader([column("Name"), column("Ready"), column("Status")]);
  expect(health(["web", "1/2", "Running"])).toBe("pending");
  expect(health(["web", "2/2", "Running"])).toBe("ok");
  expect(health(["web", "0/2", "Error"])).toBe("failing");
});

test("lists without a status are judged by what is ready", () => {
  const health = healthReader([column("Name"), column("Ready")]);
  expect(health(["web", "3/3"])).toBe("ok");
  expect(health(["web", "2/3"])).toBe("pending");
  expect(health(["web", "0/1"])).toBe("failing");
  expect(health(["web", "0/0"])).toBe("ok");
});

test("only whole fractions are fractions", () => {
  expect(fraction("2/3")).toEqual([2, 3]);
  expect(fraction("2/3/4")).toBeNull();
  expect(fraction(null)).toBeNull();
});
