/** Returns the paths of all values in `desired` that are missing or different in `live`. */
export function findMismatchedFields(live: unknown, desired: unknown, path = ""): readonly string[] {
  if (typeof desired !== "object" || desired === null) return live === desired ? [] : [path];
  const fields = (live ?? {}) as Readonly<Record<string, unknown>>;
  return Object.entries(desired).flatMap(([name, value]) =>
    findMismatchedFields(fields[name], value, `${path}.${name}`),
  );
}
