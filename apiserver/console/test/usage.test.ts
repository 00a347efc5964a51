import { expect, test } from "vitest";
import { bytes, cores, quantity } from "../src/usage";

test.each([
  ["250m", 0.25],
  ["2", 2],
  ["128974848", 128974848],
  ["123Mi", 123 * 2 ** 20],
  ["1.5Gi", 1.5 * 2 ** 30],
  ["129M", 129e6],
  ["1e3", 1000],
  [undefined, 0],
])("the quantity %s is %d", (text, value) => {
  expect(quantity(text)).toBeCloseTo(value);
});

test("amounts are printed with a unit", () => {
  expect(bytes(3 * 2 ** 30)).toBe("3.0 GiB");
  expect(bytes(200 * 2 ** 20)).toBe("200 MiB");
  expect(cores(1)).toBe("1 core");
  expect(cores(0.012)).toBe("0.012 cores");
  expect(cores(1.5)).toBe("1.50 cores");
});
