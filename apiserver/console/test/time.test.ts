import { afterEach, expect, test, vi } from "vitest";
import { duration, findOldest, momentAt, oldest } from "../src/time";

const SECOND = 1000;
const MINUTE = 60 * SECOND;
const HOUR = 60 * MINUTE;
const DAY = 24 * HOUR;

afterEach(() => {
  vi.restoreAllMocks();
});

// The same values as in `HumanDuration` of k8s.io/apimachinery.
test.each([
  [-SECOND, "0s"],
  [119 * SECOND, "119s"],
  [2 * MINUTE, "2m"],
  [3 * MINUTE + 12 * SECOND, "3m12s"],
  [10 * MINUTE + 30 * SECOND, "10m"],
  [179 * MINUTE, "179m"],
  [3 * HOUR, "3h"],
  [7 * HOUR + 5 * MINUTE, "7h5m"],
  [47 * HOUR, "47h"],
  [12 * DAY, "12d"],
  [800 * DAY, "2y"],
])("%d ms are printed as %s", (ms, text) => {
  expect(duration(ms)).toBe(text);
});

/** A store with ten revisions a second, whose first 2,000 are compacted. */
const [FIRST, LAST, START] = [2000, 10_000, Date.parse("2026-01-01T00:00:00Z")];
const timeOf = (revision: number) => START + revision * 100;

/**
 * Its leader renews a Lease with every revision that `every` divides. Returns the number of requests so far.
 */
function store(every: number): () => number {
  let requests = 0;
  vi.spyOn(globalThis, "fetch").mockImplementation(async (input) => {
    requests += 1;
    const revision = Number(new URLSearchParams(String(input).split("?")[1]).get("resourceVersion")) || LAST;
    if (revision < FIRST) return Response.json({ reason: "Expired", message: "too old" }, { status: 410 });
    const renewed = revision - (revision % every);
    const lease = {
      metadata: { resourceVersion: String(renewed) },
      spec: { renewTime: new Date(timeOf(renewed)).toISOString() },
    };
    const body = { metadata: { resourceVersion: String(LAST) }, items: [lease] };
    return Response.json(body, { headers: { date: new Date().toUTCString() } });
  });
  return () => requests;
}

test("a time leads to the last revision before it", async () => {
  const requests = store(1);
  await findOldest();
  expect(oldest.value?.revision).toBeGreaterThanOrEqual(FIRST);
  expect(oldest.value?.revision).toBeLessThan(FIRST + 10);

  const before = requests();
  const moment = await momentAt(timeOf(7321));
  expect(moment?.revision).toBeLessThanOrEqual(7321);
  expect(moment?.revision).toBeGreaterThan(7321 - 10);
  expect(requests() - before).toBeLessThan(14);
});

test("nothing that was written later is shown while a leader has little to do", async () => {
  store(30);
  await findOldest();
  for (const revision of [4000, 5021, 6029, 8999]) {
    const moment = await momentAt(timeOf(revision));
    expect(moment?.revision).toBeLessThanOrEqual(revision);
    expect(moment?.revision).toBeGreaterThan(revision - 40);
  }
});
