// What the scripts of this directory share: the browser of `console.rs`, whose WebDriver session is the first argument, and kubectl.

import { execFileSync } from "node:child_process";

const SESSION = process.argv[2];
const PATIENCE_MS = 120_000;

async function call(path, body) {
  const { value } = await (await fetch(SESSION + path, { method: "POST", body: JSON.stringify(body) })).json();
  if (value?.error) throw new Error(`${path}: ${value.message}`);
  return value;
}

/** The result of a function in the page. */
export function run(code, ...args) {
  return call("/execute/sync", { script: `return (${code})(...arguments)`, args });
}

/** Waits until `test` returns something true, and returns that. */
export async function until(what, test) {
  for (const end = Date.now() + PATIENCE_MS; Date.now() < end; await new Promise((resolve) => setTimeout(resolve, 100))) {
    const result = await test();
    if (result) return result;
  }
  throw new Error(`never happened: ${what}\nThe page says: ${await run(() => document.body.innerText)}`);
}

/** Waits until one element has all these texts, and returns its own. */
export function sees(selector, ...texts) {
  const find = (selector, texts) =>
    [...document.querySelectorAll(selector)].map((one) => one.textContent).find((all) => texts.every((text) => all.includes(text)));
  return until(`${selector} with ${texts}`, () => run(find, selector, texts));
}

/** Opens a page of the console afresh. */
export async function visit(route) {
  await run(() => (location.hash = "#/list/none/none"));
  await sees("main", "doesn't serve");
  await run((route) => (location.hash = route), `#/${route}`);
}

/** Clicks the control with this text, label or name, in the open dialog if there is one. */
export function click(name) {
  const press = (name) => {
    const controls = (document.querySelector("dialog[open]") ?? document).querySelectorAll("button:enabled, input:enabled");
    const found = [...controls].find((one) => [one.textContent.trim(), one.ariaLabel, one.name].includes(name));
    found?.click();
    return Boolean(found);
  };
  return until(`a control ${name}`, () => run(press, name));
}

/** Types into the field with this label, and presses Enter. */
export async function enter(label, text) {
  const select = (label) => {
    const field = document.querySelector(`input[aria-label="${label}"]`);
    field?.focus();
    field?.select();
    return Boolean(field);
  };
  await until(`a field ${label}`, () => run(select, label));
  await press(`${text}\ue007`);
}

export function press(text) {
  const actions = [...text].flatMap((value) => [{ type: "keyDown", value }, { type: "keyUp", value }]);
  return call("/actions", { actions: [{ type: "key", id: "keys", actions }] });
}

/** Replaces the text of the YAML editor with what `change` makes of it. */
export async function edit(change) {
  // The page has only the visible lines. This is how `EditorView.findFromDOM` gets at the whole text.
  const view = "document.querySelector('.code')?.shadowRoot?.querySelector('.cm-content')?.cmTile?.root.view";
  const text = await until("the editor", () => run(`() => ${view}?.state.doc.toString()`));
  await run(`(insert, to) => ${view}.dispatch({ changes: { from: 0, to, insert } })`, change(text), text.length);
  await call("/execute/async", { script: "requestAnimationFrame(() => requestAnimationFrame(arguments[0]))", args: [] });
}

export function chooseNamespace(name) {
  const choose = (name) => {
    const menu = document.querySelector("select.namespace");
    menu.value = name;
    return menu.value === name && menu.dispatchEvent(new Event("change"));
  };
  return until(`the namespace ${name}`, () => run(choose, name));
}

/** `words` are split at spaces. */
export function kubectl(words, input = "", env = {}) {
  return execFileSync("kubectl", words.split(" "), { input, encoding: "utf8", env: { ...process.env, ...env } });
}
