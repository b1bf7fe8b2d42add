import { expect } from "chai";
import fc from "fast-check";
import {
  CLIENT_LIMITS,
  CommandReader,
  encodeReply,
  ProtocolError,
  RedisError,
  type Reply,
} from "../../../../node/redis/resp.ts";

function encoded(command: readonly Uint8Array[]): Buffer {
  const parts = command.flatMap((each) => [Buffer.from(`$${each.length}\r\n`), each, Buffer.from("\r\n")]);
  return Buffer.concat([Buffer.from(`*${command.length}\r\n`), ...parts]);
}

describe("commands of Redis clients", () => {
  let reader: CommandReader;

  beforeEach(() => {
    reader = new CommandReader();
    reader.limits = CLIENT_LIMITS;
  });

  function read(...pieces: readonly (string | Buffer)[]): string[][] {
    const found: string[][] = [];
    for (const piece of pieces) {
      reader.add(Buffer.from(piece));
      for (let next = reader.next(); next !== undefined; next = reader.next())
        found.push(next.map((argument) => argument.toString("latin1")));
    }
    return found;
  }

  it("are found wherever the network cuts their bytes", () => {
    const command = fc.array(fc.uint8Array({ maxLength: 40 }), { minLength: 1, maxLength: 5 });
    fc.assert(
      fc.property(fc.array(command, { maxLength: 5 }), fc.array(fc.nat(300)), (commands, cuts) => {
        reader = new CommandReader();
        reader.limits = CLIENT_LIMITS;
        const all = Buffer.concat(commands.map(encoded));
        const places = [0, ...cuts.map((at) => Math.min(at, all.length)), all.length].sort((a, b) => a - b);
        const pieces = places.slice(1).map((end, i) => all.subarray(places[i], end));
        const expected = commands.map((each) => each.map((part) => Buffer.from(part).toString("latin1")));
        expect(read(...pieces)).to.deep.equal(expected);
        expect(reader.heldBytes).to.equal(0);
      }),
    );
  });

  it("are found at once after a long one that came in pieces", () => {
    const long = encoded(["SET", "k", "v".repeat(5000)].map((part) => Buffer.from(part)));
    expect(read(long.subarray(0, 100))).to.deep.equal([]);
    reader.add(long.subarray(100));
    expect(reader.next()).to.have.length(3);
    reader.add(encoded([Buffer.from("PING")]));
    expect(reader.next()).to.have.length(1);
  });

  it("may be empty, which says nothing", () => {
    expect(read("*0\r\n*1\r\n$4\r\nPING\r\n")).to.deep.equal([["PING"]]);
  });

  it("are awaited without a look at the same bytes again and again", function () {
    this.timeout(60_000);
    const value = Buffer.alloc(8 * 1024 * 1024, "v");
    const all = encoded([Buffer.from("SET"), Buffer.from("k"), value]);
    // Rejoining all bytes for every chunk would copy 500 GB and exceed the test's timeout.
    for (let at = 0; at < all.length; at += 64) read(all.subarray(at, at + 64));
    expect(reader.heldBytes).to.equal(0);
  });

  for (const [what, input] of [
    ["a request of a browser", "POST / HTTP/1.1\r\n"],
    ["a length that is no number", "*x\r\n"],
    ["a negative length", "*1\r\n$-1\r\n"],
    ["too many arguments", "*100001\r\n"],
    ["too long an argument", "*1\r\n$16777217\r\n"],
    ["a line without an end", `*${"1".repeat(20)}`],
    ["an argument that is longer than it says", "*1\r\n$1\r\nabc"],
  ])
    it(`are not ${what}`, () => {
      expect(() => read(input!)).to.throw(ProtocolError);
    });

  it("are short until the client has said who it is", () => {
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

describe("answers to Redis clients", () => {
  for (const [what, reply, second, third] of [
    ["a word", "OK", "+OK\r\n"],
    ["a number", -2, ":-2\r\n"],
    ["bytes", Buffer.from("hé"), "$3\r\nh\u00c3\u00a9\r\n"],
    ["nothing", null, "$-1\r\n", "_\r\n"],
    ["an error, in one line", new RedisError("LOADING", "a\r\nb\u00e9"), "-LOADING a b \r\n"],
    ["a list", [1, [null]], "*2\r\n:1\r\n*1\r\n$-1\r\n", "*2\r\n:1\r\n*1\r\n_\r\n"],
    ["a map", new Map([["a", 1]]), "*2\r\n$1\r\na\r\n:1\r\n", "%1\r\n$1\r\na\r\n:1\r\n"],
  ] as [string, Reply, string, string?][])
    it(`can be ${what}`, () => {
      expect([text(reply, 2), text(reply, 3)]).to.deep.equal([second, third ?? second]);
    });

  it("have long values as they are, without a copy", () => {
    const value = Buffer.alloc(100_000, "v");
    expect(encodeReply([value, 1], 2)).to.deep.equal(["*2\r\n$100000\r\n", value, "\r\n:1\r\n"]);
  });
});
