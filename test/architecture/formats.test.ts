/** No format changes without a new number, and no fixture changes at all. See docs/contributing/testing.md. */
import { execFileSync } from "node:child_process";
import { hash } from "node:crypto";
import { existsSync, mkdirSync, mkdtempSync, readFileSync, rmSync, writeFileSync } from "node:fs";
import os from "node:os";
import path from "node:path";
import { expect } from "chai";
import { SCHEMA_VERSION } from "../../node/adapters/sqlite/schema.ts";
import { OLDEST_PROTOCOL_VERSION, PROTOCOL_VERSION } from "../../node/core/rpc/handshake.ts";
import { addChecksums, CHECKSUMS, findAltered } from "../support/formats/checksums.ts";
import {
  describeFormat,
  type Descriptions,
  findChanges,
  type Format,
  roundTrips,
  type SampleCodec,
} from "../support/formats/description.ts";
import { DESCRIPTIONS, FIXTURES, FORMATS } from "../support/formats/fixture.ts";
import { peerFormats, storedFormats } from "../support/formats/formats.ts";
import { projectRoot } from "../support/source-tree.ts";

function readDescriptions(name: string): Descriptions {
  const file = path.join(FORMATS, name, DESCRIPTIONS);
  if (!existsSync(file))
    expect.fail(`${name} has no fixture. Run \`make fixtures\`, and commit what it adds.`);
  return JSON.parse(readFileSync(file, "utf8")) as Descriptions;
}

function expectNone(problems: readonly string[], advice: string): void {
  if (problems.length > 0) expect.fail(`${advice}\n${problems.map((problem) => `- ${problem}`).join("\n")}`);
}

describe("formats", () => {
  it("keeps every fixture and golden file as it was first committed", () => {
    expectNone(
      findAltered(FIXTURES),
      "Fixtures stand for data that users have, so they never change. Restore a changed or removed one from git, " +
        "and make the code read it. For a new golden file, run `make fixtures`, which lists it.",
    );
  });

  it("has a version for its schema and protocol, and speaks the protocol of the previous version", () => {
    const read = (name: string): string => readFileSync(path.join(projectRoot(), name), "utf8");
    const { version } = JSON.parse(read("package.json")) as { version: string };
    const [current, previous] = read("docs/operations.md")
      .matchAll(/^\| (\d+\.\d+\.\d+) +\| (\d+) +\| (\d+) /gm)
      .map((row) => ({ version: row[1], schema: Number(row[2]), protocol: Number(row[3]) }));
    const advice =
      "Only the version tells users that their nodes differ, so a new format needs a new one. Run " +
      "release/set-version.sh, and add its row at the top of the formats in docs/operations.md";
    expect(current, advice).to.deep.equal({ version, schema: SCHEMA_VERSION, protocol: PROTOCOL_VERSION });
    expect(previous!.version, advice).to.not.equal(version);
    expect(OLDEST_PROTOCOL_VERSION, "a rolling upgrade needs the previous version's protocol").to.be.at.most(
      previous!.protocol,
    );
  });

  it("stores data exactly as the fixture of SCHEMA_VERSION describes", () => {
    expectNone(
      findChanges(storedFormats(), readDescriptions(`schema-${SCHEMA_VERSION}`)),
      `The stored format differs from schema ${SCHEMA_VERSION}, which users have on their disks. Undo the change, or ` +
        "increment SCHEMA_VERSION, add a migration to node/migrations, and run `make fixtures`.",
    );
  });

  it("encodes peer messages exactly as the fixture of PROTOCOL_VERSION describes", async () => {
    expectNone(
      findChanges(await peerFormats(), readDescriptions(`protocol-${PROTOCOL_VERSION}`)),
      `The peer messages differ from protocol ${PROTOCOL_VERSION}, which users' nodes speak. Undo the change, or ` +
        "increment PROTOCOL_VERSION, send older peers only what they can decode, and run `make fixtures`.",
    );
  });

  for (let version = OLDEST_PROTOCOL_VERSION; version < PROTOCOL_VERSION; version++)
    it(`still decodes the messages of protocol ${version}, and encodes them to the same bytes`, async () => {
      const formats = await peerFormats();
      const changed = Object.entries(readDescriptions(`protocol-${version}`)).filter(
        ([name, { samples }]) => !samples.every((sample) => roundTrips(formats[name]?.codec, sample)),
      );
      expectNone(
        changed.map(([name]) => name),
        `Nodes offer protocol ${version}, but have changed these messages of it. Give a new message its own endpoint.`,
      );
    });
});

describe("formats: the comparison with a description", () => {
  /** A format of two bytes, whose encoder also looks at the optional `flags`. */
  function pair(first: string, second: string, ...flags: string[]): Format {
    const codec: SampleCodec<Record<string, number | undefined>> = {
      decode: (bytes) => ({ [first]: bytes[0], [second]: bytes[1] }),
      encode: (value) => Uint8Array.from([first, second, ...flags].flatMap((name) => value[name] ?? [])),
    };
    return { layout: "handwritten", codec };
  }
  const changesTo = (format: Format): string[] =>
    findChanges({ pair: format }, { pair: describeFormat(pair("a", "b"), [btoa("12")]) });

  it("allows a field to be renamed", () => {
    expect(changesTo(pair("a", "renamed"))).to.deep.equal([]);
  });

  it("reports an optional field that no sample has", () => {
    expect(changesTo(pair("a", "b", "flag"))).to.deep.equal(["pair: fields added: flag; removed: none"]);
  });

  it("reports such a field in an entry of a version vector", () => {
    const clock = (...names: string[]): Format => {
      const codec: SampleCodec<{ vector: Record<string, number | undefined>[] }> = {
        decode: (bytes) => ({ vector: [{ actor: bytes[0], n: bytes[1] }] }),
        encode: ({ vector }) => Uint8Array.from(names.flatMap((name) => vector[0]![name] ?? [])),
      };
      return { layout: "handwritten", codec };
    };
    const recorded = { clock: describeFormat(clock("actor", "n"), [btoa("12")]) };
    expect(findChanges({ clock: clock("actor", "n", "flag") }, recorded)).to.deep.equal([
      "clock: fields added: vector.flag; removed: none",
    ]);
  });

  it("reports fields that have changed places, although the samples keep their bytes", () => {
    expect(changesTo(pair("b", "a"))).to.deep.equal(["pair: the samples now have other values in a, b"]);
  });
});

describe("formats: the check of the fixtures", () => {
  let fixtures: string;
  const write = (name: string, content: string): void => writeFileSync(path.join(fixtures, name), content);
  beforeEach(() => {
    fixtures = mkdtempSync(path.join(os.tmpdir(), "dynamokv-checksums-"));
    for (const name of ["formats/one", "golden", "releases"])
      mkdirSync(path.join(fixtures, name), { recursive: true });
    for (const name of [CHECKSUMS, "formats/one/data", "golden/two"]) write(name, "");
    addChecksums(fixtures);
  });
  afterEach(() => rmSync(fixtures, { recursive: true }));

  it("reports a changed, a removed and an unlisted one without git", () => {
    write("formats/one/data", "changed");
    rmSync(path.join(fixtures, "golden/two"));
    write("golden/three", "");
    expect(findAltered(fixtures)).to.deep.equal([
      "formats/one was changed",
      "golden/two was removed",
      `golden/three is not listed in ${CHECKSUMS}`,
    ]);
  });

  it("allows only the fixture of a protocol that nodes no longer speak to be removed", () => {
    const [retired, spoken] = [OLDEST_PROTOCOL_VERSION - 1, OLDEST_PROTOCOL_VERSION];
    const names = [`formats/protocol-${retired}`, `formats/protocol-${spoken}`, `formats/schema-${retired}`];
    for (const name of names) write(name, "");
    addChecksums(fixtures);
    for (const name of names) rmSync(path.join(fixtures, name));
    expect(findAltered(fixtures)).to.deep.equal(names.slice(1).map((name) => `${name} was removed`));
  });

  it("reports one that was committed again with a new checksum", () => {
    const git = (...args: string[]): unknown =>
      execFileSync("git", ["-c", "user.name=test", "-c", "user.email=test@localhost", ...args], {
        cwd: fixtures,
        stdio: "pipe",
      });
    const commit = (): void => {
      git("add", ".");
      git("commit", "--no-gpg-sign", "--message", "record");
    };
    const list = readFileSync(path.join(fixtures, CHECKSUMS), "utf8");
    git("init");
    commit();
    write("golden/two", "again");
    write(CHECKSUMS, list.replace(hash("sha256", ""), hash("sha256", "again")));
    commit();
    expect(findAltered(fixtures)).to.deep.equal(["golden/two was changed"]);
  });
});
