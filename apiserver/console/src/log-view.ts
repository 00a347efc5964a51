// The lines of several logs in one element, in the order of their times. They go straight into the page,
// because no other part of it depends on them.

import { runsOf, withoutEscapes } from "./ansi";
import { clockTime } from "./time";

/** So many lines are kept. */
const KEPT = 10_000;
/** A line without an end is broken after so many characters. */
const LONGEST_LINE = 64 << 10;

interface Line {
  time: number;
  stamp: string;
  source: string;
  text: string;
  element?: HTMLElement;
}

export class LogView {
  private lines: Line[] = [];
  private waiting: Line[] = [];
  private words = "";

  constructor(private readonly output: HTMLElement) {
    output.replaceChildren();
  }

  /** Reads a log with timestamps to its end. `source` stands before each line, unless it is empty. */
  async read(response: Response, source: string) {
    const reader = response.body!.pipeThrough(new TextDecoderStream()).getReader();
    let rest = "";
    let time = 0;
    for (;;) {
      const { done, value = "" } = await reader.read();
      const texts = (rest + value).split("\n");
      rest = texts.pop()!;
      if (rest && (done || rest.length > LONGEST_LINE)) [texts[texts.length], rest] = [rest, ""];
      if (this.waiting.length === 0 && texts.length > 0) requestAnimationFrame(() => this.draw());
      for (const text of texts) {
        const [prefix = "", stamp = ""] = /^(\d{4}-\S+Z|\d{4}-\S+[-+]\d\d:\d\d) /.exec(text) ?? [];
        time = Date.parse(stamp) || time;
        this.waiting.push({ time, stamp, source, text: text.slice(prefix.length) });
      }
      // A hidden page isn't drawn.
      if (this.waiting.length > 2 * KEPT) this.waiting = this.waiting.slice(-KEPT);
      if (done) return;
    }
  }

  filter(words: string) {
    this.words = words.toLowerCase();
    for (const line of this.lines) this.hide(line);
  }

  /** The lines that pass the filter, with their times and without colours. */
  text(): string {
    const shown = this.lines.filter((line) => this.passes(line));
    return shown
      .map(
        ({ stamp, source, text }) => `${[stamp, source, withoutEscapes(text)].filter(Boolean).join(" ")}\n`,
      )
      .join("");
  }

  private draw() {
    const { output } = this;
    const follows = output.scrollHeight - output.scrollTop - output.clientHeight < 40;
    const all = [...this.lines, ...this.waiting].sort((a, b) => a.time - b.time);
    this.waiting = [];
    for (const line of all.splice(0, Math.max(0, all.length - KEPT))) line.element?.remove();
    let next: HTMLElement | null = null;
    for (const line of all.toReversed()) {
      if (!line.element) {
        line.element = output.insertBefore(elementOf(line), next);
        this.hide(line);
      }
      next = line.element;
    }
    this.lines = all;
    if (follows) output.scrollTop = output.scrollHeight;
  }

  private passes({ source, text }: Line): boolean {
    return !this.words || `${source} ${withoutEscapes(text)}`.toLowerCase().includes(this.words);
  }

  private hide(line: Line) {
    line.element?.classList.toggle("hidden-line", !this.passes(line));
  }
}

function elementOf({ time, stamp, source, text }: Line): HTMLElement {
  const make = (tag: string, className: string, textContent: string) =>
    Object.assign(document.createElement(tag), { className, textContent });
  const line = document.createElement("div");
  if (stamp) line.append(Object.assign(make("time", "", `${clockTime(time)} `), { title: stamp }));
  if (source) line.append(make("span", "source", `${source} `));
  line.append(
    ...runsOf(text || " ").map((run) => (run.style ? make("span", run.style, run.text) : run.text)),
  );
  return line;
}
