/**
 * A known bug, as exact edits of the sources. A checker that has never failed proves nothing, so each planted
 * bug must make one fail. The text of an edit must occur exactly once in its file. Otherwise a test fails,
 * and the bug must be planted again in the current code.
 */
export interface Mutant {
  readonly name: string;
  /** What it breaks, for the table. */
  readonly breaks: string;
  readonly edits: readonly Edit[];
}

export interface Edit {
  /** The path from the project's root. */
  readonly file: string;
  readonly search: string;
  readonly replace: string;
}

/** The source with the edit. Throws unless the text to replace occurs exactly once. */
export function applyEdit(source: string, { file, search, replace }: Edit): string {
  const parts = source.split(search);
  if (parts.length !== 2) throw new Error(`${file} has ${parts.length - 1} times, not once: ${search}`);
  return parts.join(replace);
}
