// When something happened, for the timeline: a hundred thousand entries fall into a few hundred seconds.

import type { Activity } from "./activity";
import type { Feed } from "./api/feeds";

export const TONES = ["normal", "failing", "leader"] as const;

export class Marks {
  /** By second since 1970, the sum of the bits of all tones. */
  private readonly seconds = new Map<number, number>();
  private source: object | undefined;
  private version = -1;

  /** Brings the marks up to date with a feed of Events. An Event that repeats keeps its marks. */
  follow(source: Pick<Feed<Activity>, "items" | "last" | "version">) {
    const { version } = source;
    if (source === this.source && version === this.version) return;
    const next = source === this.source && version === this.version + 1;
    if (source !== this.source) this.seconds.clear();
    this.source = source;
    this.version = version;
    for (const { object } of next ? source.last.changed : source.items.values()) this.add(object);
  }

  add({ time, tone }: Pick<Activity, "time" | "tone">) {
    const second = Math.floor(time / 1000);
    this.seconds.set(second, (this.seconds.get(second) ?? 0) | bitOf(tone));
  }

  /**
   * The places of a tone on a line that is `width` long and shows `span` milliseconds. Older marks are
   * forgotten.
   */
  places(start: number, span: number, width: number): Record<Activity["tone"], Set<number>> {
    const found = { normal: new Set<number>(), failing: new Set<number>(), leader: new Set<number>() };
    for (const [second, bits] of this.seconds) {
      const place = Math.round(((second * 1000 - start) / span) * width);
      if (place < 0) this.seconds.delete(second);
      else if (place <= width) for (const tone of TONES) if (bits & bitOf(tone)) found[tone].add(place);
    }
    return found;
  }
}

function bitOf(tone: Activity["tone"]): number {
  return 1 << TONES.indexOf(tone);
}
