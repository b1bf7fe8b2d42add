import { once } from "node:events";
import type { Socket } from "node:net";
import { text } from "node:stream/consumers";
import { type ClientOptions, WebSocket } from "ws";
import {
  decodeMessage,
  encodeMessages,
  type Frame,
  FrameType,
  NO_BODY,
  STREAM_PATH,
  STREAM_PROTOCOL,
} from "../../../common/api/stream.ts";
import { until } from "../until.ts";

export const requestFrame = (call: number, head: string, body: string | Uint8Array = NO_BODY): Frame => ({
  type: FrameType.request,
  call,
  head,
  body: Buffer.from(body),
});

export const cancelFrame = (call: number): Frame => ({
  type: FrameType.cancel,
  call,
  head: "",
  body: NO_BODY,
});

/** A stream without any of a client's rules. */
export class RawStream {
  readonly webSocket: WebSocket;
  /** Everything that the node has sent. */
  readonly frames: Frame[] = [];
  readonly closed: Promise<{ status: number; reason: string }>;
  socket!: Socket;
  #lastCall = 1_000_000;

  private constructor(webSocket: WebSocket) {
    this.webSocket = webSocket;
    webSocket.on("upgrade", ({ socket }) => (this.socket = socket));
    webSocket.on("message", (message) => this.frames.push(...decodeMessage(message as Buffer)!));
    webSocket.on("error", () => undefined);
    this.closed = new Promise((resolve) =>
      webSocket.on("close", (status, reason) => resolve({ status, reason: String(reason) })),
    );
  }

  /** Resolves after the first window. A refusal rejects with its status and error code as the message. */
  static async open(
    { port }: { port: number },
    { protocol = STREAM_PROTOCOL, ...options }: ClientOptions = {},
  ): Promise<RawStream> {
    const url = `${options.ca === undefined ? "ws://127.0.0.1" : "wss://localhost"}:${port}${STREAM_PATH}`;
    const stream = new RawStream(new WebSocket(url, protocol, options));
    const refused = once(stream.webSocket, "unexpected-response").then(async ([, response]) => {
      throw new Error(`${response.statusCode} ${JSON.parse(await text(response)).error.code}`);
    });
    await Promise.race([once(stream.webSocket, "message"), refused]);
    return stream;
  }

  get window(): number {
    return this.frames.findLast(({ type }) => type === FrameType.window)!.call;
  }

  has(type: number, call = 0): boolean {
    return this.frames.some((frame) => frame.type === type && frame.call === call);
  }

  send(...frames: Frame[]): void {
    for (const message of encodeMessages(frames)) this.webSocket.send(message);
  }

  call(head: string, body?: string | Uint8Array) {
    this.send(requestFrame(++this.#lastCall, head, body));
    return this.response(this.#lastCall);
  }

  async response(call: number) {
    await until(`the response to call ${call}`, () => this.has(FrameType.response, call));
    const frames = this.frames.filter((frame) => frame.call === call && frame.type !== FrameType.window);
    const [status, ...lines] = frames.at(-1)!.head.split("\n");
    const headers = new Map(lines.map((line) => line.split(/:(.*)/, 2) as [string, string]));
    const body = Buffer.concat(frames.map((frame) => frame.body));
    const code: string | undefined = Number(status) >= 400 ? JSON.parse(String(body)).error.code : undefined;
    return { status: Number(status), headers, body, code };
  }
}
