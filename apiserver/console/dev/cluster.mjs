// Serves the built console in front of a real cluster, for work on the console without building Trireme:
// `node dev/cluster.mjs "$(trireme dashboard --url)"`. The cluster's CA is that of kubectl's current context.

import { execFileSync } from "node:child_process";
import { request } from "node:https";
import { connect } from "node:tls";
import { listen, serveFile } from "./server.mjs";

const dashboard = new URL(process.argv[2]);
const authority = [
  "config",
  "view",
  "--minify",
  "--flatten",
  "-o",
  "jsonpath={.clusters[0].cluster.certificate-authority-data}",
];
const upstream = {
  host: dashboard.hostname,
  port: dashboard.port,
  ca: Buffer.from(execFileSync("kubectl", authority).toString(), "base64"),
};
const HOP_BY_HOP = /^(:|connection$|keep-alive$|transfer-encoding$)/;
const forwarded = (headers) =>
  Object.fromEntries(Object.entries(headers).filter(([name]) => !HOP_BY_HOP.test(name)));

const server = listen(`${dashboard.search}${dashboard.hash}`, (incoming, response) => {
  if (serveFile(incoming, response)) return;
  const outgoing = request(
    { ...upstream, method: incoming.method, path: incoming.url, headers: forwarded(incoming.headers) },
    (answer) => {
      response.writeHead(answer.statusCode, forwarded(answer.headers));
      answer.on("error", () => response.destroy()).pipe(response);
    },
  );
  outgoing.on("error", () => response.destroy());
  response.on("close", () => outgoing.destroy());
  incoming.pipe(outgoing);
});

// The terminal's WebSocket.
server.on("upgrade", ({ method, url, headers }, socket) => {
  const other = connect(upstream);
  other.write(
    [`${method} ${url} HTTP/1.1`, ...Object.entries(headers).map((header) => header.join(": ")), "", ""].join(
      "\r\n",
    ),
  );
  socket
    .on("error", () => other.destroy())
    .pipe(other.on("error", () => socket.destroy()))
    .pipe(socket);
});
