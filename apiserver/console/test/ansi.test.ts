import { expect, test } from "vitest";
import { runsOf, withoutEscapes } from "../src/ansi";

test("colours become classes, and other sequences vanish", () => {
  const line = "\x1b[1;32mok\x1b[m \x1b[2K\x1b[38;5;9mred\x1b[38;2;1;31;1m rgb\x1b]0;title\x07";
  expect(runsOf(line).map(({ text, style }) => [text, style])).toEqual([
    ["ok", "ansi-2 ansi-bold"],
    [" ", ""],
    ["red", "ansi-1"],
    [" rgb", ""],
  ]);
  expect(withoutEscapes(line)).toBe("ok red rgb");
});
