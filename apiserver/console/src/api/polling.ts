// What can't be watched, or isn't worth a watch, is read again from time to time.

import { useEffect, useState } from "preact/hooks";

/** However slow the API server is, a poll waits so many times as long as it took. */
const IDLE_FACTOR = 4;
/** After a trigger, it waits as long as the last read took, but no longer than this. */
const TRIGGER_PAUSE_MS = 2000;

export interface Polled<T> {
  value?: T;
  /** Of the last attempt. The value is that of an earlier one. */
  error?: Error;
}

/**
 * The result of `read`, which is called while the page is visible. A change of `subject` discards the result.
 * A change of `trigger` reads again at once, unless a read is under way or has just ended.
 */
export function usePolled<T>(
  read: () => Promise<T>,
  everyMs: number,
  subject: string,
  trigger = "",
): Polled<T> {
  const [result, setResult] = useState<Polled<T> & { subject: string }>({ subject });
  const [latest] = useState({ read, trigger });
  Object.assign(latest, { read, trigger });
  useEffect(() => {
    let [ended, busy, due, earliest, seen] = [false, false, 0, 0, latest.trigger];
    const look = async () => {
      const start = performance.now();
      if (busy || document.hidden || start < (latest.trigger === seen ? due : earliest)) return;
      [busy, seen] = [true, latest.trigger];
      try {
        const value = await latest.read();
        if (!ended) setResult({ subject, value });
      } catch (error) {
        if (!ended)
          setResult((before) => ({
            ...(before.subject === subject && before),
            subject,
            error: error as Error,
          }));
      }
      const end = performance.now();
      earliest = end + Math.min(end - start, TRIGGER_PAUSE_MS);
      due = end + Math.max((end - start) * IDLE_FACTOR, everyMs);
      busy = false;
    };
    void look();
    const timer = setInterval(look, 100);
    return () => {
      ended = true;
      clearInterval(timer);
    };
  }, [subject]);
  return result.subject === subject ? result : {};
}

/** Calls `work` for each input, a few at a time, and returns the results in order. */
export async function inLanes<A, B>(inputs: A[], work: (input: A) => Promise<B>, lanes = 4): Promise<B[]> {
  const results: B[] = [];
  let next = 0;
  const lane = async () => {
    while (next < inputs.length) {
      const place = next++;
      results[place] = await work(inputs[place]!);
    }
  };
  await Promise.all(Array.from({ length: lanes }, lane));
  return results;
}
