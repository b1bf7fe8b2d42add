/** Returns `full` if FULL_SIZE=true. */
export function sized(short: number, full: number): number {
  return process.env["FULL_SIZE"] === "true" ? full : short;
}

/** Prints a measurement under the test's title. */
export function report(label: string, value: unknown): void {
  process.stdout.write(`      ${label}: ${JSON.stringify(value)}\n`);
}
