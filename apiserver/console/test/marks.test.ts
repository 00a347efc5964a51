import { expect, test } from "vitest";
import type { Activity } from "../src/activity";
import type { Item } from "../src/api/feeds";
import { Marks } from "../src/marks";

const event = (time: number, tone = "normal") => ({ key: "a", object: { time, tone } }) as Item<Activity>;

test("what happened within a second has one mark of each tone", () => {
  const marks = new Marks();
  const events = [
    { time: 10_000, tone: "normal" },
    { time: 10_900, tone: "normal" },
    { time: 10_100, tone: "failing" },
    { time: 15_000, tone: "normal" },
  ] as const;
  marks.follow({
    items: new Map(events.map(({ time, tone }) => [String(time), event(time, tone)])),
    last: { changed: [], gone: [] },
    version: 4,
  });
  marks.add({ time: 20_000, tone: "leader" });
  const { normal, failing, leader } = marks.places(10_000, 10_000, 100);
  expect([[...normal], [...failing], [...leader]]).toEqual([[0, 50], [0], [100]]);
});

test("an Event that repeats keeps its marks until the history has moved on", () => {
  const marks = new Marks();
  const source = {
    items: new Map([["a", event(1000)]]),
    last: { changed: [event(1000)], gone: [] },
    version: 1,
  };
  marks.follow(source);
  source.items.set("a", event(3000));
  source.last = { changed: [event(3000)], gone: [] };
  source.version = 2;
  marks.follow(source);
  expect([...marks.places(0, 10_000, 10).normal]).toEqual([1, 3]);
  expect([...marks.places(2000, 10_000, 10).normal]).toEqual([1]);
  expect([...marks.places(0, 10_000, 10).normal]).toEqual([3]);
});
