// Pods as rows of strokes, like the oars of a galley: full when running, short when pending, red when
// failing.

import type { Item } from "../api/feeds";
import type { Health } from "../health";
import { objectLink } from "../route";
import { count } from "../words";

const STEP = 6;
const HEIGHT = 18;
const SLANT = 3;

const REACH: Record<Health, [number, number]> = {
  ok: [0, HEIGHT],
  pending: [11, HEIGHT],
  failing: [0, HEIGHT],
  done: [15, HEIGHT],
  unknown: [8, HEIGHT],
};

export function Legend() {
  return (
    <p class="counts legend quiet">
      One stroke for each pod: <span class="state ok">running</span>{" "}
      <span class="state pending">pending</span> <span class="state failing">failing</span>{" "}
      <span class="state done">completed</span>
    </p>
  );
}

export function PodMarks(props: { pods: Item[]; width: number }) {
  const perRow = Math.max(1, Math.floor((props.width - SLANT) / STEP));
  const rows = Math.max(1, Math.ceil(props.pods.length / perRow));
  const paths: Partial<Record<Health, string>> = {};
  props.pods.forEach((pod, index) => {
    const x = (index % perRow) * STEP + SLANT + 1;
    const y = Math.floor(index / perRow) * (HEIGHT + 5) + 1;
    const [from, to] = REACH[pod.health];
    const lean = (at: number) => (x - (at / HEIGHT) * SLANT).toFixed(1);
    paths[pod.health] = `${paths[pod.health] ?? ""}M${lean(from)} ${y + from}L${lean(to)} ${y + to}`;
  });
  const podAt = (event: MouseEvent) => {
    const box = (event.currentTarget as SVGElement).getBoundingClientRect();
    const column = Math.floor((event.clientX - box.left) / STEP);
    const row = Math.floor((event.clientY - box.top) / (HEIGHT + 5));
    return column < perRow ? props.pods[row * perRow + column] : undefined;
  };
  return (
    // biome-ignore lint/a11y/useKeyWithClickEvents: A click is a shortcut; the list of pods works with keys.
    <svg
      class="pod-marks"
      width={Math.min(props.width, props.pods.length * STEP + SLANT + 2)}
      height={rows * (HEIGHT + 5)}
      role="img"
      aria-label={count(props.pods.length, "pod")}
      onMouseMove={(event) => {
        const pod = podAt(event);
        event.currentTarget.firstElementChild!.textContent = pod ? `${pod.name}: ${pod.cells[2]}` : "";
      }}
      onClick={(event) => {
        const pod = podAt(event);
        if (!pod) return;
        event.stopPropagation();
        event.preventDefault();
        location.hash = objectLink({ group: "", name: "pods" }, pod.namespace, pod.name);
      }}
    >
      <title />
      {Object.entries(paths).map(([health, path]) => (
        <path key={health} class={health} d={path} />
      ))}
    </svg>
  );
}
