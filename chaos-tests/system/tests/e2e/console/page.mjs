// What the scripts of this directory share: the browser of `console.rs`, whose WebDriver session is the first argument, and kubectl.

import { execFileSync } from "node:child_process";

const SESSION = process.argv[2];
const PATIENCE_MS = 120_000;
/** For one command of WebDriver or kubectl. */
const COMMAND_MS = 60_000;
/** All waits of a script end by this time, so that it can report before the test runner's limit. */
const SCRIPT_END = Date.now() + 480_000;
/** A wait that takes longer is printed while it lasts. */
const SLOW_MS = 10_000;

async function call(path, body) {
  const request = { method: "POST", body: JSON.stringify(body), signal: AbortSignal.timeout(COMMAND_MS) };
  try {
    const { value } = await (await fetch(SESSION + path, request)).json();
    if (value?.error) throw new Error(value.message);
    return value;
  } catch (cause) {
    throw new Error(`failed to send ${path} ${request.body} to the browser`, { cause });
  }
}

/** The result of a function in the page. */
export function run(code, ...args) {
  return call("/execute/sync", { script: `return (${code})(...arguments)`, args });
}

/** Waits until `test` returns something true, and returns that. */
export async function until(what, test) {
  const start = Date.now();
  const end = Math.min(start + PATIENCE_MS, SCRIPT_END);
  let printed = false;
  do {
    const result = await test();
    if (result) return result;
    if (!printed && Date.now() > start + SLOW_MS) {
      console.log(`waiting for ${what}`);
      printed = true;
    }
    await new Promise((resolve) => setTimeout(resolve, 100));
  } while (Date.now() < end);
  const limit = end === SCRIPT_END ? ", because the script's time is up" : "";
  console.log(`gave up after ${Date.now() - start} ms on ${what}${limit}`);
  console.log(await run(() => `The page ${location.hash} is ${document.visibilityState} and says: ${document.body.innerText}`));
  console.log(kubectl("get pods --all-namespaces"));
  throw new Error(`never happened: ${what}`);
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
    // A field is disabled until the user's rights are known.
    return document.activeElement === field;
  };
  await until(`a field ${label}`, () => run(select, label));
  await press(`${text}\ue007`);
}

function press(text) {
  const actions = [...text].flatMap((value) => [{ type: "keyDown", value }, { type: "keyUp", value }]);
  return call("/actions", { actions: [{ type: "key", id: "keys", actions }] });
}

/** Types into the focused field and presses Enter, all between two frames. */
export function enterAtOnce(text) {
  const type = (text) => {
    const field = document.activeElement;
    field.value = text;
    field.dispatchEvent(new InputEvent("input", { bubbles: true }));
    field.dispatchEvent(new KeyboardEvent("keydown", { key: "Enter", bubbles: true }));
  };
  return run(type, text);
}

/** Replaces the text of the YAML editor with what `change` makes of it. */
export async function edit(change) {
  // The page has only the visible lines. This is how `EditorView.findFromDOM` gets at the whole text.
  const view = "document.querySelector('.code')?.shadowRoot?.querySelector('.cm-content')?.cmTile?.root.view";
  const text = await until("the editor", () => run(`() => ${view}?.state.doc.toString()`));
  await run(`(insert, to) => ${view}.dispatch({ changes: { from: 0, to, insert } })`, change(text), text.length);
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
  return execFileSync("kubectl", words.split(" "), { input, encoding: "utf8", timeout: COMMAND_MS, env: { ...process.env, ...env } });
}
