import { defineConfig } from "vitest/config";

// Tests of the parts that need no page. `chaos-tests/system/tests/e2e/console.rs` visits the console in a browser.
export default defineConfig({
  test: { include: ["test/*.test.ts"], setupFiles: ["test/browser.ts"] },
});
