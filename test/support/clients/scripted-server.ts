import http from "node:http";
import https from "node:https";
import type { AddressInfo, Socket } from "node:net";
import type { TestCertificate } from "../certificates.ts";

/** A real HTTP server on loopback that returns scripted responses and records the requests. */

export interface RecordedRequest {
  readonly method: string;
  readonly target: string;
  readonly headers: http.IncomingHttpHeaders;
  readonly body: Buffer;
  readonly socket: Socket;
  /** The same as `socket`, or the one below it with TLS. */
  readonly tcp: Socket;
}

export interface ScriptedResponse {
  readonly status: number;
  readonly headers?: Readonly<Record<string, string>>;
  readonly body?: string | Uint8Array;
}

/** "no_response" never responds; "hang_up" reads the request and then closes the connection. */
export type Script = (
  request: RecordedRequest,
  count: number,
) => ScriptedResponse | Promise<ScriptedResponse> | "no_response" | "hang_up";

export class ScriptedServer {
  readonly requests: RecordedRequest[] = [];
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

  private constructor(server: http.Server) {
    this.#server = server;
  }

  /** With an `identity`, it serves TLS. */
  static async start(script: Script, identity?: TestCertificate): Promise<ScriptedServer> {
    const server = identity ? https.createServer({ ...identity, allowHalfOpen: true }) : http.createServer();
    Object.assign(server, { httpAllowHalfOpen: true });
    const scripted = new ScriptedServer(server);
    server.on("connection", (tcp: Socket) => {
      scripted.connections += 1;
      scripted.#tcpByPort.set(tcp.remotePort, tcp);
    });
    server.on("request", (request, response) => void scripted.#serve(request, response, script));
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
    // That leaves a connection whose TLS handshake has failed, for which `close` would wait forever.
    for (const tcp of this.#tcpByPort.values()) tcp.destroy();
    await new Promise((resolve) => this.#server.close(resolve));
  }

  async #serve(request: http.IncomingMessage, response: http.ServerResponse, script: Script): Promise<void> {
    const tcp = this.#tcpByPort.get(request.socket.remotePort)!;
    const chunks: Buffer[] = [];
    for await (const chunk of request as AsyncIterable<Buffer>) chunks.push(chunk);
    const { method = "", url: target = "", headers } = request;
    if (method === "HEAD" && target.endsWith("/v1/time")) {
      await this.onProbe?.(request.socket.remotePort!);
      if (this.answersProbes) response.writeHead(200, { "Content-Length": 0 }).end();
      return;
    }
    if (target.includes("/v1/time?") && !("x-dynamo-request-id" in headers)) {
      response.writeHead(200, { "X-Dynamo-Time-Ms": this.nowMs() }).end();
      return;
    }
    const recorded = { method, target, headers, body: Buffer.concat(chunks), socket: request.socket, tcp };
    this.requests.push(recorded);
    const scriptedResponse = await script(recorded, this.requests.length);
    if (scriptedResponse === "no_response") return;
    if (scriptedResponse === "hang_up") {
      request.socket.destroy();
      return;
    }
    response.writeHead(scriptedResponse.status, scriptedResponse.headers).end(scriptedResponse.body);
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

export function noValue(context = "none"): ScriptedResponse {
  const headers = { "X-Dynamo-Owners": "3/3", "X-Dynamo-Context": context };
  return errorResponse(404, { code: "key_not_found" }, headers);
}
