import { once } from "node:events";
import net from "node:net";
import type { Socket } from "node:net";
import { ScriptCache } from "../../../node/redis/scripts/cache.ts";
import { RedisServer } from "../../../node/redis/server.ts";
import type { TestCertificate } from "../certificates.ts";
import { HttpHarness, serverTls } from "./http-harness.ts";

/** A Redis listener and an HTTP client port on the loopback address, which share one in-memory cluster. */
export class RedisHarness {
  readonly http: HttpHarness;
  readonly server: RedisServer;
  readonly observed: string[] = [];
  /** The commands that `dynamokv doctor` would list. */
  readonly refused: string[] = [];
  readonly #clients: RedisSocket[] = [];
  #port = 0;
  isIsolated = false;
  onReply = (): void => undefined;

  constructor(
    options: {
      maxInflightBytes?: number;
      maxConnections?: number;
      address?: string;
      keyTimeoutMs?: number;
      hasScripts?: boolean;
    } = {},
  ) {
    this.http = new HttpHarness({}, options);
    const nowMs = (): number => this.http.nowMs;
    this.server = new RedisServer({
      node: {
        executor: this.http.executor,
        scripts:
          options.hasScripts === false
            ? undefined
            : new ScriptCache({ peers: () => [], query: () => Promise.resolve(undefined), timeoutScale: 1 }),
        checkQuota: () => undefined,
        admission: this.http.admission,
        ownerQuorums: () => ({ pr: 2, pw: 2 }),
        lookups: { hits: 0, misses: 0 },
        maxValueBytes: 1024 * 1024,
        keyTimeoutMs: options.keyTimeoutMs ?? 800,
        scanTimeoutMs: 10_000,
        timeoutScale: 1,
        nowMs,
      },
      authenticator: this.http.authenticator,
      hasRing: () => true,
      nowMs,
      address: options.address,
      isIsolated: () => this.isIsolated,
      observer: {
        replied: (command, result) => {
          this.observed.push(`${command} ${result}`);
          this.onReply();
        },
        unsupportedCommand: (command) => this.refused.push(command),
        connectionRejected: (code) => this.observed.push(`rejected ${code}`),
        commandFailed: (error) => this.observed.push(`failed ${String(error)}`),
      },
      maxConnections: options.maxConnections ?? 100,
    });
  }

  /** The operations of each conditional write, such as "put expire". */
  get conditionalWrites(): string[] {
    return this.http.service.conditionals.map(({ operations }) =>
      operations.map(({ kind }) => kind).join(" "),
    );
  }

  get port(): number {
    return this.#port;
  }

  get inflightBytes(): number {
    return this.http.admission.load().inflightBytes;
  }

  async start(certificate?: TestCertificate): Promise<void> {
    await this.http.start();
    this.#port = await this.server.start({
      host: "127.0.0.1",
      port: 0,
      tls: certificate && serverTls(certificate),
      allowPlaintext: true,
    });
  }

  async stop(): Promise<void> {
    for (const client of this.#clients) client.socket.destroy();
    await this.server.stop(200);
    await this.http.stop();
  }

  /** `wrap` can add TLS to the socket. */
  async connect(wrap: (socket: Socket) => Socket = (socket) => socket): Promise<RedisSocket> {
    const socket = net.connect({ port: this.#port, host: "127.0.0.1", allowHalfOpen: true });
    await once(socket, "connect");
    const client = new RedisSocket(wrap(socket));
    this.#clients.push(client);
    return client;
  }
}

/** A raw client that can send anything. */
export class RedisSocket {
  readonly socket: Socket;
  /** Everything received so far. */
  text = "";
  isClosed = false;

  constructor(socket: Socket) {
    this.socket = socket;
    socket.on("data", (chunk) => (this.text += chunk.toString("latin1")));
    socket.on("error", () => undefined);
    for (const event of ["end", "close"]) socket.on(event, () => (this.isClosed = true));
  }

  send(...commands: readonly (readonly (string | Buffer)[])[]): void {
    this.socket.write(Buffer.concat(commands.map(encodeCommand)));
  }
}

export function encodeCommand(command: readonly (string | Buffer)[]): Buffer {
  const parts = command.map((each) => Buffer.from(each));
  const bytes = parts.flatMap((each) => [Buffer.from(`$${each.length}\r\n`), each, Buffer.from("\r\n")]);
  return Buffer.concat([Buffer.from(`*${command.length}\r\n`), ...bytes]);
}
