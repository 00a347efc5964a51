// The top of the overview: what is broken and why.

import { useState } from "preact/hooks";
import { caveatsOf, verdictOf } from "../diagnosis";
import { namespace } from "../settings";
import { Findings, useDiagnosis } from "./findings";

const AT_A_TIME = 12;

/** `outdated` is true while objects don't show the present. */
export function Problems({ outdated }: { outdated: boolean }) {
  const outcome = useDiagnosis({ namespace: namespace.value }, String(outdated));
  const [shown, setShown] = useState(AT_A_TIME);
  const { health, text } = verdictOf(outcome, outdated);
  const caveats = caveatsOf(outcome);
  const problems = outcome.value?.problems ?? [];
  return (
    <section class="panel problems" aria-labelledby="problems">
      <header>
        <h2 id="problems">Problems</h2>
        <p class={`state ${health}`} role="status">
          {text}
        </p>
        {caveats && <p class="quiet">{caveats}</p>}
        {problems.length > shown && (
          <button type="button" onClick={() => setShown(shown + AT_A_TIME)}>
            Show more
          </button>
        )}
      </header>
      {problems.length > 0 && <Findings problems={problems.slice(0, shown)} />}
    </section>
  );
}
