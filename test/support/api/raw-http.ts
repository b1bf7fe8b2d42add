import { connect, type Socket } from "node:net";
import { connect as connectTls } from "node:tls";
import type { TestCertificate } from "../certificates.ts";
import { WAIT_TIMEOUT_MS } from "../until.ts";

/**
 * A raw-socket HTTP client, for requests that no HTTP library would send. It delimits responses by
 * Content-Length alone, so it cannot read a chunked response.
 */

export interface RawResponse {
  readonly status: number;
  /** Names are lowercase. */
  readonly headers: ReadonlyMap<string, string>;
  readonly body: Buffer;
}

export interface RawTarget {
  readonly host: string;
  readonly port: number;
  /** Set if the port uses TLS. */
  readonly certificate?: TestCertificate | undefined;
}

export class RawConnection {
  readonly socket: Socket;
  #received = Buffer.alloc(0);
  /**
   * Chunks not yet appended to `#received`. A large response has hundreds, so they are joined only when it
   * may be complete.
   */
  #chunks: Buffer[] = [];
  #length = 0;
  /** The length of the pending response, if known. */
  #lengthNeeded = 0;
  #isClosed = false;
  #wake: () => void = () => {};

  constructor({ host, port, certificate }: RawTarget) {
    this.socket =
      certificate === undefined ? connect(port, host) : connectTls({ port, host, ca: certificate.ca });
    this.socket.on("data", (chunk: Buffer) => {
      this.#chunks.push(chunk);
      this.#length += chunk.length;
      if (this.#length >= this.#lengthNeeded) this.#wake();
    });
    const onClose = (): void => {
      this.#isClosed = true;
      this.#wake();
    };
    // A reset after the response is a normal close. If there was no response, `readResponse` throws.
    this.socket.on("error", onClose);
    this.socket.on("end", onClose);
    this.socket.on("close", onClose);
  }

  write(data: string | Uint8Array): void {
    this.socket.write(typeof data === "string" ? Buffer.from(data, "latin1") : data);
  }

  /**
   * Reads the next response. Set `bodyless` for a response to HEAD. Rejects if the connection closes first.
   */
  async readResponse({ bodyless = false } = {}): Promise<RawResponse> {
    const deadlineMs = performance.now() + WAIT_TIMEOUT_MS;
    for (;;) {
      const response = this.#parseResponse(bodyless);
      if (response !== undefined) return response;
      if (this.#isClosed)
        throw new Error(`the connection ended after ${JSON.stringify(this.unread.slice(0, 1_000))}`);
      await this.#waitForData(deadlineMs, "a response");
    }
  }

  /** Resolves when the server has closed the connection. */
  async closed(): Promise<void> {
    const deadlineMs = performance.now() + WAIT_TIMEOUT_MS;
    while (!this.#isClosed) await this.#waitForData(deadlineMs, "the connection to close");
  }

  /** The bytes that `readResponse` has not consumed. */
  get unread(): string {
    this.#join();
    return this.#received.toString("latin1");
  }

  destroy(): void {
    this.socket.destroy();
  }

  async #waitForData(deadlineMs: number, what: string): Promise<void> {
    const remainingMs = deadlineMs - performance.now();
    let timer: NodeJS.Timeout | undefined;
    try {
      await new Promise<void>((resolve, reject) => {
        this.#wake = resolve;
        timer = setTimeout(
          () => reject(new Error(`timed out waiting for ${what}`)),
          Math.max(0, remainingMs),
        );
      });
    } finally {
      clearTimeout(timer);
    }
  }

  #join(): void {
    this.#received = Buffer.concat([this.#received, ...this.#chunks]);
    this.#chunks = [];
  }

  #parseResponse(bodyless: boolean): RawResponse | undefined {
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

/** Sends bytes on a new connection, and returns the first response. */
export async function sendRequest(target: RawTarget, data: string | Uint8Array): Promise<RawResponse> {
  const connection = new RawConnection(target);
  try {
    connection.write(data);
    const bodyless = typeof data === "string" && data.startsWith("HEAD ");
    return await connection.readResponse({ bodyless });
  } finally {
    connection.destroy();
  }
}

/** Formats a request with a Host header, the given headers, and a Content-Length if there is a body. */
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

export function errorCode(response: RawResponse): string {
  const { error } = JSON.parse(response.body.toString("utf8")) as { error: { code: string } };
  return error.code;
}
