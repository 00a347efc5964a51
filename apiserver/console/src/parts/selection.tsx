// Actions on the rows of a list that the user has ticked.

import { useState } from "preact/hooks";
import { plural, type Resource } from "../api/discovery";
import type { Item } from "../api/feeds";
import type { Reference } from "../api/objects";
import { inLanes } from "../api/polling";
import { cordon, remove, restart } from "../writes/operations";
import { Confirm } from "./dialog";

/** So many names are spelled out. */
const NAMED = 12;

type Operation = [verb: string, run: (target: Reference) => Promise<unknown>];

function operationsOn({ group, name }: Pick<Resource, "group" | "name">): Operation[] {
  const all: Operation[] = [];
  if (group === "apps" && ["deployments", "statefulsets", "daemonsets"].includes(name))
    all.push(["Restart", restart]);
  if (group === "" && name === "nodes")
    all.push(["Cordon", (node) => cordon(node, true)], ["Uncordon", (node) => cordon(node, false)]);
  return [...all, ["Delete", remove]];
}

/** `select` is given the keys that stay ticked: after an action, those for which it failed. */
export function Selection(props: {
  resource: Pick<Resource, "group" | "version" | "name" | "kind">;
  items: Item[];
  select: (keys: string[]) => void;
}) {
  const { resource, items } = props;
  const [asked, ask] = useState<{ operation: Operation; items: Item[] } | null>(null);
  const [busy, setBusy] = useState(false);
  const [failures, setFailures] = useState<string[]>([]);
  const apiVersion = [resource.group, resource.version].filter(Boolean).join("/");
  const run = async ([, write]: Operation, items: Item[]) => {
    setBusy(true);
    const results = await inLanes(items, ({ key, namespace, name }) =>
      write({ apiVersion, kind: resource.kind, namespace, name }).then(
        () => [],
        (error: Error) => [{ key, text: `${name}: ${error.message}` }],
      ),
    );
    setFailures(results.flat().map(({ text }) => text));
    props.select(results.flat().map(({ key }) => key));
    setBusy(false);
  };
  return (
    <div class="tools selection">
      <b>{items.length.toLocaleString()} selected</b>
      {operationsOn(resource).map((operation) => (
        <button
          key={operation[0]}
          type="button"
          class={operation[1] === remove ? "danger" : ""}
          disabled={busy}
          onClick={() => ask({ operation, items })}
        >
          {operation[0]}
        </button>
      ))}
      <button type="button" onClick={() => props.select([])}>
        Select none
      </button>
      {failures.length > 0 && (
        <p class="problem" role="status">
          {failures.length} failed. {failures.slice(0, 3).join("; ")}
        </p>
      )}
      {asked && (
        <Confirm
          verb={asked.operation[0]}
          close={() => ask(null)}
          confirm={() => void run(asked.operation, asked.items)}
        >
          <p>
            {asked.operation[0]} <b>{asked.items.length.toLocaleString()}</b>{" "}
            {asked.items.length === 1 ? resource.kind : plural(resource)}?
          </p>
          <ul class="quiet">
            {asked.items.slice(0, NAMED).map(({ key }) => (
              <li key={key}>{key.replace(/^\//, "")}</li>
            ))}
            {asked.items.length > NAMED && <li>and {(asked.items.length - NAMED).toLocaleString()} more</li>}
          </ul>
        </Confirm>
      )}
    </div>
  );
}
