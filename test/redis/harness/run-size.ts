/** With FULL_SIZE=true, runs have the size that docs/explanation/redis-tests.md reports. */
export function sized(short: number, full: number): number {
  return process.env["FULL_SIZE"] === "true" ? full : short;
}

/** Prints a figure below the name of its test. */
export function report(what: string, figures: unknown): void {
  process.stdout.write(`      ${what}: ${JSON.stringify(figures)}\n`);
}
