import http from "node:http";
import https from "node:https";
import type { AddressInfo, Socket } from "node:net";
import { BINARY_SIBLINGS_TYPE } from "../../../common/api/http.ts";
import type { TestCertificate } from "../certificates.ts";
import { type ScriptedResponse, ScriptedStreams, type StreamCall } from "./scripted-streams.ts";

/** A real HTTP server on loopback that returns scripted responses and records the requests, plain or streamed. */

export type { ScriptedResponse };

export interface RecordedRequest {
  readonly method: string;
  readonly target: string;
  readonly headers: http.IncomingHttpHeaders;
  readonly body: Buffer;
  readonly socket: Socket;
  /** The same as `socket`, or the one below it with TLS. */
  readonly tcp: Socket;
  /** Undefined for a plain request. */
  readonly call: StreamCall | undefined;
}

/** "no_response" never responds; "hang_up" reads the request and then closes the connection. */
export type Script = (
  request: RecordedRequest,
  count: number,
) => ScriptedResponse | Promise<ScriptedResponse> | "no_response" | "hang_up";

export class ScriptedServer {
  readonly requests: RecordedRequest[] = [];
  readonly streams: ScriptedStreams;
  /** The number of connections accepted so far. */
  connections = 0;
  /** The probes with which clients tell a frozen node from a slow one are neither scripted nor recorded. */
  answersProbes = true;
  /** Nor is the request with which a client learns cluster time before a write. */
  nowMs = (): number => Date.now();
  /** Gets the client's port, and delays the answer to a probe. */
  onProbe: ((port: number) => Promise<void>) | undefined;
  readonly #server: http.Server;
  readonly #tcpByPort = new Map<number | undefined, Socket>();
  #endpoint = "";

  private constructor(server: http.Server, script: Script) {
    this.#server = server;
    this.streams = new ScriptedStreams(server, (call) => {
      const { method, target, headers, body, stream } = call;
      const request = { method, target, headers, body, socket: stream.upgrade.socket, call };
      void this.#serve(request, (response) => call.respond(response), script);
    });
    server.on("request", (request: http.IncomingMessage, response: http.ServerResponse) => {
      const { method = "", url: target = "", headers, socket } = request;
      const respond = (scripted: ScriptedResponse): void =>
        void response.writeHead(scripted.status, scripted.headers).end(scripted.body);
      const chunks: Buffer[] = [];
      request.on("data", (chunk: Buffer) => chunks.push(chunk));
      request.on("end", () => {
        const body = Buffer.concat(chunks);
        void this.#serve({ method, target, headers, body, socket, call: undefined }, respond, script);
      });
    });
  }

  /** With an `identity`, it serves TLS. */
  static async start(script: Script, identity?: TestCertificate): Promise<ScriptedServer> {
    const server = identity ? https.createServer({ ...identity, allowHalfOpen: true }) : http.createServer();
    Object.assign(server, { httpAllowHalfOpen: true });
    const scripted = new ScriptedServer(server, script);
    server.on("connection", (tcp: Socket) => {
      scripted.connections += 1;
      scripted.#tcpByPort.set(tcp.remotePort, tcp);
    });
    await new Promise<void>((resolve) => server.listen(0, "127.0.0.1", resolve));
    scripted.#endpoint = `${identity ? "https" : "http"}://127.0.0.1:${(server.address() as AddressInfo).port}`;
    return scripted;
  }

  /** Still available after `stop`, when it refuses connections. */
  get endpoint(): string {
    return this.#endpoint;
  }

  /** Afterward, the port refuses connections. */
  async stop(): Promise<void> {
    this.#server.closeAllConnections();
    this.streams.closeAll();
    // That leaves a connection whose TLS handshake has failed, for which `close` would wait forever.
    for (const tcp of this.#tcpByPort.values()) tcp.destroy();
    await new Promise((resolve) => this.#server.close(resolve));
  }

  async #serve(
    request: Omit<RecordedRequest, "tcp">,
    respond: (response: ScriptedResponse) => void,
    script: Script,
  ): Promise<void> {
    const tcp = this.#tcpByPort.get(request.socket.remotePort)!;
    const { method, target, headers } = request;
    if (method === "HEAD" && target.endsWith("/v1/time")) {
      await this.onProbe?.(request.socket.remotePort!);
      if (this.answersProbes) respond({ status: 200, headers: { "Content-Length": "0" } });
      return;
    }
    if (target.includes("/v1/time?") && !("x-dynamo-request-id" in headers)) {
      respond({ status: 200, headers: { "X-Dynamo-Time-Ms": String(this.nowMs()) } });
      return;
    }
    const recorded = { ...request, tcp };
    this.requests.push(recorded);
    const scriptedResponse = await script(recorded, this.requests.length);
    if (scriptedResponse === "no_response") return;
    if (scriptedResponse === "hang_up") {
      request.socket.destroy();
      return;
    }
    respond(scriptedResponse);
  }
}

export function errorResponse(
  status: number,
  error: { code: string; maybeApplied?: boolean },
  headers: Readonly<Record<string, string>> = {},
): ScriptedResponse {
  const body = JSON.stringify({ error: { message: `scripted ${error.code}`, requestId: "r-1", ...error } });
  return { status, headers: { "Content-Type": "application/json", ...headers }, body };
}

export const written: ScriptedResponse = { status: 204, headers: { "X-Dynamo-Context": "after-write" } };

export function oneValue(text: string, context = "after-read"): ScriptedResponse {
  return {
    status: 200,
    headers: {
      "X-Dynamo-Context": context,
      "X-Dynamo-Owners": "2/3",
      "X-Dynamo-Modified": "2026-01-02T03:04:05.678Z",
      "Content-Type": "application/json",
    },
    body: text,
  };
}

export function severalValues(...texts: string[]): ScriptedResponse {
  const siblings = texts.map((text) => ({
    value: Buffer.from(text).toString("base64"),
    contentType: "application/json",
    modified: "2026-01-02T03:04:05.678Z",
  }));
  return {
    status: 300,
    headers: { "X-Dynamo-Context": "of-all", "X-Dynamo-Owners": "2/3", "Content-Type": "application/json" },
    body: JSON.stringify({ siblings }),
  };
}

/** The form of docs/http.md#binary-siblings, with the ETag "2". */
export function binarySiblings(
  texts: readonly string[],
  context = "of-all",
): ScriptedResponse & { body: Buffer } {
  const sized = (lengthBytes: number, bytes: Buffer): Buffer => {
    const length = Buffer.alloc(lengthBytes);
    length.writeUIntBE(bytes.length, 0, lengthBytes);
    return Buffer.concat([length, bytes]);
  };
  const [count, times] = [Buffer.alloc(4), Buffer.alloc(24)];
  count.writeUInt32BE(texts.length);
  times.writeDoubleBE(Date.parse("2026-01-02T03:04:05.678Z"));
  const body = Buffer.concat([
    Buffer.of(2, 3),
    sized(2, Buffer.from('"2"')),
    sized(2, Buffer.from(context)),
    count,
    ...texts.flatMap((text) => [
      sized(2, Buffer.from("application/json")),
      times,
      sized(4, Buffer.from(text)),
    ]),
  ]);
  return { status: 200, headers: { "Content-Type": BINARY_SIBLINGS_TYPE }, body };
}

export function noValue(context = "none"): ScriptedResponse {
  const headers = { "X-Dynamo-Owners": "3/3", "X-Dynamo-Context": context };
  return errorResponse(404, { code: "key_not_found" }, headers);
}
