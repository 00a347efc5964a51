// The text filter of lists: a row must contain every word, and none that begins with a minus.

export function wordsOf(filter: string): string[] {
  return filter.toLowerCase().split(/\s+/).filter(Boolean);
}

export function matches(row: { key: string; cells: unknown[]; text?: string }, words: string[]): boolean {
  if (words.length === 0) return true;
  row.text ??= `${row.key} ${row.cells.join(" ")}`.toLowerCase();
  const { text } = row;
  return words.every((word) =>
    word.startsWith("-") && word[1] ? !text.includes(word.slice(1)) : text.includes(word),
  );
}
