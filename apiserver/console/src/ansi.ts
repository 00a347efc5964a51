// The colours in a line of a log (ECMA-48, "Select Graphic Rendition"). Other escape sequences are dropped.

export interface Run {
  text: string;
  /** CSS classes: `ansi-0` to `ansi-7`, and `ansi-bold`. */
  style: string;
}

// biome-ignore lint/suspicious/noControlCharactersInRegex: ESC and BEL delimit the sequences.
const ESCAPE = /\x1b(?:\[([0-?]*)[ -/]*([@-~])|\][^\x07\x1b]*(?:\x07|\x1b\\)?|[ -/]*[0-~])/g;

export function runsOf(line: string): Run[] {
  const runs: Run[] = [];
  let [from, bold] = [0, false];
  let colour: number | undefined;
  const add = (text: string) =>
    text &&
    runs.push({
      text,
      style: [colour !== undefined && `ansi-${colour}`, bold && "ansi-bold"].filter(Boolean).join(" "),
    });
  for (const found of line.matchAll(ESCAPE)) {
    add(line.slice(from, found.index));
    from = found.index + found[0].length;
    const codes = found[2] === "m" ? found[1]!.split(";").map(Number) : [];
    for (let code = codes.shift(); code !== undefined; code = codes.shift()) {
      if (code === 0) [colour, bold] = [undefined, false];
      else if (code === 1 || code === 22) bold = code === 1;
      else if (code === 39) colour = undefined;
      else if ((code >= 30 && code <= 37) || (code >= 90 && code <= 97)) colour = code % 10;
      else if (code === 38 || code === 48) {
        // The arguments are an index of a palette, or red, green and blue.
        const [mode, index = 16] = codes.splice(0, codes[0] === 5 ? 2 : 4);
        if (code === 38) colour = mode === 5 && index < 16 ? index % 8 : undefined;
      }
    }
  }
  add(line.slice(from));
  return runs;
}

export function withoutEscapes(line: string): string {
  return line.replace(ESCAPE, "");
}
