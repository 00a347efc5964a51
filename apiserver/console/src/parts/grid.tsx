// A table of any length: only the rows on the screen exist. Arrow keys move, Enter opens.

// biome-ignore-all lint/a11y/useKeyWithClickEvents: The grid handles the keys for its rows.
// biome-ignore-all lint/a11y/useFocusableInteractive: The grid keeps the focus, because rows come and go.

import { useSignal } from "@preact/signals";
import type { ComponentChildren } from "preact";
import { useEffect, useLayoutEffect, useRef, useState } from "preact/hooks";

export interface GridColumn<T> {
  name: string;
  /** Instead of the name. */
  heading?: ComponentChildren;
  /** CSS grid track. */
  width: string;
  render: (row: T) => ComponentChildren;
  sort?: () => void;
  sorted?: "up" | "down";
}

const ROW = 30;
const BEYOND = 8;

export function Grid<T>(props: {
  label: string;
  columns: GridColumn<T>[];
  rows: T[];
  keyOf: (row: T) => string;
  open?: (row: T) => void;
  /** Called for the space bar. */
  tick?: (row: T) => void;
  empty: ComponentChildren;
}) {
  const box = useRef<HTMLDivElement>(null);
  const [view, setView] = useState({ top: 0, height: 800 });
  const selection = useSignal(-1);
  const select = (place: number) => {
    selection.value = place;
  };
  const look = () => {
    const { scrollTop, clientHeight } = box.current!;
    setView((before) =>
      Math.abs(before.top - scrollTop) < ROW && before.height === clientHeight
        ? before
        : { top: scrollTop, height: clientHeight },
    );
  };
  useLayoutEffect(() => {
    const observer = new ResizeObserver(look);
    observer.observe(box.current!);
    return () => observer.disconnect();
  }, []);
  useEffect(() => select(-1), [props.label]);

  const first = Math.max(0, Math.floor(view.top / ROW) - BEYOND);
  const last = Math.min(props.rows.length, Math.ceil((view.top + view.height) / ROW) + BEYOND);
  const tracks = props.columns.map((column) => column.width).join(" ");

  const move = (to: number) => {
    const next = Math.max(0, Math.min(props.rows.length - 1, to));
    select(next);
    const { scrollTop, clientHeight } = box.current!;
    // The heading covers the first row's height.
    if (next * ROW < scrollTop) box.current!.scrollTop = next * ROW;
    else if ((next + 2) * ROW > scrollTop + clientHeight)
      box.current!.scrollTop = (next + 2) * ROW - clientHeight;
  };
  const onKeyDown = (event: KeyboardEvent) => {
    const selected = selection.value;
    const page = Math.floor(view.height / ROW) - 2;
    const steps: Record<string, number> = {
      ArrowDown: selected + 1,
      j: selected + 1,
      ArrowUp: selected - 1,
      k: selected - 1,
      PageDown: selected + page,
      PageUp: selected - page,
      Home: 0,
      End: props.rows.length - 1,
    };
    const row = props.rows[selected];
    if (event.key === "Enter" && row) props.open?.(row);
    else if (event.key === " " && row && event.target === box.current) props.tick?.(row);
    else if (event.key in steps && !event.ctrlKey && !event.metaKey) move(steps[event.key]!);
    else return;
    event.preventDefault();
  };

  return (
    <div
      class="grid"
      role="grid"
      aria-label={props.label}
      aria-rowcount={props.rows.length}
      aria-activedescendant={selection.value >= 0 ? `row-${selection.value}` : undefined}
      tabIndex={0}
      ref={box}
      onScroll={look}
      onKeyDown={onKeyDown}
    >
      <div class="grid-head" role="row" style={{ gridTemplateColumns: tracks }}>
        {props.columns.map((column) => (
          <span
            role="columnheader"
            aria-sort={column.sorted ? (column.sorted === "up" ? "ascending" : "descending") : undefined}
          >
            {column.sort ? (
              <button type="button" tabIndex={-1} onClick={column.sort}>
                {column.name}
                {column.sorted && <i class={`sorted ${column.sorted}`} />}
              </button>
            ) : (
              (column.heading ?? column.name)
            )}
          </span>
        ))}
      </div>
      {props.rows.length === 0 && <div class="empty">{props.empty}</div>}
      <div class="grid-body" style={{ height: `${props.rows.length * ROW}px` }}>
        {props.rows.slice(first, last).map((row, index) => (
          <div
            key={props.keyOf(row)}
            id={`row-${first + index}`}
            role="row"
            aria-rowindex={first + index + 1}
            aria-selected={first + index === selection.value}
            class="grid-row"
            style={{ gridTemplateColumns: tracks, transform: `translateY(${(first + index) * ROW}px)` }}
            onClick={() => select(first + index)}
          >
            {props.columns.map((column) => (
              <span role="gridcell">{column.render(row)}</span>
            ))}
          </div>
        ))}
      </div>
    </div>
  );
}
