import type { IncomingHttpHeaders, IncomingMessage } from "node:http";
import type { Frame } from "../../../common/api/stream.ts";
import { HttpError } from "../errors.ts";
import { MAX_HEADERS } from "../limits.ts";
import type { KvRequest } from "../request-context.ts";

/** The text of a frame's head (docs/http.md#streams). */

/** Both patterns are unambiguous, so they run in linear time. */
const REQUEST_LINE = /([A-Z]{1,16}) (\/[\x21-\x7e]*)/y;
const HEADER_LINE = /\n([!#$%&'*+.^_`|~0-9a-z-]+):([\t\x20-\x7e\x80-\xff]*)/y;
/** Bytes that would end a header line, and the others that HTTP forbids. */
const INVALID_VALUE = /[^\t\x20-\x7e\x80-\xff]/;

/** Describes a frame whose head is invalid. */
export function unparsedRequest({ socket }: Pick<IncomingMessage, "socket">): KvRequest {
  return { socket, method: "", url: "", headers: {} };
}

/**
 * Returns the request of a frame, with the host and the credentials of the stream's upgrade.
 *
 * @throws HttpError 400 or 431.
 */
export function parseRequest(
  { head, body }: Frame,
  upgrade: Pick<IncomingMessage, "socket" | "headers">,
  maxHeadBytes: number,
): KvRequest {
  if (head.length > maxHeadBytes) throw headTooLarge(`${maxHeadBytes} bytes`);
  REQUEST_LINE.lastIndex = 0;
  const requestLine = REQUEST_LINE.exec(head);
  if (requestLine === null) throw malformed("it must start with a method, a space and a path");
  const headers: IncomingHttpHeaders = {
    host: upgrade.headers.host,
    authorization: upgrade.headers.authorization,
    "content-length": String(body.length),
    "transfer-encoding": undefined,
    expect: undefined,
  };
  for (let at = requestLine[0].length, lines = 0; at < head.length; at = HEADER_LINE.lastIndex) {
    HEADER_LINE.lastIndex = at;
    const line = HEADER_LINE.exec(head);
    if (line === null)
      throw malformed(`expected a line feed, a lowercase name, a colon and a value at byte ${at}`);
    if (++lines > MAX_HEADERS) throw headTooLarge(`${MAX_HEADERS} headers`);
    const name = line[1]!;
    if (name in headers) throw malformed(`the header ${name} is repeated, or has no place in a stream`);
    headers[name] = line[2]!.trim();
  }
  return { socket: upgrade.socket, method: requestLine[1]!, url: requestLine[2]!, headers };
}

function malformed(problem: string): HttpError {
  return new HttpError(400, "invalid_request", `malformed head of a frame: ${problem}`);
}

function headTooLarge(limit: string): HttpError {
  return new HttpError(431, "headers_too_large", `the head of the frame has more than ${limit}`);
}

/** The start of each header's line. It is empty for those that concern only connections, caches and browsers. */
const linePrefixes = new Map(
  [
    "Cache-Control",
    "Content-Length",
    "Content-Security-Policy",
    "Cross-Origin-Resource-Policy",
    "Vary",
    "X-Content-Type-Options",
  ].map((name) => [name, ""]),
);

/**
 * @param headers Flat name-value pairs, whose names are constants.
 * @throws TypeError if the content type is not valid in HTTP. It is the only value that comes from storage.
 */
export function formatResponseHead(status: number, headers: readonly string[]): string {
  let head = String(status);
  for (let i = 0; i < headers.length; i += 2) {
    const [name, value] = [headers[i]!, headers[i + 1]!];
    if (name === "Content-Type" && INVALID_VALUE.test(value))
      throw new TypeError("invalid stored content type");
    const prefix = linePrefixes.getOrInsertComputed(name, toPrefix);
    if (prefix !== "") head += prefix + value;
  }
  return head;
}

function toPrefix(name: string): string {
  return `\n${name.toLowerCase()}:`;
}
