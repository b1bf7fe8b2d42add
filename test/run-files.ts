/**
 * Runs the given test files in this process and sends the results to the parent, `test-lanes.ts`. Mocha's own
 * command also runs files, but tells its parent only prose. The options come from `.mocharc.json`, so
 * `npx mocha dist/…` runs a single file in the same way.
 *
 * Arguments: `quick` or `whole`, the time limit of a test in milliseconds, then the compiled test files.
 */
import { readFileSync } from "node:fs";

import Mocha from "mocha";

import "./property-defaults.ts";

export interface TestResult {
  /** The title of the test, after the titles of all that is around it. */
  readonly name: string;
  readonly passed: boolean;
  readonly tookMs: number;
  /** What was thrown, and where in the test, in one line. */
  readonly error?: string;
}

const ERROR_CHARACTERS_MAX = 600;

const [, timeoutMs, ...files] = process.argv.slice(2);
const options = JSON.parse(readFileSync(new URL("../../.mocharc.json", import.meta.url), "utf8")) as Record<
  string,
  unknown
>;
const mocha = new Mocha({
  forbidOnly: options["forbid-only"] === true,
  forbidPending: options["forbid-pending"] === true,
  timeout: Number(timeoutMs),
  reporter: "spec",
});
for (const file of files) mocha.addFile(file);
await mocha.loadFilesAsync();
const results: TestResult[] = [];
const runner = mocha.run(() => process.send?.(results));
const resultOf = (test: Mocha.Runnable): Omit<TestResult, "passed"> => ({
  name: test.fullTitle(),
  tookMs: test.duration ?? 0,
});
runner.on("pass", (test) => void results.push({ ...resultOf(test), passed: true }));
runner.on("fail", (test, error: unknown) => {
  results.push({ ...resultOf(test), passed: false, error: inOneLine(error) });
});

function inOneLine(error: unknown): string {
  const { message, stack } = error instanceof Error ? error : { message: String(error), stack: "" };
  const place = /\(?([^\s(]*\btest\/[^\s)]+)/.exec(
    stack?.split("\n").find((line) => line.includes("test/")) ?? "",
  );
  // Chai shortens a list to "[ Array(1) ]", and its content is often the reason. Mocha has made a text of it.
  const isShortened = error instanceof Error && "actual" in error && /Array\(\d+\)|…/.test(message);
  const text = isShortened ? `${message}: ${String(error.actual)}` : message;
  return `${text.replace(/\s+/g, " ").slice(0, ERROR_CHARACTERS_MAX)}${place ? ` (${place[1]})` : ""}`;
}
