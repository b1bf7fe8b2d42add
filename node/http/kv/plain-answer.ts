import { STATUS_CODES } from "node:http";
import type { Socket } from "node:net";

interface PlainAnswerOptions {
  /** How long a client may take nothing of an answer. */
  readonly answerTimeoutMs: number;
  readonly keepAliveTimeoutMs: number;
  /** Called once, when the kernel has the whole answer, or never will. */
  readonly left: (isLast: boolean) => void;
}

/**
 * The answer to a plain request, written to the socket itself. It stands where Node's ServerResponse stands
 * otherwise: it has the same names, and sends the same bytes.
 */
export class PlainAnswer {
  readonly #socket: Socket;
  readonly #keepAlive: string;
  readonly #answerTimeoutMs: number;
  readonly #left: (isLast: boolean) => void;
  #finished: (() => void) | undefined;
  #head = "";
  #isLast = false;
  /** Without a length, the body leaves in chunks (RFC 9112, section 7.1). */
  #isChunked = false;
  headersSent = false;
  writableEnded = false;

  constructor(socket: Socket, { answerTimeoutMs, keepAliveTimeoutMs, left }: PlainAnswerOptions) {
    this.#socket = socket;
    this.#keepAlive = `Connection: keep-alive\r\nKeep-Alive: timeout=${Math.floor(keepAliveTimeoutMs / 1_000)}`;
    this.#answerTimeoutMs = answerTimeoutMs;
    this.#left = left;
  }

  /** Bytes that the client has not taken. */
  get writableLength(): number {
    return this.#socket.writableLength;
  }

  /** `headers`: flat name-value pairs. Throws if a value could not be read as one header. */
  writeHead(status: number, headers: readonly string[]): void {
    let head = `HTTP/1.1 ${status} ${STATUS_CODES[status]}\r\n`;
    let hasLength = status === 204 || status === 304;
    for (let i = 0; i < headers.length; i += 2) {
      const value = headers[i + 1]!;
      if (UNSAFE.test(value)) throw new TypeError(`the value of ${headers[i]} is no header value`);
      if (headers[i] === "Connection") this.#isLast = true;
      if (headers[i] === "Content-Length") hasLength = true;
      head += `${headers[i]}: ${value}\r\n`;
    }
    this.#isChunked = !hasLength;
    const chunked = hasLength ? "" : "Transfer-Encoding: chunked\r\n";
    this.#head = `${head}Date: ${date()}\r\n${this.#isLast ? "" : `${this.#keepAlive}\r\n`}${chunked}\r\n`;
  }

  write(text: string, encoding: "latin1" | "utf8" = "utf8"): boolean {
    if (!this.headersSent) this.#sendHead();
    if (!this.#isChunked) return this.#socket.write(text, encoding);
    // An empty chunk would end the body.
    if (text === "") return true;
    this.#socket.write(`${Buffer.byteLength(text, encoding).toString(16)}\r\n`, "latin1");
    this.#socket.write(text, encoding);
    return this.#socket.write("\r\n", "latin1");
  }

  /** `body` is undefined if the answer leaves in chunks. */
  end(body?: Uint8Array | string, encoding: "latin1" | "utf8" = "utf8"): void {
    if (typeof body === "string" && !this.headersSent && encoding === "latin1") {
      this.headersSent = true;
      this.#socket.write(this.#head + body, "latin1");
    } else {
      // Head and body leave in one piece.
      this.#socket.cork();
      if (!this.headersSent) this.#sendHead();
      if (typeof body === "string") this.#socket.write(body, encoding);
      else if (body !== undefined) this.#socket.write(body);
      if (this.#isChunked) this.#socket.write("0\r\n\r\n", "latin1");
      this.#socket.uncork();
    }
    this.writableEnded = true;
    if (this.#socket.writableLength === 0) return this.#finish();
    this.#awaitClient();
    // The callback of an empty write runs after all that was written before.
    this.#socket.write("", () => this.#finish());
  }

  /** "finish": the kernel has the whole answer, or never will. It has one listener, and comes once. */
  once(event: "finish" | "drain", listener: () => void): void {
    if (event === "finish") this.#finished = listener;
    else this.#awaitClient().once("drain", listener);
  }

  destroy(): void {
    this.#socket.destroy();
  }

  /** Most answers leave at once. They are spared the timer. */
  #awaitClient(): Socket {
    return this.#socket.setTimeout(this.#answerTimeoutMs);
  }

  #finish(): void {
    this.#left(this.#isLast);
    this.#finished?.();
  }

  #sendHead(): void {
    this.headersSent = true;
    this.#socket.write(this.#head, "latin1");
  }
}

/** Bytes that would end a header's line, and those that Node.js refuses too. */
const UNSAFE = /[^\t\x20-\x7e\x80-\xff]/;

let dateSecond = 0;
let dateText = "";

function date(): string {
  const second = Math.floor(Date.now() / 1_000);
  if (second !== dateSecond) {
    dateSecond = second;
    dateText = new Date(second * 1_000).toUTCString();
  }
  return dateText;
}
