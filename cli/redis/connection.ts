import { isIP } from "node:net";
import { checkServerIdentity, type ConnectionOptions } from "node:tls";
import { Redis } from "ioredis";
import { scaled } from "../timeout-scale.ts";
import type { RedisAddress } from "./address.ts";

/** A connection to one Redis server. It never reconnects, because a SCAN cursor means nothing after a restart. */

export type Server = Pick<RedisAddress, "host" | "port">;

/** Redis cannot be read in full. If the cause `isTransient`, a new scan may succeed. */
export class SourceError extends Error {
  override readonly name = "SourceError";
  readonly isTransient: boolean;
  /** The first word of Redis's error reply, such as MOVED. Undefined for any other cause. */
  readonly code: string | undefined;
  /** Whether the server has closed a connection that had worked. */
  readonly isDisconnect: boolean;

  constructor(
    message: string,
    cause: { isTransient: boolean; code?: string | undefined; isDisconnect?: boolean },
  ) {
    super(message);
    this.isTransient = cause.isTransient;
    this.code = cause.code;
    this.isDisconnect = cause.isDisconnect ?? false;
  }
}

/** How long a server may be silent while a reply is due. */
const TIMEOUT_MS = 10_000;

/** WRONGTYPE means that the key was replaced after its type was read. */
const TRANSIENT_REPLY = /^(?:ASK|BUSY|CLUSTERDOWN|LOADING|MASTERDOWN|MOVED|TRYAGAIN|WRONGTYPE)\b/;

const CLOSED = /ECONNRESET|EPIPE|Connection is closed/;

const HINTS: readonly (readonly [RegExp, string])[] = [
  [/^NOAUTH/, "put the password in REDISCLI_AUTH or in the URL"],
  [/self.signed|unable to (?:verify|get)/, "pass its CA with --redis-ca-file"],
  [/certificate required/, "pass --redis-cert-file and --redis-key-file"],
  [CLOSED, "if it requires TLS, use rediss://"],
];

export class Connection {
  /** The host and port. */
  readonly name: string;
  readonly #redis: Redis;
  /** The library fails commands only with "Connection is closed", and reports the cause as an event. */
  #failure: Error | undefined;
  #hasReplied = false;

  /** Connects in the background. `address` has the credentials, and is the server that has named this one. */
  constructor({ host, port }: Server, address: RedisAddress) {
    this.name = `${isIP(host) === 6 ? `[${host}]` : host}:${port}`;
    this.#redis = new Redis({
      host,
      port,
      username: address.username,
      password: address.password,
      tls: tlsOptions(host, address),
      protocol: 2,
      retryStrategy: null,
      enableReadyCheck: false,
      disableClientInfo: true,
      disconnectTimeout: 0,
      connectTimeout: scaled(TIMEOUT_MS),
      socketTimeout: scaled(TIMEOUT_MS),
    }).on("error", (error: Error) => (this.#failure ??= error));
  }

  /** Sends the commands as a pipeline. Strings in the replies are Buffers. Rejects with a SourceError. */
  async send(commands: readonly RedisCommand[]): Promise<unknown[]> {
    const replies = await this.settle(commands);
    for (const reply of replies) if (reply instanceof SourceError) throw reply;
    return replies;
  }

  /** Like `send`, but a SourceError takes the place of the reply to each command that fails. */
  async settle(commands: readonly RedisCommand[]): Promise<unknown[]> {
    const pipeline = this.#redis.pipeline();
    for (const [name, ...args] of commands) pipeline.callBuffer(name, args);
    return (await pipeline.exec())!.map(([error, reply]) => {
      if (error !== null) return this.#explain(this.#failure ?? error);
      this.#hasReplied = true;
      return reply;
    });
  }

  /** Like `send`, for one command. */
  async call<Reply = Buffer>(...command: RedisCommand): Promise<Reply> {
    return (await this.send([command]))[0] as Reply;
  }

  /** Like `call`, but returns undefined if the server lacks the command or denies it to this user. */
  async callIfAllowed<Reply = Buffer>(...command: RedisCommand): Promise<Reply | undefined> {
    const [reply] = await this.settle([command]);
    if (!(reply instanceof SourceError)) return reply as Reply;
    if (reply.isTransient) throw reply;
    return undefined;
  }

  close(): void {
    this.#redis.disconnect();
  }

  #explain(error: NodeJS.ErrnoException): SourceError {
    // Redis quotes the arguments of a command that it does not know, which for AUTH are the password.
    const cause = (error.message || String(error.code)).replace(/, with args.*/s, "").replace(/\.?\s*$/, "");
    const isDisconnect = this.#hasReplied && CLOSED.test(cause);
    const hint = isDisconnect ? undefined : HINTS.find(([pattern]) => pattern.test(cause))?.[1];
    const isReply = error.name === "ReplyError";
    return new SourceError(`cannot read Redis at ${this.name}: ${cause}${hint ? `; ${hint}` : ""}`, {
      isTransient: !isReply || TRANSIENT_REPLY.test(cause),
      code: isReply ? cause.split(" ")[0] : undefined,
      isDisconnect,
    });
  }
}

export type RedisCommand = readonly [name: string, ...args: (string | number | Buffer)[]];

/** A Cluster often names its shards by IP address, although their certificate has only the name in the URL. */
function tlsOptions(host: string, address: RedisAddress): ConnectionOptions | undefined {
  return (
    address.tls && {
      ...address.tls,
      servername: [host, address.host].find((each) => isIP(each) === 0),
      checkServerIdentity: (_, certificate) =>
        checkServerIdentity(address.host, certificate) && checkServerIdentity(host, certificate),
    }
  );
}
