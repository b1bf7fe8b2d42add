import { spawnSync } from "node:child_process";

export interface Need {
  /** The tests that need it, such as "backups to S3". */
  readonly of: string;
  /** The program, perhaps with its version. */
  readonly tool: string;
  /** By default, whether the program can be started. */
  readonly isThere?: boolean;
  /** The argument of install.sh that brings it. */
  readonly part?: "test-tools" | "ci-tools" | "redis-clients";
}

/**
 * Whether tests that need a tool are to run. If not, it says so, and run-suites.ts repeats that in its last
 * lines. With CI=true nothing is left out: then a missing tool fails its tests.
 */
export function isTestable({ of, tool, isThere = canStart(tool), part = "test-tools" }: Need): boolean {
  if (isThere || process.env["CI"] === "true") return true;
  process.stdout.write(`left out: ${of}, because there is no ${tool}; try \`sudo ./install.sh ${part}\`\n`);
  return false;
}

/** The program may refuse the argument. It only has to end by itself. */
function canStart(program: string): boolean {
  return spawnSync(program, ["--version"]).error === undefined;
}
