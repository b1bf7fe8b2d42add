/** Parses JSON so that `JSON.stringify` reproduces each number digit for digit instead of rounding it. */
export function parseExactJson(text: string): unknown {
  // TypeScript has no declarations for JSON source text access (ES2026).
  const { rawJSON } = JSON as unknown as { rawJSON: (source: string) => unknown };
  return JSON.parse(text, (_name, value: unknown, context?: { source: string }) =>
    typeof value === "number" ? rawJSON(context!.source) : value,
  );
}
