// Manifests as trees, without deciding what their unquoted words mean.
//
// Whether `0400` is octal or `on` is true is the API server's decision, which reads YAML as kubectl does. So
// a tree keeps such a scalar as it was written, behind a marker, and `wireText` writes it the same way. All
// other scalars are strings in every version of YAML.

import { Document, parseAllDocuments, Scalar, visit, type YAMLError } from "yaml";
import { isObject, type Json, type JsonObject, type KubeObject } from "../api/objects";

/** Begins a scalar that is sent as it was written. It is a noncharacter, which no text should contain. */
const VERBATIM = "\uffff";

/** Every unquoted scalar that might be something other than a string. */
const AMBIGUOUS =
  /^(~|null|y|n|yes|no|on|off|true|false|[-+]?\.(inf|nan)|[-+]?[\d_]*\.?[\d_]*(e[-+]?[\d_]+)?|[-+]?0[xob][\da-f_]+)$/i;

function parse(text: string) {
  return parseAllDocuments(text, {
    schema: "failsafe",
    merge: true,
    resolveKnownTags: false,
    logLevel: "error",
  });
}

/** The objects of a text, in order. A `List` stands for its items. */
export function manifestsOf(text: string): JsonObject[] {
  return parse(text).flatMap((document) => {
    const [problem] = document.errors;
    if (problem) throw new Error(inLine(problem));
    visit(document, {
      Scalar(_, node) {
        if (typeof node.value !== "string") return;
        if (node.tag) {
          const name = node.tag.replace("tag:yaml.org,2002:", "!!");
          if (name !== "!!str") node.value = `${VERBATIM}${name} ${quoted(node.value)}`;
        } else if (node.type === Scalar.PLAIN && AMBIGUOUS.test(node.value))
          node.value = VERBATIM + (node.value || "null");
      },
    });
    return flattened(document.toJS() as Json);
  });
}

function flattened(tree: Json): JsonObject[] {
  if (tree === null || tree === `${VERBATIM}null`) return [];
  if (!isObject(tree))
    throw new Error("A document must be an object with apiVersion, kind and metadata.name.");
  return word(tree.kind).endsWith("List") && Array.isArray(tree.items)
    ? tree.items.flatMap(flattened)
    : [tree];
}

/** A scalar as it was written; empty for anything else. */
export function word(value: Json | undefined): string {
  return typeof value === "string" && value !== `${VERBATIM}null` ? value.replace(VERBATIM, "") : "";
}

/** A tree as the YAML that the API server is sent. */
export function wireText(tree: Json): string {
  const flow = (value: Json | undefined): string => {
    if (Array.isArray(value)) return `[${value.map(flow).join(", ")}]`;
    if (isObject(value))
      return `{${Object.entries(value)
        .map(([key, part]) => `${flow(key)}: ${flow(part)}`)
        .join(", ")}}`;
    if (typeof value !== "string") return String(value ?? null);
    return value.startsWith(VERBATIM) ? value.slice(1) : quoted(value);
  };
  return `---\n${flow(tree)}\n`;
}

/** JSON leaves some characters as they are that YAML forbids or takes for line breaks. */
function quoted(text: string): string {
  return JSON.stringify(text).replace(
    /[\x7f-\x9f\u2028\u2029\ufeff\ufffe\uffff]/g,
    (found) => `\\u${found.charCodeAt(0).toString(16).padStart(4, "0")}`,
  );
}

/** An object or a tree as text for people. Strings that could be taken for something else are quoted. */
export function toYaml(object: KubeObject | JsonObject | null): string {
  if (!object) return "";
  const { apiVersion, kind, metadata, ...rest } = object;
  const document = new Document({ apiVersion, kind, metadata, ...rest }, { aliasDuplicateObjects: false });
  visit(document, {
    Scalar(_, node) {
      if (typeof node.value === "string" && (AMBIGUOUS.test(node.value) || node.value === "<<"))
        node.type = Scalar.QUOTE_DOUBLE;
    },
  });
  return document.toString({ lineWidth: 0 }).replaceAll(VERBATIM, "");
}

/** What isn't YAML in a text, with its place. */
export function mistakes(text: string): { from: number; to: number; message: string }[] {
  return parse(text)
    .flatMap((document) => document.errors)
    .map((error) => ({
      from: Math.min(error.pos[0], text.length),
      to: Math.min(Math.max(error.pos[1], error.pos[0]), text.length),
      message: firstLine(error),
    }));
}

/** The library repeats the place and the text after the first line. */
function firstLine({ message }: Error): string {
  return message.split("\n", 1)[0]!.replace(/ at line \d+, column \d+:$/, "");
}

function inLine(error: YAMLError): string {
  const [start] = error.linePos ?? [];
  return `${start ? `Line ${start.line}: ` : ""}${firstLine(error)}`;
}
