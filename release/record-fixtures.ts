/** `make fixtures`: records the fixture of each format that has none yet (test/support/formats/fixture.ts). */
import { cpSync, existsSync, mkdtempSync, rmSync, writeFileSync } from "node:fs";
import os from "node:os";
import path from "node:path";
import { Command } from "commander";
import type * as Schema from "../node/adapters/sqlite/schema.ts";
import { SCHEMA_VERSION } from "../node/adapters/sqlite/schema.ts";
import { PROTOCOL_VERSION } from "../node/core/rpc/handshake.ts";
import { simulate } from "../test/simulator/simulation.ts";
import { THIS_CHECKOUT } from "../test/support/real/recorded-cluster.ts";
import { recordCalls } from "../test/support/virtual/peer-messages.ts";
import { addChecksums, recordedChecksums } from "../test/support/formats/checksums.ts";
import { readRecords } from "../test/support/formats/coverage.ts";
import { describeFormat } from "../test/support/formats/description.ts";
import { DESCRIPTIONS, FIXTURES, FORMATS } from "../test/support/formats/fixture.ts";
import {
  type Formats,
  peerFormats,
  peerSamples,
  type Samples,
  storedFormats,
  storedSamples,
} from "../test/support/formats/formats.ts";
import { recordData } from "../test/support/formats/record-data.ts";

const command = new Command("make fixtures")
  .description(
    "record the fixtures of SCHEMA_VERSION and PROTOCOL_VERSION, unless they have one, and list new golden files",
  )
  .option(
    "--checkout <path>",
    "instead, record the data of another commit, which is compiled in this directory",
  )
  .option("--name <name>", "the name of that fixture (default: schema-N)");
const options = command.parse().opts<{ checkout?: string; name?: string }>();

if (options.checkout === undefined) {
  const samplesOf = (fixture: string): Samples => storedSamples(readRecords(fixture));
  const schema = await recordOnce(`schema-${SCHEMA_VERSION}`, async (fixture) => {
    await recordData(fixture, THIS_CHECKOUT, SCHEMA_VERSION);
    writeDescriptions(fixture, storedFormats(), samplesOf(fixture));
  });
  await recordOnce(`protocol-${PROTOCOL_VERSION}`, async (fixture) => {
    const samples = peerSamples(await recordCalls(simulate, console.log), samplesOf(schema)["record"]!);
    writeDescriptions(fixture, await peerFormats(), samples);
  });
} else {
  const checkout = path.resolve(options.checkout);
  const schema = (await import(path.join(checkout, "node/adapters/sqlite/schema.ts"))) as typeof Schema;
  const name = options.name ?? `schema-${schema.SCHEMA_VERSION}`;
  await recordOnce(name, (fixture) => recordData(fixture, checkout, schema.SCHEMA_VERSION));
}
for (const name of addChecksums(FIXTURES)) console.log(`added the checksum of ${name}`);

/** Returns the fixture's directory. A recording that fails leaves nothing there. */
async function recordOnce(name: string, record: (directory: string) => Promise<void>): Promise<string> {
  const target = path.join(FORMATS, name);
  if (existsSync(target)) {
    console.log(`${name} has its fixture. A change to that format needs a new number.`);
    return target;
  }
  if (recordedChecksums(FIXTURES).has(`formats/${name}`))
    command.error(`${name} was recorded before, and is never recorded again. Restore ${target} from git.`);
  const staging = mkdtempSync(path.join(os.tmpdir(), "dynamokv-fixture-"));
  try {
    console.log(`recording ${name}`);
    await record(staging);
    cpSync(staging, target, { recursive: true });
    return target;
  } finally {
    rmSync(staging, { recursive: true });
  }
}

function writeDescriptions(fixture: string, formats: Formats, samples: Samples): void {
  const entries = Object.entries(formats).map(([name, format]) => [
    name,
    describeFormat(format, samples[name] ?? []),
  ]);
  writeFileSync(
    path.join(fixture, DESCRIPTIONS),
    `${JSON.stringify(Object.fromEntries(entries), undefined, 1)}\n`,
  );
}
