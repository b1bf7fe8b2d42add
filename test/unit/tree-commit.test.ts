import { spawnSync } from "node:child_process";
import { mkdtempSync, rmSync, writeFileSync } from "node:fs";
import { tmpdir } from "node:os";
import { join } from "node:path";
import { expect } from "chai";
import { treeCommit } from "../support/tree-commit.ts";

describe("treeCommit", () => {
  let directory = "";
  const git = (...args: string[]): void => {
    const identity = ["-c", "user.name=test", "-c", "user.email=test@localhost"];
    const { status, stderr } = spawnSync("git", ["-C", directory, ...identity, ...args], {
      encoding: "utf8",
    });
    expect(status, stderr).to.equal(0);
  };

  beforeEach(() => (directory = mkdtempSync(join(tmpdir(), "dynamokv-commit-"))));
  afterEach(() => rmSync(directory, { recursive: true, force: true }));

  it('appends "+ changes" if sources differ from the commit, but ignores documentation and results', () => {
    git("init", "--quiet");
    writeFileSync(join(directory, "a.ts"), "1");
    writeFileSync(join(directory, "README.md"), "1");
    git("add", ".");
    git("commit", "--quiet", "--message", "first");
    writeFileSync(join(directory, "README.md"), "2");
    writeFileSync(join(directory, "results.json"), "{}");
    expect(treeCommit(directory)).to.match(/^[0-9a-f]{7,}$/);
    writeFileSync(join(directory, "a.ts"), "2");
    expect(treeCommit(directory)).to.match(/^[0-9a-f]{7,} \+ changes$/);
    git("checkout", "--quiet", "a.ts");
    writeFileSync(join(directory, "new.ts"), "1");
    expect(treeCommit(directory)).to.match(/ \+ changes$/);
  });

  it('returns "unknown" outside a git work tree', () => {
    expect(treeCommit(join(directory, "nowhere"))).to.equal("unknown");
  });
});
