import { type ChildProcess, spawn } from "node:child_process";
import { once } from "node:events";
import { mkdirSync, mkdtempSync, rmSync } from "node:fs";
import http from "node:http";
import type { AddressInfo } from "node:net";
import os from "node:os";
import path from "node:path";
import { setTimeout as sleep } from "node:timers/promises";

const KEY = { id: "dynamokv", secret: "a-secret-of-the-test" };
const POLL_MS = 20;
/** How much of a body is forwarded before the connection is dropped. */
const CUT_AFTER_BYTES = 1_000;

/**
 * A real S3 server behind a fault-injecting proxy. While `isFaulty` is set, the proxy responds with 503 to
 * the first attempt of each request, drops the connection midway through the second, and slows down the
 * third.
 */
export class S3Server {
  readonly bucket = "backups";
  readonly #directory = mkdtempSync(path.join(os.tmpdir(), "dynamokv-s3-"));
  readonly #proxy = http.createServer((request, response) => void this.#forward(request, response));
  readonly #attempts = new Map<string, number>();
  #server: ChildProcess | undefined;
  #port = 0;
  isFaulty = false;
  /** Emulates Object Lock: denies deletes, and uploads without a checksum. */
  isWriteOnce = false;
  /** Objects whose names contain this text are in an archive class, so they cannot be read. */
  archived: string | undefined;
  /** Responds with 503 to this many of the next requests. */
  outageRequests = 0;
  /** The number of requests that got a 503 or had their connection dropped. */
  faults = 0;

  async start(): Promise<void> {
    mkdirSync(path.join(this.#directory, this.bucket));
    this.#port = await freePort();
    const flags = ["--addr", `127.0.0.1:${this.#port}`, "--auth-key", `${KEY.id},${KEY.secret}`];
    this.#server = spawn("rclone", ["serve", "s3", ...flags, this.#directory], { stdio: "ignore" });
    while (!(await isListening(this.#port))) await sleep(POLL_MS);
    await once(this.#proxy.listen(0, "127.0.0.1"), "listening");
  }

  /** Returns the environment variables that point a program at this server. */
  variables(secret = KEY.secret): Record<string, string> {
    return {
      AWS_ENDPOINT_URL_S3: `http://127.0.0.1:${(this.#proxy.address() as AddressInfo).port}`,
      AWS_REGION: "us-east-1",
      AWS_ACCESS_KEY_ID: KEY.id,
      AWS_SECRET_ACCESS_KEY: secret,
    };
  }

  async stop(): Promise<void> {
    this.#proxy.closeAllConnections();
    this.#proxy.close();
    if (this.#server?.kill("SIGKILL") === true) await once(this.#server, "exit");
    rmSync(this.#directory, { recursive: true });
  }

  async #forward(request: http.IncomingMessage, response: http.ServerResponse): Promise<void> {
    const { method = "", url = "", headers } = request;
    const name = `${method} ${url}`;
    const attempt = (this.#attempts.get(name) ?? 0) + 1;
    this.#attempts.set(name, attempt);
    const fault = this.isFaulty ? attempt : 0;
    if (fault === 1 || fault === 2) this.faults += 1;
    const isUnchecked = method === "PUT" && headers["content-md5"] === undefined;
    const isLocked = this.isWriteOnce && (method === "DELETE" || isUnchecked);
    const errorStatus = fault === 1 || this.outageRequests-- > 0 ? 503 : isLocked ? 403 : undefined;
    if (errorStatus !== undefined) {
      request.resume();
      response.writeHead(errorStatus).end();
      return;
    }
    if (method === "GET" && this.archived !== undefined && url.includes(this.archived)) {
      response
        .writeHead(403)
        .end("<Error><Code>InvalidObjectState</Code><Message>archived</Message></Error>");
      return;
    }
    const upstream = http.request({ port: this.#port, host: "127.0.0.1", method, path: url, headers });
    const cut = (): void => {
      upstream.destroy();
      response.destroy();
    };
    upstream.on("error", cut);
    request.on("error", () => upstream.destroy());
    upstream.on("response", (upstreamResponse) => {
      response.writeHead(upstreamResponse.statusCode!, upstreamResponse.headers);
      upstreamResponse.on("error", cut);
      void pipeBody(upstreamResponse, response, { isSlow: fault === 3, cut: fault === 2 ? cut : undefined });
    });
    const isCut = fault === 2 && method === "PUT";
    await pipeBody(request, upstream, { isSlow: fault === 3, cut: isCut ? cut : undefined });
  }
}

async function pipeBody(
  from: http.IncomingMessage,
  to: http.ClientRequest | http.ServerResponse,
  { isSlow, cut }: { isSlow: boolean; cut: (() => void) | undefined },
): Promise<void> {
  try {
    for await (const chunk of from as AsyncIterable<Buffer>) {
      if (isSlow) await sleep(5);
      to.write(cut === undefined ? chunk : chunk.subarray(0, CUT_AFTER_BYTES));
      if (cut !== undefined) break;
    }
    if (cut === undefined) to.end();
    else setImmediate(cut);
  } catch {
    // One side closed its connection, so close the other one too.
    to.destroy();
  }
}

async function freePort(): Promise<number> {
  const server = http.createServer().listen(0, "127.0.0.1");
  await once(server, "listening");
  const { port } = server.address() as AddressInfo;
  server.close();
  await once(server, "close");
  return port;
}

function isListening(port: number): Promise<boolean> {
  return new Promise((resolve) => {
    const request = http.get({ port, host: "127.0.0.1" }, (response) => {
      response.resume();
      resolve(true);
    });
    request.on("error", () => resolve(false));
  });
}
