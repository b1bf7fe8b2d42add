import { once } from "node:events";
import net from "node:net";
import type { Socket } from "node:net";
import { createSecureContext } from "node:tls";
import { RedisServer } from "../../../../node/redis/server.ts";
import type { TestCertificate } from "../../../certificates.ts";
import { HttpHarness } from "../http/http-harness.ts";
import { failed } from "../http/memory-key-value-service.ts";

/** A Redis listener and an HTTP client port on the loopback address, which share one in-memory store. */
export class RedisHarness {
  readonly http: HttpHarness;
  readonly server: RedisServer;
  readonly observed: string[] = [];
  /** The kind of each conditional write. All of them fail with an unknown result. */
  readonly changes: string[] = [];
  readonly #clients: RedisSocket[] = [];
  #port = 0;
  isCutOff = false;
  onAnswer = (): void => undefined;

  constructor(options: { maxInflightBytes?: number; maxConnections?: number; address?: string } = {}) {
    this.http = new HttpHarness({}, options);
    const nowMs = (): number => this.http.nowMs;
    this.server = new RedisServer({
      node: {
        service: this.http.service,
        change: ({ change }) => {
          this.changes.push(change.kind);
          return Promise.resolve(failed("coordinator_lost", "the store in memory decides nothing", true));
        },
        admission: this.http.admission,
        ownersNeeded: () => ({ pr: 2, pw: 2 }),
        maxValueBytes: 1024 * 1024,
        maxWalkMs: 10_000,
        nowMs,
      },
      signIns: this.http.signIns,
      servesRing: () => true,
      nowMs,
      address: options.address,
      isCutOff: () => this.isCutOff,
      observer: {
        answered: (command, outcome) => {
          this.observed.push(`${command} ${outcome}`);
          this.onAnswer();
        },
        askedInVain: (command) => this.observed.push(`unserved ${command}`),
        connectionRefused: (code) => this.observed.push(`refused ${code}`),
        commandFailed: (error) => this.observed.push(`failed ${String(error)}`),
      },
      maxConnections: options.maxConnections ?? 100,
    });
  }

  get port(): number {
    return this.#port;
  }

  get heldBytes(): number {
    return this.http.admission.load().heldBytes;
  }

  async start(certificate?: TestCertificate): Promise<void> {
    await this.http.start();
    this.#port = await this.server.start({
      host: "127.0.0.1",
      port: 0,
      certificate: certificate && { context: createSecureContext(certificate) },
      isPlainAllowed: true,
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
    socket.on("data", (piece) => (this.text += piece.toString("latin1")));
    socket.on("error", () => undefined);
    for (const event of ["end", "close"]) socket.on(event, () => (this.isClosed = true));
  }

  send(...commands: readonly (readonly (string | Buffer)[])[]): void {
    this.socket.write(Buffer.concat(commands.map(encoded)));
  }
}

export function encoded(command: readonly (string | Buffer)[]): Buffer {
  const parts = command.map((each) => Buffer.from(each));
  const bytes = parts.flatMap((each) => [Buffer.from(`$${each.length}\r\n`), each, Buffer.from("\r\n")]);
  return Buffer.concat([Buffer.from(`*${command.length}\r\n`), ...bytes]);
}
