// A container's log, followed while it grows. Lines go straight into the page: no other part of it depends on them.

import type { ComponentChildren } from "preact";
import { useEffect, useRef, useState } from "preact/hooks";
import { request, withQuery } from "../api/client";
import { at } from "../time";

/** Read at first, and kept at most. */
const TAIL = 1000;
const KEPT = 10_000;

export function Logs({ pod, choice }: { pod: any; choice?: ComponentChildren }) {
  const names: string[] = [...pod.spec.containers, ...(pod.spec.initContainers ?? [])].map(({ name }) => name);
  const [container, setContainer] = useState(names[0]!);
  const [filter, setFilter] = useState("");
  const [previous, setPrevious] = useState(false);
  const [state, setState] = useState("");
  const output = useRef<HTMLPreElement>(null);
  const { namespace, name } = pod.metadata;
  const statuses = [...(pod.status?.containerStatuses ?? []), ...(pod.status?.initContainerStatuses ?? [])];
  // Another one after each start of the container: the log goes on with that.
  const running = at.value ? "" : statuses.find((status) => status.name === container)?.containerID;

  useEffect(() => output.current!.replaceChildren(), [namespace, name, container, previous]);
  useEffect(() => {
    const abort = new AbortController();
    const pre = output.current!;
    setState("");
    const path = withQuery(`/api/v1/namespaces/${namespace}/pods/${name}/log`, {
      container,
      follow: previous ? undefined : "true",
      previous: previous ? "true" : undefined,
      tailLines: TAIL,
    });
    read(path, pre, abort.signal).then(
      () => setState("The log has ended."),
      (error) => abort.signal.aborted || setState(error.message),
    );
    return () => abort.abort();
  }, [namespace, name, container, previous, running]);

  useEffect(() => {
    const words = filter.toLowerCase();
    const pre = output.current!;
    const hide = (line: Element) => line.classList.toggle("hidden-line", !line.textContent!.toLowerCase().includes(words));
    for (const line of pre.children) hide(line);
    if (!words) return;
    const observer = new MutationObserver((changes) =>
      changes.forEach(({ addedNodes }) => addedNodes.forEach((line) => hide(line as Element))),
    );
    observer.observe(pre, { childList: true });
    return () => observer.disconnect();
  }, [filter]);

  return (
    <div class="logs">
      <div class="tools">
        {choice}
        <select aria-label="Container" value={container} onChange={(event) => setContainer(event.currentTarget.value)}>
          {names.map((name) => (
            <option key={name}>{name}</option>
          ))}
        </select>
        <label class="check">
          <input type="checkbox" checked={previous} onChange={() => setPrevious(!previous)} /> Before the last restart
        </label>
        <input
          type="search"
          placeholder="Filter"
          aria-label="Filter"
          value={filter}
          onInput={(event) => setFilter(event.currentTarget.value)}
        />
        {at.value && <span class="quiet">Logs are of now.</span>}
      </div>
      <pre ref={output} tabIndex={0} aria-label={`Log of ${container}`} />
      {state && (
        <p class="quiet" role="status">
          {state}
        </p>
      )}
    </div>
  );
}

async function read(path: string, pre: HTMLElement, signal: AbortSignal) {
  const response = await request(path, { signal, headers: { Accept: "*/*" } });
  const reader = response.body!.pipeThrough(new TextDecoderStream()).getReader();
  let rest = "";
  let waiting: string[] = [];
  const show = () => {
    const follows = pre.scrollHeight - pre.scrollTop - pre.clientHeight < 40;
    const lines = document.createDocumentFragment();
    for (const text of waiting.slice(-KEPT)) {
      const line = document.createElement("div");
      line.textContent = text || " ";
      lines.append(line);
    }
    waiting = [];
    pre.append(lines);
    while (pre.childElementCount > KEPT) pre.firstElementChild!.remove();
    if (follows) pre.scrollTop = pre.scrollHeight;
  };
  for (;;) {
    const { done, value } = await reader.read();
    const lines = (rest + (value ?? "")).split("\n");
    rest = done ? "" : lines.pop()!;
    if (waiting.length === 0) requestAnimationFrame(show);
    waiting.push(...lines.filter((line, index) => !done || line || index < lines.length - 1));
    if (done) return;
  }
}
