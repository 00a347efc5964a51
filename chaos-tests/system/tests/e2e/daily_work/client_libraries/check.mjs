// Uses the pod `box` through the official JavaScript client.

import * as k8s from "@kubernetes/client-node";
import assert from "node:assert/strict";
import { createHash, randomBytes } from "node:crypto";
import { once } from "node:events";
import { mkdtempSync, readFileSync, rmSync, writeFileSync } from "node:fs";
import { tmpdir } from "node:os";
import { PassThrough, Readable } from "node:stream";
import { buffer, text } from "node:stream/consumers";

const config = new k8s.KubeConfig();
config.loadFromDefault();
const api = config.makeApiClient(k8s.CoreV1Api);
const POD = ["libraries", "box"];

async function exec(script, input = null) {
  const [stdout, stderr] = [new PassThrough(), new PassThrough()];
  const { promise, resolve } = Promise.withResolvers();
  await new k8s.Exec(config).exec(...POD, "web", ["sh", "-c", script], stdout, stderr, input, false, resolve);
  return Promise.all([buffer(stdout), text(stderr), promise]);
}

// Returns a copier, and a promise for the end of its WebSocket, because a copy resolves as soon as it has started.
function copier() {
  const { promise, resolve } = Promise.withResolvers();
  const real = new k8s.Exec(config);
  const observed = { exec: async (...all) => resolve(once(await real.exec(...all), "close")) };
  return [new k8s.Cp(config, observed), promise];
}

const checks = {
  async "exec gives all output before the result"() {
    const input = randomBytes(2_000_000);
    const [stdout, stderr, status] = await exec("cat; echo oops >&2; exit 3", Readable.from([input]));
    assert.ok(stdout.equals(input), `got ${stdout.length} bytes`);
    assert.deepEqual([stderr, status.details.causes[0].message], ["oops\n", "3"]);
  },

  async "files are copied in both directions"() {
    const [source, target] = [0, 1].map(() => mkdtempSync(`${tmpdir()}/copy-`));
    const content = randomBytes(1_000_000);
    writeFileSync(`${source}/file`, content);
    await exec("mkdir -p /tmp/js");
    const [upload, uploaded] = copier();
    await upload.cpToPod(...POD, "web", source, "/tmp/js");
    await uploaded;
    const [digest] = await exec("md5sum < /tmp/js/file");
    assert.equal(digest.toString().split(" ")[0], createHash("md5").update(content).digest("hex"));
    const [download] = copier();
    await download.cpFromPod(...POD, "web", "file", target, "/tmp/js");
    // The client doesn't report when it has written the file. It has when the process has nothing left to do.
    process.once("exit", () => {
      assert.ok(readFileSync(`${target}/file`).equals(content));
      for (const directory of [source, target]) rmSync(directory, { recursive: true });
    });
  },

  async "attach reaches the container's stdin"() {
    const [stdin, stdout] = [new PassThrough(), new PassThrough()];
    const socket = await new k8s.Attach(config).attach(...POD, "echo", stdout, null, stdin, false);
    stdin.write("javascript\n");
    assert.equal(String(await once(stdout, "data")), "got javascript\n");
    socket.close();
  },

  async "logs are streamed"() {
    const lines = new PassThrough();
    await new k8s.Log(config).log(...POD, "web", lines);
    assert.equal(await text(lines), "started\n");
  },

  async "a port is forwarded"() {
    const [request, response, errors] = [0, 1, 2].map(() => new PassThrough());
    const socket = await new k8s.PortForward(config).portForward(...POD, [80], response, errors, request);
    request.write("GET /a/b.txt HTTP/1.0\r\n\r\n");
    await once(socket, "close");
    assert.match(await text(response.end()), /^HTTP\/1.. 200 .*\r\n\r\npage\n$/s);
    assert.equal(await text(errors.end()), "");
  },

  async "the proxy takes a path with slashes"() {
    const page = await api.connectGetNamespacedPodProxyWithPath({ namespace: "libraries", name: "box", path: "a/b.txt" });
    assert.equal(page.trim(), "page");
  },
};

for (const [name, check] of Object.entries(checks)) {
  console.log("JavaScript:", name);
  await check();
}
