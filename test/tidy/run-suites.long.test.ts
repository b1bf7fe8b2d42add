/**
 * Tests the runner of the suites with small suites made for this test. A suite must not look green unless it
 * ran to its end. Each test builds a small project with the compiled runner in a temporary directory, so the
 * runner uses its real paths.
 */
import { spawnSync } from "node:child_process";
import { cpSync, mkdirSync, mkdtempSync, rmSync, symlinkSync, writeFileSync } from "node:fs";
import { tmpdir } from "node:os";
import { join } from "node:path";

import { expect } from "chai";

import { projectRoot } from "./source-tree.ts";

describe("tidy: the runner of the suites", function () {
  this.timeout(30_000);
  let project: string;

  beforeEach(() => {
    const root = projectRoot();
    project = mkdtempSync(join(tmpdir(), "dynamokv-suites-"));
    for (const file of [
      ".mocharc.json",
      "package.json",
      "dist/test/private-network.js",
      "dist/test/run-suites.js",
      "dist/test/run-files.js",
      "dist/test/quick-properties.js",
      "dist/test/test-lanes.js",
    ]) {
      cpSync(join(root, file), join(project, file));
    }
    symlinkSync(join(root, "node_modules"), join(project, "node_modules"));
  });

  afterEach(() => {
    rmSync(project, { recursive: true, force: true });
  });

  it("sums the suites in one closing line, and is content when every test passed", () => {
    addTest("unit", "a", `it("a", () => {}); it("b", () => {});`);
    addTest("paper", "b", `it("c", () => {});`);
    expect(run("unit", "paper")).to.deep.include({ status: 0, last: "3 passed, 0 failed" });
  });

  it("says in its last lines which tests were left out for a missing tool", () => {
    addTest("unit", "a", `console.log("left out: b, because there is no c"); it("a", () => {});`);
    const args = [join(project, "dist/test/run-suites.js"), "unit"];
    const lines = spawnSync(process.execPath, args, { encoding: "utf8" }).stdout.trimEnd().split("\n");
    expect(lines.slice(-2)).to.deep.equal(["left out: b, because there is no c", "1 passed, 0 failed"]);
  });

  const failures: readonly { fact: string; code: string; last: string }[] = [
    { fact: "a failed test", code: `it("b", () => { throw new Error("no"); });`, last: "1 passed, 1 failed" },
    { fact: "a test without a body", code: `it("b");`, last: "1 passed, 1 failed" },
    { fact: "a chosen test", code: `it.only("b", () => {});`, last: "0 passed, 1 failed" },
    {
      fact: "a process that ends before its tests",
      code: `it("b", () => process.exit(0));`,
      last: "0 passed, 1 failed",
    },
    { fact: "something left running", code: `setInterval(() => {}, 1000);`, last: "1 passed, 1 failed" },
    { fact: "a file that cannot be loaded", code: `await import("./none.js");`, last: "0 passed, 1 failed" },
  ];
  for (const { fact, code, last } of failures) {
    it(`counts ${fact} as a failure`, () => {
      addTest("unit", "a", `it("a", () => {}); ${code}`);
      expect(run("unit")).to.deep.include({ status: 1, last });
    });
  }

  it("repeats what failed and why before the last line, after the slowest tests", () => {
    addTest("unit", "a", `it("is fine", () => {}); it("is slow", (done) => setTimeout(done, 200));`);
    addTest("paper", "b", `describe("b", () => it("is wrong", () => { throw new Error("no"); }));`);
    const { lines } = run("paper", "unit");
    expect(lines.at(-2)).to.match(/^FAILED: b is wrong: no \(.*test\/paper\/b\.test\.js:1:\d+\)$/);
    expect(lines.at(-1)).to.equal("2 passed, 1 failed");
    expect(lines[lines.indexOf("the slowest tests:") + 1]).to.match(/^ +0\.2 s {2}is slow$/);
  });

  it("runs suites at once, and prints the output of each in one piece", () => {
    // Each test ends only while the other one runs.
    const meet = (own: string, other: string): string => `
      import { existsSync, writeFileSync } from "node:fs";
      it("meets ${other}", async () => {
        for (const step of [1, 2]) {
          writeFileSync("${own}" + step, "");
          while (!existsSync("${other}" + step)) await new Promise((resolve) => setTimeout(resolve, 10));
          console.log("${own} says", step);
        }
      });`;
    addTest("unit", "a", meet("a", "b"));
    addTest("paper", "b", meet("b", "a"));
    const { last, lines } = run("unit", "paper");
    expect(last).to.equal("2 passed, 0 failed");
    for (const name of ["a", "b"])
      expect(lines.indexOf(`${name} says 2`)).to.equal(lines.indexOf(`${name} says 1`) + 1);
  });

  it("ends all tests when it is interrupted, and names those that did not run", () => {
    const interrupt = `process.kill(process.ppid, "SIGINT"); return new Promise(() => {});`;
    addTest("unit", "a", `it("a", () => {}); it("hangs", () => { ${interrupt} });`);
    addTest("kubernetes", "b", `it("b", () => {});`);
    const { status, lines } = run("unit", "kubernetes");
    expect(status).to.equal(1);
    expect(lines.slice(-3)).to.deep.equal([
      "FAILED: unit: interrupted",
      "FAILED: kubernetes/b: did not run: interrupted",
      "0 passed, 2 failed",
    ]);
  });

  it("counts a suite without tests as a failure", () => {
    addTest("unit", "a", `it("a", () => {});`);
    mkdirSync(join(project, "test/paper"));
    expect(run("unit", "paper")).to.deep.include({ status: 1, last: "1 passed, 1 failed" });
  });

  it("counts a source that was not compiled as a failure, and leaves out what has no source", () => {
    addTest("unit", "a", `it("a", () => {});`);
    writeFileSync(
      join(project, "dist/test/unit/gone.test.js"),
      `it("gone", () => { throw new Error("gone"); });`,
    );
    expect(run("unit")).to.deep.include({ status: 0, last: "1 passed, 0 failed" });
    writeFileSync(join(project, "test/unit/new.test.ts"), "");
    expect(run("unit")).to.deep.include({ status: 1, last: "0 passed, 1 failed" });
  });

  it("refuses a suite that it does not know", () => {
    expect(run("units").status).to.equal(2);
    expect(run().status).to.equal(2);
  });

  it("runs single files of a suite, and refuses one that is not there", () => {
    addTest("unit", "a", `it("a", () => {});`);
    addTest("unit", "b", `it("b", () => { throw new Error("ran"); });`);
    expect(run("unit/a")).to.deep.include({ status: 0, last: "1 passed, 0 failed" });
    expect(run("unit/c").status).to.equal(2);
  });

  it("leaves out long tests where it is told to be quick, unless they are named", () => {
    addTest("unit", "a", `it("a", () => {});`);
    addTest("unit", "a.long", `it("b", () => { throw new Error("ran"); });`);
    expect(run("--quick", "unit")).to.deep.include({ status: 0, last: "1 passed, 0 failed" });
    expect(run("--quick", "unit/a.long")).to.deep.include({ status: 1, last: "0 passed, 1 failed" });
    expect(run("unit")).to.deep.include({ status: 1, last: "1 passed, 1 failed" });
  });

  describe("on a machine without the tools of a private network", () => {
    beforeEach(() => {
      addTest("unit", "a", `it("a", () => {});`);
      addTest("cluster", "b", `it("b", () => {});`);
    });

    /** The PATH has only what the runner itself needs. */
    function runWithout(env: NodeJS.ProcessEnv): { status: number | null; lines: string[] } {
      mkdirSync(join(project, "bin"));
      symlinkSync("/bin/sh", join(project, "bin/sh"));
      const done = spawnSync(
        process.execPath,
        [join(project, "dist/test/run-suites.js"), "unit", "cluster"],
        {
          env: { PATH: join(project, "bin"), ...env },
          encoding: "utf8",
        },
      );
      return { status: done.status, lines: done.stdout.trimEnd().split("\n").slice(-2) };
    }

    it("leaves the suite out, passes, and says in its last lines which command brings it", () => {
      const { status, lines } = runWithout({});
      expect([status, lines[1]]).to.deep.equal([0, "1 passed, 0 failed"]);
      expect(lines[0]).to.match(
        /^left out: the suite cluster.* not installed: .*`sudo \.\/install\.sh test-tools`/,
      );
    });

    it("fails with CI=true", () => {
      expect(runWithout({ CI: "true" })).to.deep.include({ status: 1 });
    });
  });

  function addTest(suite: string, name: string, code: string): void {
    for (const folder of ["test", "dist/test"]) mkdirSync(join(project, folder, suite), { recursive: true });
    writeFileSync(join(project, "test", suite, `${name}.test.ts`), code);
    writeFileSync(join(project, "dist/test", suite, `${name}.test.js`), code);
  }

  function run(...suites: string[]): { status: number | null; last: string; lines: string[] } {
    const runner = join(project, "dist/test/run-suites.js");
    const done = spawnSync(process.execPath, [runner, ...suites], { cwd: project, encoding: "utf8" });
    const lines = done.stdout.trimEnd().split("\n");
    return { status: done.status, last: lines.at(-1)!, lines };
  }
});
