import { readFileSync } from "node:fs";
import { expect } from "chai";
import type { Finding } from "../../../common/api/cluster.ts";

const RUNBOOK = new URL("../../../docs/how-to/troubles.md", import.meta.url);

/** The finding and the runbook both advise this remedy. The runbook also has each command of the finding. */
export function assertAdvised({ code, next }: Finding, remedy: RegExp): void {
  const [, steps = ""] =
    new RegExp(`### ${code}\\n[^]*?\\*\\*Do\\*\\*([^]*?)(?:\\n#|$)`).exec(readFileSync(RUNBOOK, "utf8")) ??
    [];
  expect(next).to.match(remedy);
  expect(steps, code).to.match(remedy);
  for (const command of next.match(/`[^`]+`/g) ?? []) expect(steps, code).to.include(command);
}
