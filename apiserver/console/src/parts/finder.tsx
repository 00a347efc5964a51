// One place to get anywhere: kinds, and the objects of the lists that are open.

import { useEffect, useMemo, useRef, useState } from "preact/hooks";
import { resources } from "../api/discovery";
import { useFeed } from "../api/feeds";
import { NODES, PODS } from "../api/paths";
import { listLink, objectLink } from "../route";

const MOST = 40;

interface Hit {
  title: string;
  hint: string;
  link: string;
}

export function Finder({ close }: { close: () => void }) {
  const dialog = useRef<HTMLDialogElement>(null);
  const [text, setText] = useState("");
  const [chosen, choose] = useState(0);
  const pods = useFeed(PODS, "table");
  const nodes = useFeed(NODES, "table");
  const deployments = useFeed("/apis/apps/v1/deployments", "table");
  useEffect(() => dialog.current!.showModal(), []);

  const hits = useMemo(() => {
    const words = text.toLowerCase().split(/\s+/).filter(Boolean);
    const found: Hit[] = [];
    const add = (title: string, hint: string, link: string, also = "") => {
      const all = `${title} ${hint} ${also}`.toLowerCase();
      if (found.length < MOST && words.every((word) => all.includes(word))) found.push({ title, hint, link });
    };
    for (const resource of resources.value) {
      const { group, name, kind, shortNames } = resource;
      add(kind, group || "core", listLink(group, name), `${name} ${shortNames.join(" ")}`);
    }
    if (words.length > 0) {
      const lists = [
        [{ group: "apps", name: "deployments" }, deployments, "Deployment"],
        [{ group: "", name: "nodes" }, nodes, "Node"],
        [{ group: "", name: "pods" }, pods, "Pod"],
      ] as const;
      for (const [resource, feed, kind] of lists) {
        for (const item of feed.sorted) {
          if (found.length >= MOST) break;
          const hint = item.namespace ? `${kind} in ${item.namespace}` : kind;
          add(item.name, hint, objectLink(resource, item.namespace, item.name));
        }
      }
    }
    return found;
  }, [text, resources.value, pods.changes.value, nodes.changes.value, deployments.changes.value]);

  const go = (hit: Hit | undefined) => {
    if (!hit) return;
    location.hash = hit.link;
    close();
  };
  const onKeyDown = (event: KeyboardEvent) => {
    if (event.key === "ArrowDown") choose(Math.min(chosen + 1, hits.length - 1));
    else if (event.key === "ArrowUp") choose(Math.max(chosen - 1, 0));
    else if (event.key === "Enter") go(hits[chosen]);
    else return;
    event.preventDefault();
  };
  return (
    <dialog class="finder" ref={dialog} onClose={close} onClick={(event) => event.target === dialog.current && close()}>
      <input
        autofocus
        placeholder="Kinds, pods, nodes, deployments"
        aria-label="Find"
        value={text}
        onInput={(event) => {
          setText(event.currentTarget.value);
          choose(0);
        }}
        onKeyDown={onKeyDown}
      />
      <ul role="listbox">
        {hits.map((hit, index) => (
          <li
            key={hit.link}
            role="option"
            aria-selected={index === chosen}
            ref={(element) => {
              if (index === chosen) element?.scrollIntoView({ block: "nearest" });
            }}
            onClick={() => go(hit)}
          >
            <b>{hit.title}</b> <span>{hit.hint}</span>
          </li>
        ))}
        {hits.length === 0 && <li class="empty">No match.</li>}
      </ul>
    </dialog>
  );
}
