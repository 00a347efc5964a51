// Findings on the screen: the cause, the evidence, and what to do.

import { inCommand, inText } from "../advice";
import { withoutEscapes } from "../ansi";
import { request, withQuery } from "../api/client";
import { findKind } from "../api/discovery";
import { referenceTo, type KubeObject, type Reference } from "../api/objects";
import { coreList, DIAGNOSIS } from "../api/paths";
import { usePolled, type Polled } from "../api/polling";
import { caveatsOf, type Problem, type Report } from "../diagnosis";
import { clusterFlags } from "../identity";
import { linkTo } from "../route";
import { standsStill } from "../store-health";
import { at } from "../time";
import { Commands } from "./dialog";
import { RecentChanges } from "./recent-changes";
import { useStore } from "./store";

const EVERY_MS = 5000;
/** The API server waits up to 10 s for a turn, and then works for up to 20 s. */
const ANSWER_MS = 35_000;
/** Each problem searches the history for itself. */
const MAX_WITH_CHANGES = 10;
const LOG_LINES = 5;
const LOG_BYTES = 8192;
/** A node that is gone never answers. */
const LOG_WAIT_MS = 3000;

/** Follows the diagnosis of a subject. A change of `trigger` asks again. */
export function useDiagnosis(subject: Record<string, string | undefined>, trigger?: string): Polled<Report> {
  const path = withQuery(DIAGNOSIS, subject);
  const read = async () => {
    const response = await request(path, { signal: AbortSignal.timeout(ANSWER_MS) });
    return (await response.json()) as Report;
  };
  return usePolled(read, EVERY_MS, path, trigger);
}

/** What is wrong with the object of a page. */
export function Diagnosis({ object }: { object: KubeObject }) {
  const on = referenceTo(object);
  const resource = findKind(on.apiVersion, on.kind);
  const outcome = useDiagnosis(
    { group: resource?.group, resource: resource?.name, namespace: on.namespace, name: on.name },
    object.metadata.resourceVersion,
  );
  const caveats = caveatsOf(outcome);
  return (
    <>
      {!!outcome.value?.problems.length && <Findings problems={outcome.value.problems} on={on} />}
      {caveats && <p class="quiet">Its problems aren't fully known. {caveats}</p>}
    </>
  );
}

/** A lost quorum, for the pages that would otherwise show outdated objects without a word. */
export function LostQuorum() {
  const { store } = useStore(EVERY_MS);
  return store && !at.value && standsStill(store) ? <StoreProblems /> : null;
}

function StoreProblems() {
  const problems =
    useDiagnosis({ scope: "cluster" }).value?.problems.filter(
      ({ rule }) => rule === "quorum" || rule === "store",
    ) ?? [];
  return (
    <div class="problems">
      {problems.length > 0 ? (
        <Findings problems={problems} />
      ) : (
        <p class="problem">Nothing can be written, so this page may be outdated.</p>
      )}
    </div>
  );
}

/** The report holds no logs, because reading them takes a right of its own. */
function LastLines({ log: { pod, container, previous } }: { log: NonNullable<Problem["log"]> }) {
  const path = withQuery(`${coreList("pods", pod.namespace)}/${pod.name}/log`, {
    container,
    tailLines: LOG_LINES,
    limitBytes: LOG_BYTES,
  });
  const read = async () =>
    (
      await request(`${path}&previous=${previous}`, {
        headers: { Accept: "*/*" },
        signal: AbortSignal.timeout(LOG_WAIT_MS),
      })
    ).text();
  const { value, error } = usePolled(read, EVERY_MS, path, String(previous));
  if (value === undefined) return error ? <p class="quiet">Its log can't be read: {error.message}</p> : null;
  const lines = value.split("\n").filter((line) => line.trim());
  return lines.length > 0 ? (
    <pre role="group" aria-label="The last lines of its log">
      {lines.map(withoutEscapes).join("\n")}
    </pre>
  ) : (
    <p class="quiet">Its log is empty</p>
  );
}

/** `on` is the object of the page, which needn't be named. */
export function Findings({ problems, on }: { problems: Problem[]; on?: Reference }) {
  return (
    <ul class="findings">
      {problems.map((problem, place) => {
        const {
          rule,
          severity,
          about,
          cause,
          evidence,
          remedy,
          commands,
          log,
          see,
          pods,
          affects,
          affected,
        } = problem;
        const own = about && about.kind === on?.kind && about.name === on.name;
        return (
          <li key={place} class={`finding ${severity}`} data-problem={rule} data-about={about?.name}>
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
                <li key={`${object.kind} ${object.namespace} ${object.name}`}>
                  {object.kind} <a href={linkTo(object)}>{object.name}</a> is affected
                </li>
              ))}
              {affected > affects.length && <li>and {(affected - affects.length).toLocaleString()} more</li>}
              {about && place < MAX_WITH_CHANGES && (
                <RecentChanges about={about} dependsOn={problem.dependsOn ?? []} />
              )}
            </ul>
            {log && <LastLines log={log} />}
            <p class="advice">
              {inText(remedy, clusterFlags)
                .split("`")
                .map((part, place) => (place % 2 ? <code key={place}>{part}</code> : part))}{" "}
              {log && (
                <a
                  href={withQuery(linkTo(log.pod, "logs") ?? "", {
                    container: log.container,
                    previous: log.previous ? "true" : "",
                  })}
                >
                  Log
                </a>
              )}{" "}
              {see && (
                <a href={linkTo(see)} title={see.name}>
                  {see.kind === "Pod" ? "Pod" : `${see.kind} ${see.name}`}
                </a>
              )}
            </p>
            {commands.length > 0 && (
              <Commands lines={commands.map((line) => inCommand(line, clusterFlags))} />
            )}
          </li>
        );
      })}
    </ul>
  );
}
