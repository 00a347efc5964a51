import { afterEach, expect, test, vi } from "vitest";
import { headline, possibleCauses, recordedMoments, type Change, type Listed } from "../src/history";

afterEach(() => {
  vi.restoreAllMocks();
});

function answer(body: object, status = 200) {
  return vi.spyOn(globalThis, "fetch").mockImplementation(async () => Response.json(body, { status }));
}

test("the server tells which revision belongs to a time", async () => {
  const moments = { oldest: { revision: 5, time: 1000 }, moment: { revision: 9, time: 2000 } };
  const asked = answer(moments);
  expect(await recordedMoments(2500.5)).toEqual(moments);
  expect(String(asked.mock.calls[0]?.[0])).toMatch(/\?history=moment&time=2500$/);
});

test("a server may keep no history", async () => {
  answer({ reason: "Expired", message: "this API server keeps no history" }, 410);
  expect(await recordedMoments(1)).toBeNull();
});

test("a change names its managers if they are known", () => {
  const change: Change = {
    revision: 1,
    time: 0,
    type: "Updated",
    managers: ["helm"],
    onlyStatus: false,
    fields: [],
    omittedFields: 0,
  };
  expect(headline(change)).toBe("Changed by helm");
  expect(headline({ ...change, onlyStatus: true })).toBe("Status changed by helm");
  expect(headline({ ...change, type: "Deleted", managers: [] })).toBe("Deleted");
});

test("a problem lists the changes of its objects, but not the first creation of its own", () => {
  const web = { apiVersion: "apps/v1", kind: "Deployment", namespace: "shop", name: "web" };
  const settings = { ...web, apiVersion: "v1", kind: "ConfigMap" };
  const change = (type: Change["type"], object: object) => ({ type, ...object }) as Listed;
  const causes = (...changes: Listed[]) =>
    possibleCauses(changes, web, [settings]).map(({ type, kind }) => `${type} ${kind}`);
  expect(causes(change("Created", web), change("Updated", { ...web, name: "other" }))).toEqual([]);
  expect(causes(change("Created", settings), change("Updated", web), change("Created", web))).toEqual([
    "Created ConfigMap",
    "Updated Deployment",
  ]);
  expect(causes(change("Created", web), change("Deleted", web))).toEqual([
    "Created Deployment",
    "Deleted Deployment",
  ]);
});
