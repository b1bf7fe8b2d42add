import { connect, type Socket } from "node:net";
import { connect as connectTls } from "node:tls";
import type { TestCertificate } from "../../../certificates.ts";
import { HANG_MS } from "../../until.ts";

/**
 * Sends bytes over a socket and reads the answers, for requests that no HTTP library would send. It finds the
 * end of an answer by Content-Length alone. All answers of a node have it, except 1xx, 204 and those to HEAD.
 */
export interface RawAnswer {
  readonly status: number;
  /** Names in lower case. */
  readonly headers: ReadonlyMap<string, string>;
  readonly body: Buffer;
}

export interface RawTarget {
  readonly host: string;
  readonly port: number;
  /** Its port speaks TLS. */
  readonly certificate?: TestCertificate | undefined;
}

export class RawConnection {
  readonly socket: Socket;
  #received = Buffer.alloc(0);
  /** What came after that. Joined only when an answer may be whole: long ones come in hundreds of pieces. */
  #pieces: Buffer[] = [];
  #length = 0;
  /** Bytes of the answer that is awaited, as far as they are known. */
  #lengthNeeded = 0;
  #ended = false;
  #wake: () => void = () => {};

  constructor({ host, port, certificate }: RawTarget) {
    this.socket =
      certificate === undefined ? connect(port, host) : connectTls({ port, host, ca: certificate.ca });
    this.socket.on("data", (chunk) => {
      this.#pieces.push(chunk);
      this.#length += chunk.length;
      if (this.#length >= this.#lengthNeeded) this.#wake();
    });
    const ended = (): void => {
      this.#ended = true;
      this.#wake();
    };
    // A reset after the answer is a normal end. If there was no answer, `answer` reports it.
    this.socket.on("error", ended);
    this.socket.on("end", ended);
    this.socket.on("close", ended);
  }

  write(data: string | Uint8Array): void {
    this.socket.write(typeof data === "string" ? Buffer.from(data, "latin1") : data);
  }

  /** Reads the next answer; `bodyless` is for one to a HEAD. Rejects if the connection ends too early. */
  async answer({ bodyless = false } = {}): Promise<RawAnswer> {
    const deadlineMs = performance.now() + HANG_MS;
    for (;;) {
      const answer = this.#takeAnswer(bodyless);
      if (answer !== undefined) return answer;
      if (this.#ended)
        throw new Error(`the connection ended after ${JSON.stringify(this.unread.slice(0, 1_000))}`);
      await this.#more(deadlineMs, "an answer");
    }
  }

  /** Resolves when the other side has closed. */
  async closed(): Promise<void> {
    const deadlineMs = performance.now() + HANG_MS;
    while (!this.#ended) await this.#more(deadlineMs, "the end of the connection");
  }

  /** Bytes that no `answer` has taken. */
  get unread(): string {
    this.#join();
    return this.#received.toString("latin1");
  }

  destroy(): void {
    this.socket.destroy();
  }

  async #more(deadlineMs: number, what: string): Promise<void> {
    const leftMs = deadlineMs - performance.now();
    let timer: NodeJS.Timeout | undefined;
    try {
      await new Promise<void>((resolve, reject) => {
        this.#wake = resolve;
        timer = setTimeout(() => reject(new Error(`waited in vain for ${what}`)), Math.max(0, leftMs));
      });
    } finally {
      clearTimeout(timer);
    }
  }

  #join(): void {
    this.#received = Buffer.concat([this.#received, ...this.#pieces]);
    this.#pieces = [];
  }

  #takeAnswer(bodyless: boolean): RawAnswer | undefined {
    this.#join();
    const headEnd = this.#received.indexOf("\r\n\r\n");
    if (headEnd === -1) return undefined;
    const [statusLine = "", ...lines] = this.#received.toString("latin1", 0, headEnd).split("\r\n");
    const status = Number(/^HTTP\/1\.1 (\d{3})/.exec(statusLine)?.[1]);
    const headers = new Map(
      lines.map((line) => [
        line.slice(0, line.indexOf(":")).toLowerCase(),
        line.slice(line.indexOf(":") + 1).trim(),
      ]),
    );
    const hasBody = !bodyless && status >= 200 && status !== 204;
    const length = hasBody ? Number(headers.get("content-length") ?? 0) : 0;
    const end = headEnd + 4 + length;
    this.#lengthNeeded = end;
    if (this.#received.length < end) return undefined;
    this.#lengthNeeded = 0;
    const body = this.#received.subarray(headEnd + 4, end);
    this.#received = this.#received.subarray(end);
    this.#length = this.#received.length;
    return { status, headers, body };
  }
}

/** Sends bytes on a new connection, and returns the first answer. */
export async function exchange(target: RawTarget, data: string | Uint8Array): Promise<RawAnswer> {
  const connection = new RawConnection(target);
  try {
    connection.write(data);
    const bodyless = typeof data === "string" && data.startsWith("HEAD ");
    return await connection.answer({ bodyless });
  } finally {
    connection.destroy();
  }
}

/** The bytes of a request: a Host header, the given headers, and a Content-Length if there is a body. */
export function request(
  method: string,
  target: string,
  headers: readonly string[] = [],
  body?: string,
): string {
  const length = body === undefined ? [] : [`Content-Length: ${Buffer.byteLength(body, "latin1")}`];
  return [`${method} ${target} HTTP/1.1`, "Host: localhost", ...length, ...headers, "", body ?? ""].join(
    "\r\n",
  );
}

export function errorCode(answer: RawAnswer): string {
  const { error } = JSON.parse(answer.body.toString("utf8")) as { error: { code: string } };
  return error.code;
}
