import { expect } from "chai";
import * as fc from "fast-check";
import {
  CLIENT_LIMITS,
  CommandReader,
  encodeReply,
  ProtocolError,
  RedisError,
  type Reply,
} from "../../../../node/redis/resp.ts";

function encodeCommand(command: readonly Uint8Array[]): Buffer {
  const parts = command.flatMap((each) => [Buffer.from(`$${each.length}\r\n`), each, Buffer.from("\r\n")]);
  return Buffer.concat([Buffer.from(`*${command.length}\r\n`), ...parts]);
}

describe("CommandReader", () => {
  let reader: CommandReader;

  beforeEach(() => {
    reader = new CommandReader();
    reader.limits = CLIENT_LIMITS;
  });

  function read(...chunks: readonly (string | Buffer)[]): string[][] {
    const found: string[][] = [];
    for (const chunk of chunks) {
      reader.add(Buffer.from(chunk));
      for (let next = reader.next(); next !== undefined; next = reader.next())
        found.push(next.map((argument) => argument.toString("latin1")));
    }
    return found;
  }

  it("parses commands wherever the chunks are split", async () => {
    const command = fc.array(fc.uint8Array({ maxLength: 40 }), { minLength: 1, maxLength: 5 });
    await fc.assert(
      fc.property(fc.array(command, { maxLength: 5 }), fc.array(fc.nat(300)), (commands, cuts) => {
        reader = new CommandReader();
        reader.limits = CLIENT_LIMITS;
        const all = Buffer.concat(commands.map(encodeCommand));
        const offsets = [0, ...cuts.map((offset) => Math.min(offset, all.length)), all.length].sort(
          (a, b) => a - b,
        );
        const chunks = offsets.slice(1).map((end, i) => all.subarray(offsets[i], end));
        const expected = commands.map((each) => each.map((part) => Buffer.from(part).toString("latin1")));
        expect(read(...chunks)).to.deep.equal(expected);
        expect(reader.bufferedBytes).to.equal(0);
      }),
    );
  });

  it("parses a command immediately after a large one that arrived in chunks", () => {
    const long = encodeCommand(["SET", "k", "v".repeat(5000)].map((part) => Buffer.from(part)));
    expect(read(long.subarray(0, 100))).to.deep.equal([]);
    reader.add(long.subarray(100));
    expect(reader.next()).to.have.length(3);
    reader.add(encodeCommand([Buffer.from("PING")]));
    expect(reader.next()).to.have.length(1);
  });

  it("parses empty commands", () => {
    expect(read("*0\r\n\r\n*-1\r\n*-70\r\n*1\r\n$4\r\nPING\r\n")).to.deep.equal([[], [], [], [], ["PING"]]);
  });

  it("parses inline commands with quotes and escapes", () => {
    expect(read(" SET  k", ' "a b"\r', "\n", String.raw`x"\x41\n\"\q" 'it\'s\n' ""`, "\n")).to.deep.equal([
      ["SET", "k", "a b"],
      ['xA\n"q', String.raw`it's\n`, ""],
    ]);
  });

  it("does not rescan buffered bytes for every chunk", function () {
    this.timeout(60_000);
    const value = Buffer.alloc(8 * 1024 * 1024, "v");
    const all = encodeCommand([Buffer.from("SET"), Buffer.from("k"), value]);
    // Rejoining all bytes for every chunk would copy 500 GB and exceed the test's timeout.
    for (let offset = 0; offset < all.length; offset += 64) read(all.subarray(offset, offset + 64));
    expect(reader.bufferedBytes).to.equal(0);
  });

  for (const [what, input] of [
    ["an HTTP request", "POST / HTTP/1.1\r\n"],
    ["an unclosed quote", 'SET k "a\r\n'],
    ["text after a closing quote", 'SET k "a"b\r\n'],
    ["an endless inline command", "a".repeat(70_000)],
    ["a non-numeric length", "*x\r\n"],
    ["a negative length", "*1\r\n$-1\r\n"],
    ["too many arguments", "*100001\r\n"],
    ["an oversized argument", "*1\r\n$16777217\r\n"],
    ["an unterminated line", `*${"1".repeat(20)}`],
    ["an argument longer than its declared length", "*1\r\n$1\r\nabc"],
  ])
    it(`rejects ${what}`, () => {
      expect(() => read(input!)).to.throw(ProtocolError);
    });

  it("applies lower limits before authentication", () => {
    reader = new CommandReader();
    expect(() => read("*11\r\n")).to.throw(ProtocolError, "more than 10 arguments");
    reader = new CommandReader();
    expect(() => read("*2\r\n$4\r\nAUTH\r\n$16384\r\n")).to.throw(ProtocolError, "bytes");
  });
});

function text(reply: Reply, version: 2 | 3): string {
  const parts = encodeReply(reply, version);
  return parts
    .map((part) => (typeof part === "string" ? part : Buffer.from(part).toString("latin1")))
    .join("");
}

describe("encodeReply", () => {
  for (const [what, reply, resp2, resp3] of [
    ["a simple string", "OK", "+OK\r\n"],
    ["an integer", -2, ":-2\r\n"],
    ["bytes", Buffer.from("hé"), "$3\r\nh\u00c3\u00a9\r\n"],
    ["null", null, "$-1\r\n", "_\r\n"],
    ["an error as a single line", new RedisError("LOADING", "a\r\nb\u00e9"), "-LOADING a b \r\n"],
    ["an array", [1, [null]], "*2\r\n:1\r\n*1\r\n$-1\r\n", "*2\r\n:1\r\n*1\r\n_\r\n"],
    ["a map", new Map([["a", 1]]), "*2\r\n$1\r\na\r\n:1\r\n", "%1\r\n$1\r\na\r\n:1\r\n"],
  ] as [string, Reply, string, string?][])
    it(`encodes ${what}`, () => {
      expect([text(reply, 2), text(reply, 3)]).to.deep.equal([resp2, resp3 ?? resp2]);
    });

  it("passes large values through without copying", () => {
    const value = Buffer.alloc(100_000, "v");
    expect(encodeReply([value, 1], 2)).to.deep.equal(["*2\r\n$100000\r\n", value, "\r\n:1\r\n"]);
  });
});
