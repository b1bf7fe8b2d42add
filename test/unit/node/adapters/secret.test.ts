import { chmodSync, mkdtempSync, renameSync, rmSync, writeFileSync } from "node:fs";
import { tmpdir } from "node:os";
import { join } from "node:path";
import { expect } from "chai";
import { parseSecretKeys } from "../../../../common/api/credentials.ts";
import type { LogLine } from "../../../../common/log.ts";
import { ScopedTimers } from "../../../../node/adapters/runtime.ts";
import {
  InvalidSecretFile,
  ClusterSecret,
  readSecretFile,
  watchSecretFile,
} from "../../../../node/adapters/secret.ts";
import { until } from "../../../support/until.ts";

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

  it("signs with the first key that is not retired, and verifies with all keys", async () => {
    write(`# rotated in spring\n1 ${KEY_A} retired 2026-03-01\n\n7 ${KEY_B} # in use\n8 ${KEY_A}\n`);
    const { keys, warnings } = await readSecretFile(path);
    const secret = new ClusterSecret(keys, () => Date.parse("2026-03-02"));
    expect(warnings).to.deep.equal([]);
    expect(secret.current.id).to.equal(7);
    expect(secret.current.bytes).to.deep.equal(new Uint8Array(32).fill(2));
    expect([1, 7, 8, 9].map((id) => secret.verificationKey(id)?.id)).to.deep.equal([1, 7, 8, undefined]);
  });

  it("stops accepting a retired key after 30 days", async () => {
    write(`1 ${KEY_A} retired 2026-03-01T00:00:00Z\n2 ${KEY_B}\n`);
    let nowMs = Date.parse("2026-03-01") + 30 * DAY_MS;
    const secret = new ClusterSecret((await readSecretFile(path)).keys, () => nowMs);
    expect(secret.verificationKey(1)?.id).to.equal(1);
    expect(secret.accepted.map(({ id }) => id)).to.deep.equal([1, 2]);
    nowMs += 1;
    expect(secret.verificationKey(1)).to.equal(undefined);
    expect(secret.verificationKey(2)?.id).to.equal(2);
    expect(secret.accepted.map(({ id }) => id)).to.deep.equal([2]);
  });

  it("assigns ID 1 to a bare key, as written by `openssl rand -base64 32`", async () => {
    write(`${KEY_B}\n`);
    const { keys } = await readSecretFile(path);
    expect(keys[0]).to.deep.include({ id: 1, bytes: new Uint8Array(32).fill(2) });
  });

  it("has the same keys however the file was saved, or names its encoding", async () => {
    const text = `# clé\u2028one\n1 ${KEY_A} retired 2026-03-01\n7 ${KEY_B} # in use\n`;
    write(text.replace("\u2028", " "));
    const { keys } = await readSecretFile(path);
    for (const saved of [
      `\uFEFF${text.replaceAll("\n", "\r\n")}`,
      text.replaceAll("\n", "\r"),
      Buffer.from(text, "latin1"),
    ]) {
      writeFileSync(path, saved);
      expect((await readSecretFile(path)).keys).to.deep.equal(keys);
    }
    writeFileSync(path, `\uFEFF${text}`, "utf16le");
    expect(await readSecretFile(path).catch(String)).to.include("UTF-16");
  });

  it("warns when the file is world-readable", async () => {
    write(`1 ${KEY_A}\n`, 0o644);
    expect((await readSecretFile(path)).warnings.join()).to.contain("chmod 600");
  });

  it("reports every problem with its line number, without revealing a key", async () => {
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
      "line 1: key ID must be an integer from 0 to 255",
      "line 2: missing key after the key ID",
      "line 3: key is not valid padded base64",
      "line 4: key is 15 bytes long; at least 16 are required",
      "line 5: `retired` requires an ISO date, such as 2026-01-31",
      "line 6: only `retired <ISO date>` may follow the key",
      "line 8: key ID 7 is already defined on line 7",
    ]);
    write(lines.join("\n"));
    const failure = await readError(path);
    expect(failure.problems).to.deep.equal(problems);
    for (const key of [KEY_A, KEY_B]) expect(failure.message).not.to.contain(key);
  });

  it("rejects a file without an active key, and a missing file", async () => {
    write(`1 ${KEY_A} retired 2026-03-01\n`);
    expect((await readError(path)).message).to.contain("no active key");
    expect((await readError(join(directory, "none"))).message).to.contain("cannot read the file");
  });

  it("reloads a changed file at runtime and ignores an invalid one", async () => {
    // Replace the file atomically, so that it is never read half-written.
    const replaceFile = (text: string): void => {
      writeFileSync(`${path}.new`, text);
      renameSync(`${path}.new`, path);
    };
    replaceFile(`1 ${KEY_A}\n`);
    const secret = new ClusterSecret((await readSecretFile(path)).keys, Date.now);
    const timers = new ScopedTimers();
    const lines: LogLine[] = [];
    watchSecretFile({ path, secret, timers, log: (line) => lines.push(line), intervalMs: 5 });
    try {
      replaceFile(`2 ${KEY_B}\n1 ${KEY_A}\n`);
      await until("the new key is the signing key", () => secret.current.id === 2);
      expect(lines.pop()).to.deep.include({
        event: "secret_changed",
        signingKeyId: 2,
        acceptedKeyIds: [2, 1],
      });
      replaceFile("3 nonsense\n");
      await until("the error is logged", () => lines.length > 0);
      await new Promise((resolve) => setTimeout(resolve, 50));
      expect(lines.map(({ event }) => event)).to.deep.equal(["secret_file_rejected"]);
      expect(secret.current.id).to.equal(2);
      replaceFile(`1 ${KEY_A}\n`);
      await until("a valid file is loaded again", () => secret.current.id === 1);
    } finally {
      timers.stop();
    }
  });
});

async function readError(path: string): Promise<InvalidSecretFile> {
  const failure = await readSecretFile(path).catch((error: unknown) => error);
  if (!(failure instanceof InvalidSecretFile)) throw new Error("the file was accepted");
  return failure;
}
