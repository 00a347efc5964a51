// Findings on the screen: the cause, the evidence, and what to do.

import { withoutEscapes } from "../ansi";
import { withQuery } from "../api/client";
import { referenceTo, type KubeObject, type Reference } from "../api/objects";
import { usePolled } from "../api/polling";
import type { Finding } from "../diagnosis/finding";
import { diagnoseStore } from "../diagnosis/store";
import { examine } from "../examine";
import { linkTo } from "../route";
import { at } from "../time";
import { Commands } from "./dialog";
import { useStore } from "./store";

const EVERY_MS = 5000;

/** What is wrong with the object of a page. */
export function Diagnosis({ object }: { object: KubeObject }) {
  const { value = [] } = usePolled(() => examine(object), EVERY_MS, object.metadata.uid ?? "", object.metadata.resourceVersion);
  return value.length > 0 ? <Findings findings={value} on={referenceTo(object)} /> : null;
}

/** A lost quorum, for the pages that would otherwise show outdated objects without a word. */
export function LostQuorum() {
  const { store, current } = useStore(EVERY_MS);
  const findings = store && !at.value ? diagnoseStore(store, current).filter(({ problem }) => problem === "quorum") : [];
  return findings.length > 0 ? (
    <div class="problems">
      <Findings findings={findings} />
    </div>
  ) : null;
}

/** `on` is the object of the page, which needn't be named. */
export function Findings({ findings, on }: { findings: Finding[]; on?: Reference }) {
  return (
    <ul class="findings">
      {findings.map((finding, place) => {
        const { problem, severity, about, cause, evidence, advice, commands, log, see, pods = 1, affects = [] } = finding;
        const own = about && about.kind === on?.kind && about.name === on.name;
        return (
          <li key={place} class={`finding ${severity}`} data-problem={problem} data-about={about?.name}>
            {about && !own && (
              <p class="about">
                {about.kind} <a href={linkTo(about)}>{about.name}</a>
                {about.namespace && ` in ${about.namespace}`}
              </p>
            )}
            <h3>{cause}</h3>
            <ul class="evidence">
              {evidence.map((line) => (
                <li key={line} title={line}>
                  {line}
                </li>
              ))}
              {pods > 1 && <li>{pods} pods have this problem</li>}
              {affects.map((object) => (
                <li key={`${object.kind} ${object.name}`}>
                  {object.kind} <a href={linkTo(object)}>{object.name}</a> waits for it
                </li>
              ))}
              {log?.lines?.length === 0 && <li>Its log is empty</li>}
            </ul>
            {!!log?.lines?.length && <pre aria-label="The last lines of its log">{log.lines.map(withoutEscapes).join("\n")}</pre>}
            <p class="advice">
              {advice.split("`").map((part, place) => (place % 2 ? <code key={place}>{part}</code> : part))}{" "}
              {log && <a href={withQuery(linkTo(log.pod, "logs") ?? "", { container: log.container, previous: log.previous ? "true" : "" })}>Log</a>}{" "}
              {see && (
                <a href={linkTo(see)} title={see.name}>
                  {see.kind === "Pod" ? "Pod" : `${see.kind} ${see.name}`}
                </a>
              )}
            </p>
            {commands && <Commands lines={commands} />}
          </li>
        );
      })}
    </ul>
  );
}
