import { expect } from "chai";
import * as fc from "fast-check";
import { MalformedBytes } from "../../../../../node/core/codec/bytes.ts";
import type { NodeId } from "../../../../../node/core/node-id.ts";
import { readError } from "../../../../../node/core/ports/replica-store.ts";
import { RING_STATE } from "../../../../../node/core/reconfig/messages.ts";
import { FIRST_RING_VERSION, type RingVersion } from "../../../../../node/core/ring/ring.ts";
import type { BodyCodec, Endpoint } from "../../../../../node/core/rpc/endpoint.ts";
import {
  decodeBody,
  decodeEnvelope,
  decodeRequest,
  encodeError,
  encodeRequest,
  encodeResponse,
  type SenderClocks,
} from "../../../../../node/core/rpc/messages.ts";
import { READ, REPLICATE } from "../../../../../node/core/rpc/replica-endpoints.ts";
import { nodeId } from "../../../../support/virtual/ring-fixtures.ts";
import { parseBytes, goldenFiles } from "./golden-files.ts";
import { requestOf } from "../../../../support/virtual/rpc-fixtures.ts";

const ENDPOINTS = { replicate: REPLICATE, read: READ.single, "ring.state": RING_STATE } as Record<
  string,
  Endpoint<unknown, unknown>
>;
const header = { call: 1, remainingMs: 100 };
const position = new Uint8Array(16);
const record = new Uint8Array(1);

function makeRead(keyBytes: number) {
  return {
    ringVersion: FIRST_RING_VERSION,
    body: { position, bucket: record, key: new Uint8Array(keyBytes), want: "record" },
  } as const;
}

describe("peer requests", () => {
  it("carry the remaining time as a non-negative integer", () => {
    const roundTrip = (remainingMs: number): number =>
      decodeRequest(
        READ.single,
        decodeEnvelope(encodeRequest(READ.single, { call: 1, remainingMs }, makeRead(1))),
      ).remainingMs;
    expect([1.9, -5, 60_000].map(roundTrip)).to.deep.equal([1, 0, 60_000]);
  });

  it("decode or throw MalformedBytes for any bytes", async () => {
    await fc.assert(
      fc.property(
        fc.constantFrom(...Object.values(ENDPOINTS)),
        fc.uint8Array({ maxLength: 60 }),
        (endpoint, bytes) => {
          try {
            requestOf(endpoint, bytes);
          } catch (error) {
            expect(error).to.be.instanceOf(MalformedBytes);
          }
        },
      ),
    );
  });

  it("reject a key that the storage threads would not accept", () => {
    const roundTrip = (keyBytes: number) =>
      requestOf(READ.single, encodeRequest(READ.single, header, makeRead(keyBytes)));
    expect(roundTrip(64 * 1024).body.key).to.have.lengthOf(64 * 1024);
    expect(() => roundTrip(64 * 1024 + 1)).to.throw(MalformedBytes, "key too large: 65537 bytes");
  });

  it("keep the handoff flag with any number of owners", () => {
    const hintFor = new Array<NodeId>(16).fill(nodeId(10));
    for (const body of [
      { position, record, hintFor, isHandoff: true },
      { position, record, hintFor: [], isHandoff: true },
      { position, record, hintFor },
    ] as const) {
      const request = { ringVersion: FIRST_RING_VERSION, body };
      expect(requestOf(REPLICATE, encodeRequest(REPLICATE, header, request))).to.deep.equal(request);
    }
  });

  it("reject a hint for an invalid node ID", () => {
    const body = { position, record, hintFor: ["nobody" as NodeId] };
    const message = encodeRequest(REPLICATE, header, { ringVersion: FIRST_RING_VERSION, body });
    expect(() => requestOf(REPLICATE, message)).to.throw(MalformedBytes, "not a node ID");
  });
});

describe("replica responses", () => {
  const outdated = { kind: "outdated", replicaRing: { generation: 1, epoch: 300 } } as const;
  const roundTrip = <T>(codec: BodyCodec<T>, response: T): T =>
    decodeBody(codec, decodeEnvelope(encodeResponse(codec, 1, response)).reader);

  it("round-trip every result of a write", () => {
    const at = { storeId: "00000000000000aa", runId: "00000000000000bb", sequence: 5_000_000_000 };
    for (const stored of [
      { kind: "ok" },
      { kind: "ok", at },
      { kind: "failed", code: "read_only", message: "disk full" },
      outdated,
    ] as const)
      expect(roundTrip(REPLICATE.response, stored)).to.deep.equal(stored);
  });

  it("round-trip every result of a read", () => {
    const digest = new Uint8Array(16).fill(7);
    for (const read of [
      { kind: "found", digest, record: new Uint8Array([1, 2, 3]), hintFor: [] },
      { kind: "found", digest, record: undefined, hintFor: [nodeId(1)] },
      { kind: "found", digest, record: undefined, hintFor: [nodeId(1)], recovering: true },
      { kind: "not_found" },
      { kind: "not_found", recovering: true },
      { kind: "corrupt" },
      readError("no such thread"),
      outdated,
    ] as const) {
      expect(roundTrip(READ.single.response, read)).to.deep.equal(read);
    }
  });
});

interface GoldenMessage {
  readonly about: string;
  /** An endpoint name, "reply" (a response from `REPLICATE`) or "error". */
  readonly kind: string;
  readonly call: number;
  readonly remainingMs: number;
  readonly clocks?: SenderClocks;
  readonly ringVersion?: RingVersion;
  readonly body: Readonly<Record<string, unknown>>;
}

describe("golden peer messages", () => {
  for (const { name, bytes, meaning } of goldenFiles<GoldenMessage>("message")) {
    it(`${name}: ${meaning.about}`, () => {
      const { kind, call, remainingMs, clocks, ringVersion } = meaning;
      const body: unknown = JSON.parse(JSON.stringify(meaning.body), (_, value: unknown) =>
        typeof value === "string" && /^(hex|utf8):/.test(value) ? parseBytes(value) : value,
      );
      const envelope = decodeEnvelope(bytes);
      if (kind === "error") {
        expect(encodeError(call, meaning.body["reason"] as string)).to.deep.equal(bytes);
      } else if (kind === "reply") {
        const codec = REPLICATE.response as BodyCodec<unknown>;
        expect(decodeBody(codec, envelope.reader)).to.deep.equal(body);
        expect(encodeResponse(codec, call, body)).to.deep.equal(bytes);
      } else {
        const endpoint = ENDPOINTS[kind]!;
        const request = ringVersion === undefined ? body : { ringVersion, body };
        expect(decodeRequest(endpoint, envelope)).to.deep.equal({ call, remainingMs, clocks, request });
        expect(encodeRequest(endpoint, { call, remainingMs, clocks }, request)).to.deep.equal(bytes);
      }
    });
  }
});
