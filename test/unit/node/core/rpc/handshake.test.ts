import { createHmac } from "node:crypto";
import { expect } from "chai";
import * as fc from "fast-check";
import { MalformedBytes } from "../../../../../node/core/codec/bytes.ts";
import { parseNodeId } from "../../../../../node/core/node-id.ts";
import { decodeHello, encodeHello, type Hello } from "../../../../../node/core/rpc/handshake.ts";
import * as handshake from "../../../../../node/core/rpc/handshake.ts";
import { parseBytes, goldenFiles } from "./golden-files.ts";

type HelloMeaning = Omit<Hello, "nonce"> & { about: string; nonce: string; exact: boolean };

const HELLO: Hello = {
  minProtocol: 1,
  maxProtocol: 3,
  features: 0x80000001,
  clusterId: "cluster-one",
  nodeId: parseNodeId("00000000-0000-4000-8000-000000000001"),
  name: "node-1",
  incarnation: "0123456789abcdef",
  zone: "zone-ä",
  address: "10.0.0.1:7081",
  clientAddress: "10.0.0.1:8081",
  version: "0.1.0",
  authMethod: "hmac-sha256",
  nonce: new Uint8Array(32).fill(5),
  channel: "bulk",
  maxMessageBytes: 0xffffffff,
};

describe("hello", () => {
  it("round-trips", () => {
    expect(decodeHello(encodeHello(HELLO))).to.deep.equal(HELLO);
  });

  it("is rejected if truncated at any point", () => {
    const bytes = encodeHello(HELLO);
    for (let end = 0; end < bytes.length; end++) {
      expect(() => decodeHello(bytes.subarray(0, end)), String(end)).to.throw(MalformedBytes);
    }
  });

  it("decodes or throws MalformedBytes for any bytes from an unauthenticated peer", async () => {
    const valid = encodeHello(HELLO);
    await fc.assert(
      fc.property(fc.array(fc.tuple(fc.nat(valid.length - 1), fc.nat(255)), { maxLength: 6 }), (changes) => {
        const bytes = valid.slice();
        for (const [at, byte] of changes) bytes[at] = byte;
        try {
          decodeHello(bytes);
        } catch (error) {
          expect(error).to.be.instanceOf(MalformedBytes);
        }
      }),
    );
  });

  it("skips unknown fields", () => {
    const bytes = Buffer.concat([Buffer.from("c80003aabbcc", "hex"), encodeHello(HELLO)]);
    expect(decodeHello(bytes)).to.deep.equal(HELLO);
  });

  it("is rejected if it has a duplicate field, an oversized string, a short nonce, or a malformed ID or name", () => {
    const bytes = encodeHello(HELLO);
    expect(() => decodeHello(Buffer.concat([bytes, bytes]))).to.throw("duplicate hello field 1");
    expect(() => decodeHello(Buffer.alloc(4_097))).to.throw("hello too large: 4097 bytes");
    expect(() => decodeHello(encodeHello({ ...HELLO, nonce: new Uint8Array(15) }))).to.throw(
      "invalid nonce length: 15 bytes",
    );
    expect(() => decodeHello(encodeHello({ ...HELLO, nodeId: "x" as Hello["nodeId"] }))).to.throw(
      "not a UUID",
    );
    for (const name of ["", "two words", "\u001b[2J", "n".repeat(65)])
      expect(() => decodeHello(encodeHello({ ...HELLO, name })), name).to.throw("node name is malformed");
    expect(() => decodeHello(encodeHello({ ...HELLO, minProtocol: 4 }))).to.throw("minimum exceeds maximum");
    const rest = encodeHello({ ...HELLO, zone: "" });
    const at = Buffer.from(rest).indexOf(Buffer.from("060000", "hex"));
    const long = [
      rest.subarray(0, at),
      Buffer.from("060201", "hex"),
      Buffer.alloc(513),
      rest.subarray(at + 3),
    ];
    expect(() => decodeHello(Buffer.concat(long))).to.throw("hello field 6 too large: 513 bytes");
  });

  it("does not encode a configuration that no peer would accept", () => {
    expect(() => encodeHello({ ...HELLO, zone: "z".repeat(513) })).to.throw(RangeError);
  });

  for (const { name, bytes, meaning } of goldenFiles<HelloMeaning>("hello")) {
    const { about, exact, ...fields } = meaning;
    it(`reads ${name}: ${about}`, () => {
      const hello: Hello = { ...fields, nonce: parseBytes(meaning.nonce) };
      expect(decodeHello(bytes)).to.deep.equal(hello);
      if (exact)
        expect(Buffer.from(encodeHello(hello)).toString("hex")).to.equal(Buffer.from(bytes).toString("hex"));
    });
  }
});

interface HandshakeMeaning {
  readonly about: string;
  readonly key: string;
  readonly keyId: number;
  readonly dialerHello: string;
  readonly listenerHello: string;
}

const ONE: Hello = {
  minProtocol: 1,
  maxProtocol: 1,
  features: 0,
  clusterId: "",
  nodeId: parseNodeId("00000000-0000-4000-8000-000000000001"),
  name: "node-1",
  incarnation: "one",
  zone: "",
  address: "",
  clientAddress: "",
  version: "",
  authMethod: "hmac-sha256",
  nonce: new Uint8Array(16),
  channel: "foreground",
  maxMessageBytes: 1_000,
};
const TWO: Hello = {
  ...ONE,
  nodeId: parseNodeId("00000000-0000-4000-8000-000000000002"),
  incarnation: "two",
};

describe("handshake", () => {
  it("reads messages split at any point, and leaves the bytes that follow", () => {
    const stream = Buffer.concat([
      handshake.helloMessage(encodeHello(ONE)),
      handshake.proofMessage(7, new Uint8Array(32).fill(9)),
      handshake.rejectionMessage({ code: "busy", reason: "später" }),
      handshake.acceptMessage(),
      Buffer.from("frames"),
    ]);
    for (const step of [1, 7, 100, stream.length]) {
      const reader = new handshake.HandshakeReader();
      const messages: handshake.HandshakeMessage[] = [];
      let at = 0;
      while (messages.length < 4) {
        reader.push(stream.subarray(at, at + step));
        at += step;
        while (messages.length < 4) {
          const message = reader.next();
          if (message === undefined) break;
          messages.push(message);
        }
      }
      expect(messages.map((message) => message.kind)).to.deep.equal([
        "hello",
        "proof",
        "rejection",
        "accept",
      ]);
      expect(messages[0]).to.deep.include({ hello: ONE });
      expect(messages[2]).to.deep.equal({ kind: "rejection", rejection: { code: "busy", reason: "später" } });
      reader.push(stream.subarray(Math.min(at, stream.length)));
      expect(Buffer.from(reader.rest).toString()).to.equal("frames");
    }
  });

  it("detects a different protocol at the first invalid byte", () => {
    for (const [hex, error] of [
      ["47", "not a DynamoKV handshake"],
      ["db4b56581111", "handshake message too large: 4369 bytes"],
      ["db4b56580000", "unknown handshake message 0x58"],
      ["db4b56500001ff", "invalid proof length: 1 bytes"],
    ] as const) {
      const reader = new handshake.HandshakeReader();
      reader.push(Buffer.from(hex, "hex"));
      expect(() => reader.next(), hex).to.throw(error);
    }
  });

  it("accepts a rejection with an unknown code", () => {
    const reader = new handshake.HandshakeReader();
    reader.push(handshake.rejectionMessage({ code: "weather" as handshake.RejectionCode, reason: "rain" }));
    expect(reader.next()).to.deep.equal({ kind: "rejection", rejection: { code: "other", reason: "rain" } });
  });

  it("rejects a peer only for an incompatible protocol, cluster, authentication method or identity", () => {
    const code = (local: Partial<Hello>, remote: Partial<Hello>): string | undefined =>
      handshake.findMismatch({ ...ONE, ...local }, { ...TWO, ...remote })?.code;
    expect(code({}, {})).to.equal(undefined);
    expect(code({ maxProtocol: 4 }, { minProtocol: 4, maxProtocol: 9 })).to.equal(undefined);
    expect(code({ maxProtocol: 3 }, { minProtocol: 4, maxProtocol: 9 })).to.equal("protocol");
    expect(code({ minProtocol: 4, maxProtocol: 9 }, { maxProtocol: 3 })).to.equal("protocol");
    expect(code({ clusterId: "a" }, { clusterId: "a" })).to.equal(undefined);
    expect(code({ clusterId: "a" }, { clusterId: "" })).to.equal(undefined);
    expect(code({ clusterId: "a" }, { clusterId: "b" })).to.equal("cluster");
    expect(code({}, { authMethod: "tls" })).to.equal("auth_method");
    expect(code({}, { nodeId: ONE.nodeId, incarnation: "one" })).to.equal("self");
    expect(code({}, { nodeId: ONE.nodeId })).to.equal("duplicate_identity");
    expect(code({}, { zone: "z", version: "9", features: 5 })).to.equal(undefined);
  });

  it("uses a different proof input for each direction and each pair of hellos", () => {
    const a = Uint8Array.of(1);
    const b = Uint8Array.of(2);
    const inputs = [
      handshake.proofInput("dialer", a, b),
      handshake.proofInput("listener", a, b),
      handshake.proofInput("dialer", b, a),
      handshake.proofInput("dialer", Uint8Array.of(1, 1, 2), new Uint8Array(0)),
    ];
    expect(new Set(inputs.map((input) => Buffer.from(input).toString("hex"))).size).to.equal(4);
  });

  for (const { name, bytes, meaning } of goldenFiles<HandshakeMeaning>("handshake")) {
    it(`produces ${name}: ${meaning.about}`, () => {
      const [dialer, listener] = [parseBytes(meaning.dialerHello), parseBytes(meaning.listenerHello)];
      const proof = (prover: handshake.HandshakeRole): Uint8Array => {
        const mac = createHmac("sha256", parseBytes(meaning.key)).update(
          handshake.proofInput(prover, dialer, listener),
        );
        return handshake.proofMessage(meaning.keyId, mac.digest());
      };
      const transcript = Buffer.concat([
        handshake.helloMessage(dialer),
        handshake.helloMessage(listener),
        proof("listener"),
        proof("dialer"),
        handshake.acceptMessage(),
      ]);
      expect(transcript.toString("hex")).to.equal(Buffer.from(bytes).toString("hex"));
    });
  }
});
