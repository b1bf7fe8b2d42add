import { execFile, spawn } from "node:child_process";
import { cpSync, mkdirSync, mkdtempSync, readFileSync, rmSync, symlinkSync, writeFileSync } from "node:fs";
import os from "node:os";
import path from "node:path";
import { createInterface } from "node:readline";
import { fileURLToPath } from "node:url";
import { promisify } from "node:util";
import { expect } from "chai";
import { expectCode, LocalClusterHarness } from "../real/local-cluster-harness.ts";
import { findBlocks, readBlocks } from "../shell-blocks.ts";

const ROOT = fileURLToPath(new URL("../../../", import.meta.url));
const GENERATOR_HEADING = "\n## Generate a client for other requests\n";
/** The file into which the reader puts the code blocks before that heading, and the one for those after it. */
const FILES = { go: ["main.go", "inbox/main.go"], java: ["Main.java", "Pages.java"] } as const;

/**
 * Follows the guides for Go and Java in a copy of the libraries, against a new cluster. The last section of each takes
 * minutes to download and run a generator, so it is optional.
 */
export function describeGuides({ withGenerators }: { withGenerators: boolean }): void {
  describe(`the guides for Go and Java${withGenerators ? ", with generated clients" : ""}`, function () {
    this.timeout(900_000);
    const harness = new LocalClusterHarness();
    const nodes = harness.nodes(3);
    const scratch = mkdtempSync(path.join(os.tmpdir(), "dynamokv-guides-"));
    const env = {
      ...process.env,
      DYNAMOKV_ENDPOINTS: nodes.map(({ client }) => `http://${client}`).join(","),
    };

    async function shell(commands: string, cwd: string): Promise<string> {
      const { stdout } = await promisify(execFile)("bash", ["-euc", commands], { cwd, env }).catch(
        (error: Error & { stdout: string }) => expect.fail(`${error.message}\n${error.stdout}`),
      );
      return stdout;
    }

    /** Runs the lines that set up the cluster, and returns the others, with the addresses of this cluster. */
    async function setUp(commands: string): Promise<string> {
      for (const [, args] of commands.matchAll(/^\.\/dynamokv (.*)$/gm))
        expectCode(await harness.cli(3, args!.split(" ")), 0);
      return commands
        .replaceAll(/^(?:make up|\.\/dynamokv .*)$/gm, "")
        .replaceAll(/127\.0\.0\.1:808([123])/g, (_, n: string) => nodes[Number(n) - 1]!.client);
    }

    before(async () => void expectCode(await harness.up("--nodes", "3"), 0));
    after(async () => {
      rmSync(scratch, { recursive: true });
      await harness.remove();
    });

    for (const [language, files] of Object.entries(FILES))
      it(`prints what ${language}.md says`, async () => {
        const clone = path.join(scratch, language);
        const app = path.join(clone, "myapp");
        cpSync(path.join(ROOT, "client", language), path.join(clone, "client", language), {
          recursive: true,
        });
        for (const name of ["docs", "LICENSE"]) symlinkSync(path.join(ROOT, name), path.join(clone, name));
        const page = readFileSync(path.join(ROOT, `docs/${language}.md`), "utf8");
        const parts = page.split(GENERATOR_HEADING);
        expect(parts).to.have.length(2);
        for (const [i, part] of parts.slice(0, withGenerators ? 2 : 1).entries()) {
          const [prepare, run, ...others] = findBlocks(part, "sh");
          expect(others, "commands that this test would leave out").to.deep.equal([]);
          await shell(await setUp(prepare!), i === 0 ? clone : app);
          writeFileSync(path.join(app, files[i]!), findBlocks(part, language).join("\n"));
          expect(await shell(await setUp(run!), app)).to.equal(findBlocks(part, "text")[0]);
        }
      });

    if (!withGenerators)
      it("follows a feature flag in Go, and keeps it after a typo", async () => {
        const app = path.join(scratch, "flags");
        mkdirSync(app);
        writeFileSync(
          path.join(app, "main.go"),
          readBlocks("docs/watches-and-feeds.md#watch-a-key", "go").join("\n"),
        );
        await shell(
          `go mod init myapp; go mod edit -replace "dynamokv.io/client/go=${ROOT}client/go"; go mod tidy; go build`,
          app,
        );
        const put = async (value: string, name = "newCheckout") =>
          expectCode(await harness.cli(3, ["put", "config.lww", "flags", `{"${name}":${value}}`]), 0);
        await put("true");
        const program = spawn(path.join(app, "myapp"), { env, stdio: ["ignore", "pipe", "ignore"] });
        try {
          const lines = createInterface(program.stdout)[Symbol.asyncIterator]();
          expect((await lines.next()).value).to.equal("newCheckout: true");
          await put('"no"');
          expect((await lines.next()).value).to.equal("newCheckout: true");
          await put("false", "newcheckout");
          expect((await lines.next()).value).to.equal("newCheckout: true");
          await put("false");
          expect((await lines.next()).value).to.equal("newCheckout: false");
        } finally {
          program.kill();
        }
      });

    if (!withGenerators)
      it("passes the Go module's own tests", async () => {
        expectCode(await harness.cli(3, ["bucket", "set", "expiring", "--ttl", "10m"]), 0);
        await shell("go vet . && go test -count=1 .", path.join(ROOT, "client/go"));
      });
  });
}
