import { expect } from "chai";
import {
  ResponseParser,
  RequestBuilder,
  type ResponseSummary,
} from "../../../../bench/overload/load-sender.ts";

const STREAM =
  "HTTP/1.1 204 No Content\r\nX-Dynamo-Context: abc\r\n\r\n" +
  "HTTP/1.1 503 Service Unavailable\r\nContent-Length: 12\r\nRetry-After: 2\r\n\r\n{\r\n\r\n234567}" +
  "HTTP/1.1 200 OK\r\ncontent-length: 3\r\nConnection: close\r\n\r\nabc";

const EXPECTED: ResponseSummary[] = [
  { status: 204, retryAfter: false, closes: false },
  { status: 503, retryAfter: true, closes: false },
  { status: 200, retryAfter: false, closes: true },
];

function parse(chunks: readonly Buffer[]): ResponseSummary[] {
  const responses: ResponseSummary[] = [];
  const parser = new ResponseParser((response) => responses.push(response));
  for (const chunk of chunks) {
    parser.push(chunk);
    chunk.fill(0);
  }
  return responses;
}

describe("ResponseParser", () => {
  it("parses the same responses however the stream is split, even if the buffer is reused", () => {
    for (const length of [1, 2, 3, 7, 50, 1_000]) {
      const chunks: Buffer[] = [];
      for (let at = 0; at < STREAM.length; at += length)
        chunks.push(Buffer.from(STREAM.slice(at, at + length), "latin1"));
      expect(parse(chunks), `chunks of ${length}`).to.deep.equal(EXPECTED);
    }
  });

  it("reports a response only once its body is complete", () => {
    expect(parse([Buffer.from("HTTP/1.1 200 OK\r\nContent-Length: 3\r\n\r\nab")])).to.deep.equal([]);
  });

  it("rejects responses that a node never sends", () => {
    expect(() => parse([Buffer.from("HTTP/1.1 200 OK\r\nTransfer-Encoding: chunked\r\n\r\n")])).to.throw(
      /chunked/,
    );
    expect(() => parse([Buffer.from("SMTP ready\r\n\r\n")])).to.throw(/not an HTTP/);
  });
});

describe("RequestBuilder", () => {
  it("never reuses a key from an earlier round, which would create a sibling", () => {
    const options = { workload: "put", valueBytes: 1, deadlineMs: 1_000, keys: 1, random: () => 0 } as const;
    const rounds = [new RequestBuilder(options), new RequestBuilder(options)];
    expect(new Set(rounds.flatMap((round) => [round.next(), round.next()])).size).to.equal(4);
  });
});
