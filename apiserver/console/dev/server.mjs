// What the development servers share: HTTP/2 on loopback with a throwaway certificate, and the built files.

import { execFileSync } from "node:child_process";
import { existsSync, mkdtempSync, readFileSync, rmSync } from "node:fs";
import { createSecureServer } from "node:http2";
import { tmpdir } from "node:os";
import { extname, join } from "node:path";

export const PORT = Number(process.env.PORT ?? 8443);

const TYPES = {
  ".html": "text/html",
  ".js": "text/javascript",
  ".css": "text/css",
  ".svg": "image/svg+xml",
  ".woff2": "font/woff2",
};
/** As the API server's. */
const POLICY =
  "default-src 'none'; script-src 'self'; style-src 'self'; font-src 'self'; img-src 'self'; connect-src 'self'; worker-src 'self'; " +
  "base-uri 'none'; form-action 'none'; frame-ancestors 'none'";

/** Returns whether the request was for a file of the console. */
export function serveFile(request, response) {
  const [, name] = /^\/console\/([\w.-]*)(\?|$)/.exec(request.url) ?? [];
  const file = name !== undefined && new URL(`../dist/${name || "index.html"}`, import.meta.url);
  if (!file || name.startsWith(".") || !existsSync(file)) return false;
  response.writeHead(200, {
    "content-type": TYPES[extname(file.pathname)] ?? "text/plain",
    "content-security-policy": POLICY,
    "cross-origin-opener-policy": "same-origin",
  });
  response.end(readFileSync(file));
  return true;
}

/** Prints the console's address, which ends with `suffix`. */
export function listen(suffix, answer) {
  const folder = mkdtempSync(join(tmpdir(), "console-"));
  const [key, cert] = ["key.pem", "cert.pem"].map((name) => join(folder, name));
  const subject = ["-subj", "/CN=localhost", "-days", "30"];
  execFileSync(
    "openssl",
    ["req", "-x509", "-newkey", "rsa:2048", "-nodes", "-keyout", key, "-out", cert, ...subject],
    { stdio: "ignore" },
  );
  const server = createSecureServer(
    { key: readFileSync(key), cert: readFileSync(cert), allowHTTP1: true },
    answer,
  );
  rmSync(folder, { recursive: true });
  return server.listen(PORT, "127.0.0.1", () => console.log(`https://127.0.0.1:${PORT}/console/${suffix}`));
}
