// One place to get anywhere: kinds, and objects of many kinds by their names.

import { useEffect, useMemo, useRef, useState } from "preact/hooks";
import { getJson, withQuery } from "../api/client";
import { isCustom, pathOf, plural, resources, type Resource } from "../api/discovery";
import type { Metadata } from "../api/objects";
import { inLanes } from "../api/polling";
import { wordsOf } from "../filter";
import { listLink, objectLink } from "../route";
import { SECTIONS } from "../sections";
import { namespace } from "../settings";

const MOST = 40;
/** So many names of each kind are read. Beyond them, the API server finds whole names. */
const NAMES = 500;
const MOST_CUSTOM_KINDS = 20;
const TYPING_MS = 300;
const ONLY_METADATA = "application/json;as=PartialObjectMetadataList;v=v1;g=meta.k8s.io,application/json";

interface Hit {
  title: string;
  hint: string;
  link: string;
  /** Other words by which it is found. */
  also?: string;
}

interface Names {
  resource: Resource;
  hits: Hit[];
  state: "whole" | "cut" | "unreadable";
}

async function namesOf(resource: Resource, name?: string): Promise<Names> {
  const path = withQuery(pathOf(resource, namespace.value), { limit: NAMES, fieldSelector: name && `metadata.name=${name}` });
  const hit = ({ name, namespace = "" }: Metadata) => ({
    title: name,
    hint: namespace ? `${resource.kind} in ${namespace}` : resource.kind,
    link: objectLink(resource, namespace, name),
  });
  try {
    const { items, metadata } = await getJson(path, ONLY_METADATA);
    return { resource, hits: items.map((item) => hit(item.metadata)), state: metadata.continue ? "cut" : "whole" };
  } catch {
    return { resource, hits: [], state: "unreadable" };
  }
}

/** The kinds of the side bar in its order, and custom ones. */
function searched(): Resource[] {
  const listed = SECTIONS.flatMap(([, links]) => links).flatMap(([group, name]) => resources.value.filter((one) => one.group === group && one.name === name));
  return [...listed, ...resources.value.filter(isCustom).slice(0, MOST_CUSTOM_KINDS)];
}

export function Finder({ close }: { close: () => void }) {
  const dialog = useRef<HTMLDialogElement>(null);
  const [text, setText] = useState("");
  const [chosen, choose] = useState(0);
  const [lists, setLists] = useState<Names[] | null>(null);
  const [exact, setExact] = useState<Hit[]>([]);
  useEffect(() => dialog.current!.showModal(), []);
  useEffect(() => void inLanes(searched(), (resource) => namesOf(resource), 8).then(setLists), [resources.value.length]);
  const cut = lists?.filter(({ state }) => state === "cut") ?? [];
  useEffect(() => {
    const name = text.trim();
    if (!/^[\w.:-]+$/.test(name)) return;
    let ended = false;
    const look = async () => {
      const found = await inLanes(cut, ({ resource }) => namesOf(resource, name));
      if (!ended) setExact(found.flatMap(({ hits }) => hits));
    };
    const timer = setTimeout(look, TYPING_MS);
    return () => {
      ended = true;
      clearTimeout(timer);
    };
  }, [text, lists]);

  const hits = useMemo(() => {
    const words = wordsOf(text);
    const kinds = resources.value.map(({ group, name, kind, shortNames }): Hit => ({
      title: kind,
      hint: group || "core",
      link: listLink(group, name),
      also: `${name} ${shortNames.join(" ")}`,
    }));
    const all = words.length > 0 ? [...kinds, ...exact, ...(lists ?? []).flatMap(({ hits }) => hits)] : kinds;
    const found = all.filter(({ title, hint, also = "" }) => words.every((word) => `${title} ${hint} ${also}`.toLowerCase().includes(word)));
    const inexact = ({ title, also }: Hit) => Number(![title.toLowerCase(), ...(also?.split(" ") ?? [])].includes(words[0] ?? "-"));
    return [...new Map(found.map((hit) => [hit.link, hit])).values()].sort((a, b) => inexact(a) - inexact(b)).slice(0, MOST);
  }, [text, resources.value, lists, exact]);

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
  const unreadable = lists?.filter(({ state }) => state === "unreadable").length ?? 0;
  return (
    <dialog class="finder" ref={dialog} onClose={close} onClick={(event) => event.target === dialog.current && close()}>
      <input
        autofocus
        placeholder={`A kind, or the name of an object${namespace.value && ` in ${namespace.value}`}`}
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
        {hits.length === 0 && <li class="empty">{lists ? "No match." : "Searching…"}</li>}
      </ul>
      {(cut.length > 0 || unreadable > 0) && (
        <p class="quiet">
          {cut.length > 0 && `Beyond the first ${NAMES} ${cut.map(({ resource }) => plural(resource)).join(", ")}, only whole names are found. `}
          {unreadable > 0 && `${unreadable} of the kinds can't be read.`}
        </p>
      )}
    </dialog>
  );
}
