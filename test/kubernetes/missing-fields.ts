/** Returns the paths of all values in `desired` that are missing or different in `live`. */
export function missingFrom(live: unknown, wanted: unknown, path = ""): readonly string[] {
  if (typeof wanted !== "object" || wanted === null) return live === wanted ? [] : [path];
  const fields = (live ?? {}) as Readonly<Record<string, unknown>>;
  return Object.entries(wanted).flatMap(([name, value]) =>
    missingFrom(fields[name], value, `${path}.${name}`),
  );
}
