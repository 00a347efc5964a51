import { expect, test } from "vitest";
import { inText } from "../src/advice";

test("advice names its cluster, unless it is for another machine", () => {
  expect(inText("Run `trireme addons enable ingress` or `kubectl top pods`.", "--context a")).toBe(
    "Run `trireme addons enable ingress --context a` or `kubectl --context a top pods`.",
  );
  for (const text of ["Run `trireme status` on a server.", "`trireme leave`", "kubectl is old"])
    expect(inText(text, "--context a")).toBe(text);
  expect(inText("`trireme why`", "")).toBe("`trireme why`");
});
