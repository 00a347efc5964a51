// Label selectors, as the API takes them in a query.

import type { LabelSelector } from "./objects";

export type Labels = Record<string, string>;

export function labelsText(labels: Labels = {}): string {
  return Object.entries(labels)
    .map(([key, value]) => `${key}=${value}`)
    .join(",");
}

export function selectorText({ matchLabels, matchExpressions = [] }: LabelSelector = {}): string {
  const expressions = matchExpressions.map(({ key, operator, values = [] }) => {
    if (operator === "Exists") return key;
    if (operator === "DoesNotExist") return `!${key}`;
    return `${key} ${operator === "In" ? "in" : "notin"} (${values.join(",")})`;
  });
  return [labelsText(matchLabels), ...expressions].filter(Boolean).join(",");
}

/** Whether a Service's selector selects a pod. An empty one selects nothing. */
export function selects(selector: Labels = {}, labels: Labels = {}): boolean {
  const pairs = Object.entries(selector);
  return pairs.length > 0 && pairs.every(([key, value]) => labels[key] === value);
}
