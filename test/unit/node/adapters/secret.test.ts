import { chmodSync, mkdtempSync, renameSync, rmSync, writeFileSync } from "node:fs";
import { tmpdir } from "node:os";
import { join } from "node:path";
import { expect } from "chai";
import { parseSecretKeys } from "../../../../common/api/credentials.ts";
import type { LogLine } from "../../../../common/log.ts";
import { LifeTimers } from "../../../../node/adapters/runtime.ts";
import {
  BadSecretFile,
  ClusterSecret,
  readSecretFile,
  watchSecretFile,
} from "../../../../node/adapters/secret.ts";
import { until } from "../../until.ts";

const DAY_MS = 24 * 60 * 60 * 1000;
const KEY_A = Buffer.alloc(16, 1).toString("base64");
const KEY_B = Buffer.alloc(32, 2).toString("base64");

describe("cluster secret", () => {
  let directory: string;
  let path: string;

  beforeEach(() => {
    directory = mkdtempSync(join(tmpdir(), "dynamokv-secret-"));
    path = join(directory, "secret");
  });

  afterEach(() => rmSync(directory, { recursive: true }));

  function write(text: string, mode = 0o600): void {
    writeFileSync(path, text);
    chmodSync(path, mode);
  }

  it("makes proofs with the first key that is not retired, and verifies with all", async () => {
    write(`# rotated in spring\n1 ${KEY_A} retired 2026-03-01\n\n7 ${KEY_B} # in use\n8 ${KEY_A}\n`);
    const { keys, warnings } = await readSecretFile(path);
    const secret = new ClusterSecret(keys, () => Date.parse("2026-03-02"));
    expect(warnings).to.deep.equal([]);
    expect(secret.current.id).to.equal(7);
    expect(secret.current.bytes).to.deep.equal(new Uint8Array(32).fill(2));
    expect([1, 7, 8, 9].map((id) => secret.verifying(id)?.id)).to.deep.equal([1, 7, 8, undefined]);
  });

  it("stops verifying with a retired key after 30 days", async () => {
    write(`1 ${KEY_A} retired 2026-03-01T00:00:00Z\n2 ${KEY_B}\n`);
    let nowMs = Date.parse("2026-03-01") + 30 * DAY_MS;
    const secret = new ClusterSecret((await readSecretFile(path)).keys, () => nowMs);
    expect(secret.verifying(1)?.id).to.equal(1);
    expect(secret.accepted.map(({ id }) => id)).to.deep.equal([1, 2]);
    nowMs += 1;
    expect(secret.verifying(1)).to.equal(undefined);
    expect(secret.verifying(2)?.id).to.equal(2);
    expect(secret.accepted.map(({ id }) => id)).to.deep.equal([2]);
  });

  it("takes a line with a key alone for key 1, as `openssl rand -base64 32` writes it", async () => {
    write(`${KEY_B}\n`);
    const { keys } = await readSecretFile(path);
    expect(keys[0]).to.deep.include({ id: 1, bytes: new Uint8Array(32).fill(2) });
  });

  it("warns when every user of the machine can read the file", async () => {
    write(`1 ${KEY_A}\n`, 0o644);
    expect((await readSecretFile(path)).warnings.join()).to.contain("chmod 600");
  });

  it("reports every problem with its line, and never a key", async () => {
    const lines = [
      `256 ${KEY_A}`,
      "2",
      "3 not*base64",
      `4 ${Buffer.alloc(15, 3).toString("base64")}`,
      `5 ${KEY_A} retired yesterday`,
      `6 ${KEY_A} expired 2026-01-01`,
      `7 ${KEY_A}`,
      `7 ${KEY_B}`,
    ];
    const { problems } = parseSecretKeys(lines.join("\n"));
    expect(problems).to.deep.equal([
      "line 1: the key id must be a number from 0 to 255",
      "line 2: the key is missing after its id",
      "line 3: the key is not base64 (with padding)",
      "line 4: the key has 15 bytes, at least 16 are needed",
      "line 5: `retired` needs an ISO date, such as 2026-01-31",
      "line 6: after the key only `retired <ISO date>` may follow",
      "line 8: key id 7 was given on line 7",
    ]);
    write(lines.join("\n"));
    const refusal = await refusalOf(path);
    expect(refusal.problems).to.deep.equal(problems);
    for (const key of [KEY_A, KEY_B]) expect(refusal.message).not.to.contain(key);
  });

  it("refuses a file without a key in use, and one that is not there", async () => {
    write(`1 ${KEY_A} retired 2026-03-01\n`);
    expect((await refusalOf(path)).message).to.contain("no key in use");
    expect((await refusalOf(join(directory, "none"))).message).to.contain("cannot be read");
  });

  it("takes the keys of a changed file while the node runs, and none of a broken one", async () => {
    // Replace the file atomically, so that it is never read half-written.
    const put = (text: string): void => {
      writeFileSync(`${path}.new`, text);
      renameSync(`${path}.new`, path);
    };
    put(`1 ${KEY_A}\n`);
    const secret = new ClusterSecret((await readSecretFile(path)).keys, Date.now);
    const timers = new LifeTimers();
    const lines: LogLine[] = [];
    watchSecretFile({ path, secret, timers, log: (line) => lines.push(line), everyMs: 5 });
    try {
      put(`2 ${KEY_B}\n1 ${KEY_A}\n`);
      await until("the new key signs", () => secret.current.id === 2);
      expect(lines.pop()).to.deep.include({ event: "secret_changed", signs: 2, accepts: [2, 1] });
      put("3 nonsense\n");
      await until("the log says it", () => lines.length > 0);
      await new Promise((resolve) => setTimeout(resolve, 50));
      expect(lines.map(({ event }) => event)).to.deep.equal(["secret_file_rejected"]);
      expect(secret.current.id).to.equal(2);
      put(`1 ${KEY_A}\n`);
      await until("a good file counts again", () => secret.current.id === 1);
    } finally {
      timers.end();
    }
  });
});

async function refusalOf(path: string): Promise<BadSecretFile> {
  const refusal = await readSecretFile(path).catch((error: unknown) => error);
  if (!(refusal instanceof BadSecretFile)) throw new Error("the file was taken");
  return refusal;
}
