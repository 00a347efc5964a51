import { expect, test, vi } from "vitest";
import { isUnrevoked, signIn, signOut } from "../src/api/session";

const tokenOf = (iss: string) => `header.${btoa(JSON.stringify({ iss }))}.signature`;

test.each([
  ["trireme/console", 200, ["DELETE"], false],
  ["trireme/console", 503, ["DELETE"], true],
  ["https://login.example.com", 503, [], false],
])("signing out with a token of %s at a server that answers %i", async (issuer, status, expected, warns) => {
  const methods: unknown[] = [];
  vi.stubGlobal("location", { reload: () => {} });
  vi.stubGlobal("fetch", async (_: string, init: RequestInit) => {
    methods.push(init.method);
    return new Response("", { status });
  });
  signIn(tokenOf(issuer));
  await signOut();
  expect([methods, isUnrevoked(), sessionStorage.getItem("trireme-token")]).toEqual([expected, warns, null]);
});
