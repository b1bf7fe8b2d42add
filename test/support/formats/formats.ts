/** The formats that `SCHEMA_VERSION` and `PROTOCOL_VERSION` stand for. */
import { hash } from "node:crypto";
import { mkdtempSync, readdirSync, readFileSync, rmSync } from "node:fs";
import os from "node:os";
import path from "node:path";
import { openConnection } from "../../../node/adapters/sqlite/schema.ts";
import { toHex, tryDecode } from "../../../node/core/codec/bytes.ts";
import { type Codec, decode, encode } from "../../../node/core/codec/codec.ts";
import { loggedResultCodec } from "../../../node/core/coordinator/conditional/conditional-request.ts";
import type { Endpoint } from "../../../node/core/rpc/endpoint.ts";
import { FRAME, FrameQueue } from "../../../node/core/rpc/frames.ts";
import * as handshake from "../../../node/core/rpc/handshake.ts";
import * as messages from "../../../node/core/rpc/messages.ts";
import { decodeRecord, encodeRecord } from "../../../node/core/version/codec.ts";
import { decisionLogCodec } from "../../../node/core/version/decision-log.ts";
import { logGroupCodec } from "../../../node/migrations/commit-log.ts";
import { type RecordedCall, servedEndpoints, toBase64 } from "../virtual/peer-messages.ts";
import type { Format, SampleCodec } from "./description.ts";
import { FIXTURES } from "./fixture.ts";

export type Formats = Record<string, Format>;
/** Base64, by the name of the format. */
export type Samples = Readonly<Record<string, readonly string[]>>;

const RECORD: Format = { layout: "handwritten", codec: { decode: decodeRecord, encode: encodeRecord } };

export function storedFormats(): Formats {
  return {
    ...sqlFormats(),
    record: RECORD,
    // Only earlier versions write it, but their logs are still replayed.
    "group of the commit log": fromCodec(logGroupCodec),
    "decision log": fromCodec(decisionLogCodec),
    "result in a decision log": fromCodec(loggedResultCodec),
  };
}

/** A record that is larger than this has nothing but a large value. */
const MAX_SAMPLE_BYTES = 1_024;

/** Adds the golden records that today's code decodes, which have the fields that no client can set. */
export function storedSamples(stored: readonly Uint8Array[]): Samples {
  const records = [...stored, ...readGoldenFiles("record")].filter(
    (bytes) => bytes.length <= MAX_SAMPLE_BYTES && tryDecode(() => decodeRecord(bytes)),
  );
  const logs = records
    .flatMap((bytes) => decodeRecord(bytes).consensus?.log ?? [])
    .filter((log) => log.length > 0);
  return {
    record: [...new Set(records.map(toBase64))],
    "decision log": [...new Set(logs.map(toBase64))],
  };
}

function sqlFormats(): Formats {
  const directory = mkdtempSync(path.join(os.tmpdir(), "dynamokv-schema-"));
  const database = openConnection({ path: path.join(directory, "data.db"), role: "write", cacheBytes: 1 });
  try {
    const query = "SELECT type || ' ' || name, sql FROM sqlite_schema WHERE sql IS NOT NULL";
    const statements = database.prepare<[], [string, string]>(query).raw().all();
    return Object.fromEntries(
      statements.map(([name, sql]) => [name, { layout: sql.replaceAll(/\s+/g, " ") }]),
    );
  } finally {
    database.close();
    rmSync(directory, { recursive: true });
  }
}

function fromCodec<T>(codec: Codec<T>): Format {
  const sampleCodec: SampleCodec<T> = {
    decode: (bytes) => decode(codec, bytes),
    encode: (value) => encode(codec, value),
  };
  return { layout: layoutOf(codec), codec: sampleCodec };
}

function layoutOf(codec: object): string {
  return (codec as Codec<unknown>).layout ?? "handwritten";
}

/** Messages carry records, so a change to a record also changes the protocol. */
export async function peerFormats(): Promise<Formats> {
  const [one, two] = [Uint8Array.of(1), Uint8Array.of(2)];
  const fixedMessages = {
    "handshake messages": [
      handshake.helloMessage(one),
      handshake.proofMessage(1, new Uint8Array(32)),
      handshake.proofInput("dialer", one, two),
      handshake.acceptMessage(),
      handshake.rejectionMessage({ code: "busy", reason: "a reason" }),
    ],
    "error response": [messages.encodeError(1, "a reason")],
  };
  const formats: Formats = {
    record: RECORD,
    hello: { layout: "handwritten", codec: { decode: handshake.decodeHello, encode: handshake.encodeHello } },
    frames: { layout: `types ${Object.values(FRAME).join()}, a stream with the MD5 ${hashFrames()}` },
  };
  for (const [name, all] of Object.entries(fixedMessages))
    formats[name] = { layout: all.map(toHex).join(" ") };
  for (const [id, endpoint] of await servedEndpoints()) {
    formats[`${endpoint.name} request`] = requestFormat(id, endpoint);
    formats[`${endpoint.name} response`] = responseFormat(endpoint);
  }
  return formats;
}

export function peerSamples(calls: readonly RecordedCall[], records: readonly string[]): Samples {
  const hellos = readGoldenFiles("hello").map((bytes) => handshake.encodeHello(handshake.decodeHello(bytes)));
  const samples: Record<string, string[]> = { record: [...records], hello: hellos.map(toBase64) };
  for (const call of calls)
    for (const part of ["request", "response"] as const)
      (samples[`${call.endpoint} ${part}`] ??= []).push(call[part]);
  return samples;
}

function requestFormat(id: number, endpoint: Endpoint<unknown, unknown>): Format {
  const codec: SampleCodec<ReturnType<typeof messages.decodeRequest>> = {
    decode: (bytes) => messages.decodeRequest(endpoint, messages.decodeEnvelope(bytes)),
    encode: (message) => messages.encodeRequest(endpoint, message, message.request),
  };
  return { layout: `endpoint ${id}: ${layoutOf(endpoint.request)}`, codec };
}

function responseFormat({ response }: Endpoint<unknown, unknown>): Format {
  const codec: SampleCodec<Pick<messages.Envelope, "call" | "rankFloor"> & { body: unknown }> = {
    decode(bytes) {
      const { call, rankFloor, reader } = messages.decodeEnvelope(bytes);
      return { call, rankFloor, body: messages.decodeBody(response, reader) };
    },
    encode: ({ call, rankFloor, body }) => messages.encodeResponse(response, call, body, rankFloor),
  };
  return { layout: layoutOf(response), codec };
}

/** Frames a whole and a fragmented message of each priority. */
function hashFrames(): string {
  const limits = { windowBytes: 2 ** 20, controlWindowBytes: 2 ** 20, maxMessageBytes: 2 ** 20 };
  const queue = new FrameQueue(limits, (length) => new Uint8Array(length));
  const chunks: Uint8Array[] = [];
  for (const priority of ["control", "foreground", "bulk"] as const)
    for (const length of [3, 100_000]) {
      queue.offer(new Uint8Array(length).fill(7), priority);
      for (let batch = queue.take(); batch.length > 0; batch = queue.take()) chunks.push(...batch);
    }
  return hash("md5", Buffer.concat(chunks));
}

function readGoldenFiles(prefix: string): Uint8Array[] {
  const directory = path.join(FIXTURES, "golden");
  const names = readdirSync(directory).filter(
    (name) => name.startsWith(`${prefix}-`) && name.endsWith(".bin"),
  );
  return names.map((name) => readFileSync(path.join(directory, name)));
}
