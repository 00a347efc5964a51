import { readFileSync } from "node:fs";
import { defineConfig, type Plugin } from "vite";

/** Vite gathers the licences of scripts; the font's goes with it here. */
const fontLicense: Plugin = {
  name: "font-license",
  generateBundle() {
    const source = readFileSync("node_modules/@fontsource-variable/sofia-sans-semi-condensed/LICENSE");
    this.emitFile({ type: "asset", fileName: "font-license.txt", source });
  },
};

/** `public/first.js` runs the code after the first frame. */
const codeAfterFrame: Plugin = {
  name: "code-after-frame",
  apply: "build",
  transformIndexHtml: {
    order: "post",
    handler: (html) =>
      html.replace(
        /<script type="module" crossorigin src="(.*?)"><\/script>/,
        '<link rel="modulepreload" crossorigin href="$1">',
      ),
  },
};

// The names of the built files have no hashes: the API server serves a fixed list of them, with entity tags.
const names = {
  entryFileNames: "[name].js",
  chunkFileNames: "[name].js",
  assetFileNames: "[name][extname]",
};

export default defineConfig({
  base: "/console/",
  plugins: [fontLicense, codeAfterFrame],
  build: {
    outDir: "dist",
    target: "es2023",
    assetsInlineLimit: 0,
    modulePreload: { polyfill: false },
    license: { fileName: "licenses.md" },
    rollupOptions: { output: names },
  },
  worker: { format: "es", rollupOptions: { output: names } },
});
