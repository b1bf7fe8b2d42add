import http from "node:http";
import type { Socket } from "node:net";
import { type WebSocket, WebSocketServer } from "ws";
import {
  decodeMessage,
  encodeMessages,
  type Frame,
  FrameType,
  MAX_FRAME_BODY_BYTES,
  MAX_MESSAGE_BYTES,
  NO_BODY,
  STREAM_PATH,
  STREAM_PROTOCOL,
} from "../../../common/api/stream.ts";

/** The node's side of streams (docs/http.md#streams), for servers whose responses are scripted. */

export interface ScriptedResponse {
  readonly status: number;
  readonly headers?: Readonly<Record<string, string>>;
  readonly body?: string | Uint8Array;
}

const FORBIDDEN_HEADERS = ["host", "authorization", "content-length", "transfer-encoding", "expect"];

/** Accepts the streams of one HTTP server. */
export class ScriptedStreams {
  /** Every request for a stream, whatever its answer. */
  readonly upgrades: http.IncomingMessage[] = [];
  readonly accepted: ScriptedStream[] = [];
  /** Decides on an upgrade: undefined accepts it, and a text is sent as it is. */
  answer: (upgrade: http.IncomingMessage) => ScriptedResponse | string | undefined = () => undefined;
  #window = 1_024;

  constructor(server: http.Server, serve: (call: StreamCall) => void) {
    const webSockets = new WebSocketServer({
      noServer: true,
      maxPayload: MAX_MESSAGE_BYTES,
      handleProtocols: (offered) => offered.has(STREAM_PROTOCOL) && STREAM_PROTOCOL,
    });
    server.on("upgrade", (upgrade: http.IncomingMessage, socket: Socket, head: Buffer) => {
      socket.on("error", () => undefined);
      this.upgrades.push(upgrade);
      const isValid = upgrade.url!.endsWith(STREAM_PATH) && upgrade.headers.origin === undefined;
      const answer = isValid ? this.answer(upgrade) : { status: 403 };
      if (typeof answer === "string")
        return void socket
          .on("end", () => socket.end())
          .resume()
          .write(answer);
      if (answer !== undefined) return refuse(upgrade, socket, answer);
      webSockets.handleUpgrade(upgrade, socket, head, (webSocket) => {
        const stream = new ScriptedStream(webSocket, upgrade, serve);
        this.accepted.push(stream);
        stream.send({ type: FrameType.window, call: this.#window });
      });
    });
  }

  /** Sets the window of all present and future streams. */
  grant(window: number): void {
    this.#window = window;
    for (const stream of this.accepted) stream.send({ type: FrameType.window, call: window });
  }

  /** An HTTP server's `closeAllConnections` does not reach these. */
  closeAll(): void {
    for (const { socket } of this.upgrades) socket.destroy();
  }
}

function refuse(upgrade: http.IncomingMessage, socket: Socket, answer: ScriptedResponse): void {
  const response = new http.ServerResponse(upgrade);
  response.shouldKeepAlive = false;
  response.assignSocket(socket);
  response.once("finish", () => socket.resume().end());
  response.writeHead(answer.status, answer.headers).end(answer.body);
}

export class ScriptedStream {
  readonly webSocket: WebSocket;
  readonly upgrade: http.IncomingMessage;
  /** The calls that have neither a response nor a confirmed cancellation, by number. */
  readonly open = new Map<number, StreamCall>();
  /** Whether the client has ended the stream in any way. */
  isEnded = false;
  isReset = false;

  constructor(webSocket: WebSocket, upgrade: http.IncomingMessage, serve: (call: StreamCall) => void) {
    this.webSocket = webSocket;
    this.upgrade = upgrade;
    const { socket } = upgrade;
    // `ws` would close the socket at a FIN or at the end of TLS, and so hide a reset that follows.
    socket.removeAllListeners("end").on("end", () => {
      this.isEnded = true;
      if (this.open.size === 0) socket.end();
    });
    socket.on("error", () => (this.isReset = true)).on("close", () => (this.isEnded = true));
    webSocket.on("error", () => undefined);
    webSocket.on("message", (message: Buffer) => {
      for (const frame of decodeMessage(message)!) this.#receive(frame, serve);
    });
  }

  send(...frames: readonly (Pick<Frame, "type"> & Partial<Frame>)[]): void {
    const whole = frames.map((frame) => ({ call: 0, head: "", body: NO_BODY, ...frame }));
    for (const message of encodeMessages(whole)) this.webSocket.send(message);
  }

  #receive(frame: Frame, serve: (call: StreamCall) => void): void {
    if (frame.type === FrameType.cancel) {
      const call = this.open.get(frame.call);
      if (call === undefined) return;
      call.isCanceled = true;
      if (call.confirmsCancel) call.confirmCancel();
      return;
    }
    const problem = this.#problemWith(frame);
    const call = new StreamCall(this, frame);
    this.open.set(frame.call, call);
    if (problem === undefined) return serve(call);
    call.respond({ status: 400, body: JSON.stringify({ error: { code: "bad_frame", message: problem } }) });
  }

  #problemWith({ type, call, head, body }: Frame): string | undefined {
    const [first = "", ...headers] = head.split("\n");
    if (type !== FrameType.request) return `a frame of type ${type}`;
    if (this.open.has(call)) return `call ${call} is open`;
    if (body.length > MAX_FRAME_BODY_BYTES) return "the body is too long for a stream";
    if (!/^[A-Z]+ \/v1\/\S+$/.test(first) || /[?&]wait_ms=/.test(first)) return `the request ${first}`;
    if (new Set(headers.map((line) => line.split(":")[0])).size < headers.length) return "a repeated header";
    const isBad = (line: string): boolean =>
      !/^[^A-Z: ]+:(?! )/.test(line) || FORBIDDEN_HEADERS.includes(line.split(":")[0]!);
    return headers.filter((line) => isBad(line)).map((line) => `the header ${line.split(":")[0]}`)[0];
  }
}

/** A request on a stream. Its target and headers are those that it would have had as a plain request. */
export class StreamCall {
  readonly stream: ScriptedStream;
  readonly number: number;
  readonly method: string;
  readonly target: string;
  readonly headers: http.IncomingHttpHeaders = {};
  readonly body: Buffer;
  /** Whether a cancellation is confirmed as soon as it arrives. */
  confirmsCancel = true;
  isCanceled = false;

  constructor(stream: ScriptedStream, { call, head, body }: Frame) {
    const [first = "", ...lines] = head.split("\n");
    const [method = "", target = ""] = first.split(" ");
    const { url, headers } = stream.upgrade;
    this.stream = stream;
    this.number = call;
    this.method = method;
    this.target = url!.slice(0, -STREAM_PATH.length) + target;
    this.body = Buffer.from(body);
    for (const name of ["host", "authorization"] as const)
      if (name in headers) this.headers[name] = headers[name];
    for (const line of lines)
      this.headers[line.slice(0, line.indexOf(":"))] = line.slice(line.indexOf(":") + 1);
  }

  /** Does nothing if the call has ended. `Connection: close` becomes `go away`. */
  respond({ status, headers = {}, body = "" }: ScriptedResponse): void {
    if (!this.#end()) return;
    const { Connection: connection, "Content-Length": _, ...others } = headers;
    if (connection === "close") this.stream.send({ type: FrameType.goAway });
    let rest = Buffer.from(body);
    for (; rest.length > MAX_FRAME_BODY_BYTES; rest = rest.subarray(MAX_FRAME_BODY_BYTES))
      this.sendPart(rest.subarray(0, MAX_FRAME_BODY_BYTES));
    const lines = Object.entries(others).map(([name, value]) => `\n${name.toLowerCase()}:${value}`);
    this.stream.send({
      type: FrameType.response,
      call: this.number,
      head: status + lines.join(""),
      body: rest,
    });
  }

  sendPart(body: Uint8Array): void {
    this.stream.send({ type: FrameType.part, call: this.number, body });
  }

  confirmCancel(): void {
    if (this.#end()) this.stream.send({ type: FrameType.cancel, call: this.number });
  }

  #end(): boolean {
    return this.stream.open.get(this.number) === this && this.stream.open.delete(this.number);
  }
}
