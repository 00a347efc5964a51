// What the summaries of all kinds are made of.

import type { ComponentChildren } from "preact";
import { withQuery } from "../api/client";
import { pathOf, type Resource } from "../api/discovery";
import { useFeed } from "../api/feeds";
import type { KubeObject, Reference } from "../api/objects";
import { linkTo } from "../route";

export function Part({ title, children }: { title: string; children: ComponentChildren }) {
  return (
    <section class="part">
      <h2>{title}</h2>
      {children}
    </section>
  );
}

/** A row of a `dl.facts`. It is left out if it has nothing to say. */
export function Fact({ name, children }: { name: string; children?: ComponentChildren }) {
  if (
    children === undefined ||
    children === null ||
    children === false ||
    children === "" ||
    (Array.isArray(children) && children.length === 0)
  )
    return null;
  return (
    <>
      <dt>{name}</dt>
      <dd>{children}</dd>
    </>
  );
}

export function Table({ head, rows, empty }: { head: string[]; rows: ComponentChildren[][]; empty: string }) {
  if (rows.length === 0) return <p class="quiet">{empty}</p>;
  return (
    <table class="listing">
      <thead>
        <tr>
          {head.map((name) => (
            <th key={name}>{name}</th>
          ))}
        </tr>
      </thead>
      <tbody>
        {rows.map((cells, row) => (
          <tr key={row}>
            {cells.map((cell, column) => (
              <td key={column}>{cell}</td>
            ))}
          </tr>
        ))}
      </tbody>
    </table>
  );
}

export function Link({ to }: { to: Reference }) {
  return (
    <>
      <span class="quiet">{to.kind}</span> <a href={linkTo(to)}>{to.name}</a>
    </>
  );
}

export function Used({
  used,
  of,
  show,
  short = false,
}: {
  used: number | undefined;
  of: number;
  show: (value: number) => string;
  /** Leaves out the total, which stands elsewhere. */
  short?: boolean;
}) {
  const hasTotal = of > 0 && !short;
  if (used === undefined) return <span class="quiet">{hasTotal ? show(of) : "…"}</span>;
  return (
    <span class="used">
      {of > 0 && <meter min={0} max={of} high={of * 0.9} optimum={0} value={used} />}
      {show(used)}
      {hasTotal && <span class="quiet"> of {show(of)}</span>}
    </span>
  );
}

/** An object's row of `kubectl get -o wide`. */
export function usePrinted(
  resource: Pick<Resource, "group" | "version" | "name" | "namespaced">,
  { metadata: { namespace, name } }: KubeObject,
) {
  const feed = useFeed(
    withQuery(pathOf(resource, namespace), { fieldSelector: `metadata.name=${name}` }),
    "table",
  );
  return { feed, cells: feed.sorted[0]?.cells ?? [] };
}
