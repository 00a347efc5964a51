// The text of an object: line numbers, colours, search, and mistakes where they are.

import { defaultKeymap, history, historyKeymap, indentWithTab } from "@codemirror/commands";
import { yaml } from "@codemirror/lang-yaml";
import { HighlightStyle, syntaxHighlighting } from "@codemirror/language";
import { linter, lintGutter, type Diagnostic } from "@codemirror/lint";
import { highlightSelectionMatches, search, searchKeymap } from "@codemirror/search";
import { EditorState, Prec } from "@codemirror/state";
import {
  drawSelection,
  EditorView,
  highlightActiveLine,
  highlightActiveLineGutter,
  keymap,
  lineNumbers,
} from "@codemirror/view";
import { tags } from "@lezer/highlight";
import { useEffect, useRef } from "preact/hooks";
import { mistakes } from "../writes/manifest";

export function Code(props: {
  text: string;
  readOnly: boolean;
  hidden: boolean;
  change: (text: string) => void;
  submit: () => void;
}) {
  const box = useRef<HTMLDivElement>(null);
  const view = useRef<EditorView | undefined>(undefined);
  const current = useRef(props);
  current.current = props;
  useEffect(() => {
    // The editor brings its own style sheets, which the Content-Security-Policy allows in a shadow tree.
    const root = box.current!.shadowRoot ?? box.current!.attachShadow({ mode: "open" });
    const made = new EditorView({
      parent: root,
      root,
      doc: current.current.text,
      extensions: extensions(current),
    });
    view.current = made;
    return () => made.destroy();
  }, [props.readOnly]);
  useEffect(() => {
    // What is being edited belongs to the editor alone.
    if (props.readOnly)
      view.current!.dispatch({
        changes: { from: 0, to: view.current!.state.doc.length, insert: props.text },
      });
  }, [props.readOnly, props.text]);
  return <div class="code" ref={box} hidden={props.hidden} />;
}

function extensions(props: { current: Parameters<typeof Code>[0] }) {
  const submit = () => {
    props.current.submit();
    return true;
  };
  return [
    lineNumbers(),
    highlightActiveLine(),
    highlightActiveLineGutter(),
    highlightSelectionMatches(),
    drawSelection(),
    history(),
    search({ top: true }),
    yaml(),
    syntaxHighlighting(COLOURS),
    LOOKS,
    props.current.readOnly ? [EditorState.readOnly.of(true)] : [linter(diagnostics), lintGutter()],
    EditorView.contentAttributes.of({ "aria-label": "YAML" }),
    EditorView.updateListener.of(({ docChanged, state }) => {
      if (docChanged) props.current.change(state.doc.toString());
    }),
    Prec.highest(keymap.of([{ key: "Mod-Enter", run: submit }])),
    // Escape, then Tab, leaves the editor.
    keymap.of([...defaultKeymap, ...historyKeymap, ...searchKeymap, indentWithTab]),
  ];
}

function diagnostics({ state }: EditorView): Diagnostic[] {
  return mistakes(state.doc.toString()).map(({ from, to, message }) => ({
    from,
    to,
    message,
    severity: "error",
  }));
}

const COLOURS = HighlightStyle.define([
  { tag: [tags.propertyName, tags.definition(tags.propertyName)], color: "var(--sea)" },
  { tag: [tags.string, tags.content], color: "var(--ink)" },
  { tag: [tags.comment, tags.punctuation, tags.separator, tags.meta], color: "var(--soft)" },
]);

const LOOKS = EditorView.theme({
  "&": { height: "100%", color: "var(--ink)", backgroundColor: "var(--raised)" },
  "&.cm-focused": { outline: "none" },
  ".cm-scroller": { fontFamily: "var(--mono)", fontSize: "12.5px", lineHeight: "1.5" },
  ".cm-content": { padding: "10px 0", caretColor: "var(--ink)" },
  ".cm-cursor": { borderLeftColor: "var(--ink)" },
  ".cm-gutters": { border: "0", color: "var(--faint)", backgroundColor: "var(--raised)" },
  ".cm-lineNumbers .cm-gutterElement": { minWidth: "34px", padding: "0 8px 0 10px" },
  ".cm-activeLine, .cm-activeLineGutter": {
    backgroundColor: "color-mix(in srgb, var(--hover) 60%, transparent)",
  },
  "&.cm-focused > .cm-scroller > .cm-selectionLayer .cm-selectionBackground, .cm-selectionBackground": {
    backgroundColor: "color-mix(in srgb, var(--sea) 28%, transparent)",
  },
  ".cm-selectionMatch": { backgroundColor: "color-mix(in srgb, var(--past) 25%, transparent)" },
  // In place of images, which the Content-Security-Policy refuses.
  ".cm-lintRange-error": { backgroundImage: "none", textDecoration: "underline wavy var(--failing)" },
  ".cm-lint-marker-error": {
    content: "''",
    width: "7px",
    height: "7px",
    margin: "6px 3px",
    borderRadius: "50%",
    background: "var(--failing)",
  },
  ".cm-panels, .cm-tooltip": {
    border: "1px solid var(--line)",
    color: "var(--ink)",
    backgroundColor: "var(--paper)",
  },
  ".cm-panel.cm-search": { padding: "8px 10px", fontFamily: "inherit" },
  ".cm-panel.cm-search label, .cm-panel.cm-search .cm-button, .cm-panel.cm-search .cm-textfield": {
    font: "inherit",
    fontSize: "13px",
  },
  ".cm-panel .cm-button, .cm-textfield": {
    border: "1px solid var(--line)",
    borderRadius: "4px",
    color: "inherit",
    background: "var(--raised)",
  },
});
