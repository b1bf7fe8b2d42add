import type { Socket } from "node:net";
import type { Reservation } from "../core/memory-budget.ts";
import {
  checkRights,
  commandFor,
  type CommandGroup,
  describeCommands,
  groupOf,
  isShortWrite,
  keysOf,
  labelOf,
  UNSERVED,
} from "./commands/table.ts";
import { Keys, LongAnswer, type NodeBehind } from "./keyspace.ts";
import { type Asked, KeyCommands, Transaction } from "./pipeline.ts";
import {
  BUFFER_BYTES,
  CLIENT_LIMITS,
  CommandReader,
  encodePush,
  encodeReply,
  ProtocolError,
  RedisError,
  type Reply,
  STRANGER_LIMITS,
} from "./resp.ts";
import { BEFORE_SIGN_IN, checkTalk, isSmallTalk, Session, type SessionDeps } from "./session.ts";

/** One Redis client connection: reading commands, transactions, ordered replies and flow control. */


/** Events from the Redis listener, for metrics and logs. */
export interface RedisObserver {
  /** `result` is "ok", or the error code in lowercase. */
  answered(command: string, outcome: string, durationMs: number, group: CommandGroup): void;
  /** A client sent a valid Redis command that is not supported. */
  askedInVain(command: string, client: string): void;
  connectionRefused(code: string): void;
  /** A command threw something other than a RedisError. This is a bug. */
  commandFailed(error: unknown, command: string): void;
}

export interface ConnectionDeps extends SessionDeps {
  readonly node: NodeBehind;
  readonly observer: RedisObserver;
  readonly turns: CommandTurns;
  /** Called when a command fails with LOADING. */
  readonly onLoading: () => void;
}

/** Reading pauses while more than this many reply bytes are unflushed. */
const MAX_UNTAKEN_BYTES = 1024 * 1024;

/** The estimated memory overhead of a reply until it is flushed. */
const ANSWER_BYTES = 512;
/** An incomplete command is charged to the memory budget once it exceeds this size. */
const MAX_UNCOUNTED_BYTES = 16 * 1024;

/** A single-key command always finishes within this time, so anything slower is long-running. */
const LONG_MS = 2_500;

/** Inside MULTI, these run immediately. Other commands are queued until EXEC. */
const ENDS_TRANSACTION: ReadonlySet<string> = new Set(["QUIT", "RESET"]);

type Reservations = Pick<Reservation, "release">[];

interface Answer {
  parts: readonly (string | Uint8Array)[] | undefined;
  readonly sinceMs: number;
  /** The size of its command. Undefined for a push message. */
  readonly askedBytes: number | undefined;
  readonly release: () => void;
}

/** Runs a client's commands concurrently where possible, and sends their replies in order. */
export class RedisConnection {
  readonly session: Session;
  readonly #socket: Socket;
  readonly #parts: ConnectionDeps;
  #reader = new CommandReader();
  readonly #commands = new KeyCommands();
  readonly #window = new CommandWindow();
  readonly #stranger = new StrangerBounds();
  readonly #pace: ReadingPace;
  readonly #answers: Answer[] = [];
  /** The commands queued since MULTI. */
  #transaction: Transaction | undefined;
  /** The connection closes as soon as nothing is in flight, and is served normally until then. */
  #isEnding = false;
  /** No more commands are read, because the client sent QUIT or its input is malformed. */
  #isOver = false;
  /** The memory reservation for the incomplete command. */
  #unfinished: Reservation | undefined;
  #unfinishedSinceMs = Infinity;
  /** The last time at which all replies had been flushed. */
  #tookMs = performance.now();
  /** When the last command arrived while the client was authenticated. Initially, when it connected. */
  heardMs = performance.now();

  constructor(socket: Socket, id: number, parts: ConnectionDeps) {
    this.#socket = socket;
    this.#parts = parts;
    this.#pace = new ReadingPace(parts, this.#goOn);
    this.session = new Session(id, parts);
    socket.on("data", (piece) => this.#receive(piece));
    socket.on("drain", () => this.#goOn());
    socket.on("end", () => this.end());
    socket.on("close", () => {
      this.#unfinished?.release();
      this.#commands.abandon();
    });
  }

  get isIdle(): boolean {
    return this.#answers.length === 0 && this.#socket.writableLength === 0;
  }

  /**
   * The time since which the node has been waiting for the client to read a reply, complete a command or
   * close its side. Infinity if it is not waiting for the client.
   */
  get awaitedSinceMs(): number {
    if (this.#socket.writableLength > 0 || this.#socket.writableEnded) return this.#tookMs;
    return this.#isCrowded ? Infinity : this.#unfinishedSinceMs;
  }

  /** Closes the connection once every received command has its reply. */
  end(): void {
    this.#isEnding = true;
    this.#goOn();
  }

  /** Sends MOVING, which asks the client to reconnect. The client is still served until it disconnects. */
  sendAway(message: readonly Reply[]): void {
    this.session.askedForMovingMs = Infinity;
    this.#push(message);
  }

  /**
   * Sends a push message during a long-running command. redis-py 8 times out after 5 s without data and
   * resends the command, so a long flush would never complete. Only redis-py gets the message, because it is
   * known to ignore unknown push messages.
   */
  showLife(nowMs: number): void {
    const { knowsPushes, library } = this.session;
    const isLong = nowMs - (this.#answers[0]?.sinceMs ?? nowMs) > LONG_MS;
    if (isLong && knowsPushes && library.startsWith("redis-py")) this.#push([Buffer.from("WORKING")]);
  }

  /** A push message is sent ahead of pending replies. */
  #push(message: readonly Reply[]): void {
    if (this.#isOver || this.session.version !== 3) return;
    const parts = encodePush(message);
    this.#answers.unshift({ parts, sinceMs: Infinity, askedBytes: undefined, release: () => undefined });
    this.#send();
  }

  #receive(piece: Buffer): void {
    if (this.#isOver) return;
    this.#reader.add(piece);
    this.#goOn();
  }

  /**
   * Starts as many buffered commands as the limits allow, then pauses, resumes or closes the socket
   * accordingly.
   */
  readonly #goOn = (): void => {
    if (this.#socket.destroyed) return;
    this.#noteIfAllTaken();
    let hasMore = !this.#isOver;
    // An unauthenticated client is never deferred. It may send only a few commands, and must not make the
    // node buffer more.
    const mayWait = hasMore && this.#reader.heldBytes > 0 && this.isWelcome;
    if (hasMore && !this.#isCrowded && (!mayWait || this.#pace.mayTake(this.#socket.writableLength))) {
      while (hasMore && !this.#isCrowded) hasMore = this.#takeNext();
      // The window must not separate a write from the EXPIRE that follows it.
      if (hasMore && this.#commands.awaitsExpire) hasMore = this.#takeNext();
    }
    const hasRoom = this.#countUnfinished();
    if (hasMore || !hasRoom) this.#socket.pause();
    else this.#socket.resume();
    if (hasMore || this.#answers.length > 0 || !this.#mayClose) return;
    this.#isOver = true;
    this.#socket.end();
  };

  #noteIfAllTaken(): void {
    if (this.#socket.writableLength === 0 && !this.#socket.writableEnded) this.#tookMs = performance.now();
  }

  /** An incomplete command delays closing, unless the client has closed its side. */
  get #mayClose(): boolean {
    const isBetween = this.#reader.heldBytes === 0 && this.#transaction === undefined;
    return this.#isOver || (this.#isEnding && (isBetween || this.#socket.readableEnded));
  }

  /** Starts the next buffered command. Returns whether another one may follow. */
  #takeNext(): boolean {
    const { isWelcome } = this;
    this.#reader.limits = isWelcome ? CLIENT_LIMITS : STRANGER_LIMITS;
    try {
      const command = this.#reader.next();
      if (!isWelcome) this.#stranger.heard(command !== undefined, this.#reader.heldBytes);
      if (command === undefined) return false;
      if (isWelcome) this.#stranger.reset();
      if (this.#queuedBytes === 0) this.#unfinishedSinceMs = Infinity;
      // Unauthenticated commands are not activity, so such clients can neither stay connected nor displace
      // idle users.
      if (isWelcome) this.heardMs = performance.now();
      this.#take({ name: command[0]!.toString("latin1").toUpperCase(), args: command.slice(1) });
    } catch (error) {
      if (!(error instanceof ProtocolError)) throw error;
      this.#isOver = true;
      this.#reader = new CommandReader();
      this.#parts.observer.connectionRefused("protocol");
      this.#answer(Promise.resolve(new RedisError("ERR", `Protocol error: ${error.message}`)), "");
    }
    return !this.#isOver;
  }

  get #isCrowded(): boolean {
    return this.#window.isFull || this.#socket.writableLength > MAX_UNTAKEN_BYTES;
  }

  /**
   * A large transaction counts as an incomplete command. A small one is exempt, because a person may be
   * typing it.
   */
  get #queuedBytes(): number {
    const bytes = this.#transaction?.heldBytes ?? 0;
    return bytes > MAX_UNCOUNTED_BYTES ? bytes : 0;
  }

  /** Charges incomplete input to the memory budget. Returns whether there is capacity for more. */
  #countUnfinished(): boolean {
    this.#unfinished?.release();
    this.#unfinished = undefined;
    const heldBytes = this.#isOver ? 0 : this.#reader.heldBytes + this.#queuedBytes;
    if (heldBytes === 0) this.#unfinishedSinceMs = Infinity;
    else if (this.#unfinishedSinceMs === Infinity) this.#unfinishedSinceMs = performance.now();
    if (heldBytes <= MAX_UNCOUNTED_BYTES) return true;
    this.#unfinished = this.#parts.node.admission.openReservation();
    this.#unfinished.grow(heldBytes);
    if (this.#unfinished.isOver) this.#pace.lookForRoom();
    return !this.#unfinished.isOver;
  }

  /**
   * Starts a command with the current user, database and protocol version, which later commands may change.
   */
  #take(asked: Asked): void {
    const own = this.#parts.node.admission.openReservation();
    const queuedBytes = asked.name === "EXEC" ? this.#queuedBytes : 0;
    const askedBytes = asked.args.reduce((sum, { length }) => sum + length + BUFFER_BYTES, queuedBytes);
    own.grow(askedBytes + ANSWER_BYTES);
    this.#window.enter(askedBytes);
    const footprints: Reservations = [own];
    let reply;
    try {
      reply = this.#run(asked, footprints);
      // Other replies are either short or already charged when their values are read.
      if (asked.name === "COMMAND") own.grow(Array.isArray(reply) ? reply.length * ANSWER_BYTES : 0);
    } catch (error) {
      reply = this.#errorOf(error, asked.name);
    }
    this.#answer(Promise.resolve(reply), asked.name, askedBytes, () => {
      for (const each of footprints) each.release();
    });
    if (asked.name === "RESET") this.#transaction = undefined;
    if (asked.name === "QUIT") this.#isOver = true;
  }

  /** Whether the client is authenticated, or allowed in anonymously. */
  get isWelcome(): boolean {
    try {
      return this.session.caller() !== undefined;
    } catch {
      return false;
    }
  }

  #run(asked: Asked, footprints: Reservations): Reply | Promise<Reply> {
    const { name } = asked;
    if (!BEFORE_SIGN_IN.has(name)) this.session.letIn();
    if (name === "MULTI") return this.#begin();
    if (name === "EXEC") return this.#execute(footprints);
    if (name === "DISCARD") return this.#discard();
    if (this.#transaction !== undefined && !ENDS_TRANSACTION.has(name))
      return this.#queue(asked, this.#transaction);
    return this.#runAlone(asked, footprints);
  }

  /** Must not await anything before the command is enqueued, or commands could be reordered. */
  #runAlone({ name, args }: Asked, footprints: Reservations, whole?: LongAnswer): Reply | Promise<Reply> {
    if (name === "COMMAND") return describeCommands(args);
    const said = this.session.answer(name, args);
    if (said !== undefined) return said;
    const command = commandFor(name, args);
    const { database } = this.session;
    const caller = this.session.caller();
    checkRights(command, args, { caller, database });
    const keys = new Keys(this.#parts.node, database, caller?.name ?? "");
    footprints.push(keys);
    const named = keysOf(command, args);
    const places = named === "all" ? named : named.map((key) => `${database} ${key.toString("latin1")}`);
    this.#window.endsWithWrite = whole === undefined && isShortWrite(command, args, named);
    return this.#commands.run({ command, args, keys, places }, whole);
  }

  #begin(): Reply {
    if (this.#transaction !== undefined) throw new RedisError("ERR", "MULTI calls can not be nested");
    this.#transaction = new Transaction();
    return "OK";
  }

  #queue(asked: Asked, transaction: Transaction): Reply {
    try {
      // Its reply is a hundred times the size of the command, and would not be charged to the memory budget.
      if (asked.name === "COMMAND") throw new RedisError("UNSUPPORTED", "COMMAND is not served in a MULTI");
      if (isSmallTalk(asked.name)) checkTalk(asked.name, asked.args);
      else commandFor(asked.name, asked.args);
    } catch (error) {
      transaction.break();
      throw error;
    }
    transaction.add(asked);
    return "QUEUED";
  }

  #discard(): Reply {
    if (this.#transaction === undefined) throw new RedisError("ERR", "DISCARD without MULTI");
    this.#transaction = undefined;
    return "OK";
  }

  /**
   * EXEC runs like a pipeline: other clients see intermediate states, and an error does not stop later
   * commands.
   */
  async #execute(footprints: Reservations): Promise<Reply> {
    const waited = this.#transaction;
    this.#transaction = undefined;
    if (waited === undefined) throw new RedisError("ERR", "EXEC without MULTI");
    const whole = new LongAnswer();
    const replies = waited.commands().map(async (asked) => this.#runAlone(asked, footprints, whole));
    return Promise.all(replies.map((reply) => reply.catch((error: unknown) => this.#errorOf(error, "EXEC"))));
  }

  #answer(reply: Promise<Reply>, name: string, askedBytes?: number, release = (): void => undefined): void {
    const startMs = performance.now();
    const { version } = this.session;
    const answer: Answer = { parts: undefined, sinceMs: startMs, askedBytes, release };
    this.#answers.push(answer);
    const say = (said: Reply): void => {
      // An error inside a transaction counts as a failure of the EXEC.
      const failure = name === "EXEC" && Array.isArray(said) ? (said as Reply[]).find(isError) : said;
      const outcome = isError(failure) ? failure.code.toLowerCase() : "ok";
      this.#parts.observer.answered(labelOf(name), outcome, performance.now() - startMs, groupOf(name));
      if (outcome === "unsupported" && UNSERVED.has(name))
        this.#parts.observer.askedInVain(name, this.session.description);
      answer.parts = encodeReply(said, version);
      if (outcome === "loading") this.#parts.onLoading();
      this.#send();
    };
    void reply.then(say, (error: unknown) => say(this.#errorOf(error, name)));
  }

  #errorOf(error: unknown, name: string): RedisError {
    if (error instanceof RedisError) return error;
    this.#parts.observer.commandFailed(error, name);
    return new RedisError(
      "FAILED",
      "this command failed because of a bug in the node: its log has the reason",
    );
  }

  /**
   * Sends the completed replies at the head of the queue. Their memory stays reserved until they are flushed.
   */
  #send(): void {
    const socket = this.#socket;
    // The node's own processing time must not count against the client.
    this.#noteIfAllTaken();
    const hasSeveral = this.#answers.length > 1 || (this.#answers[0]?.parts?.length ?? 0) > 1;
    if (hasSeveral && socket.writableCorked === 0) {
      // One group commit completes many commands, so send their replies in one packet.
      socket.cork();
      process.nextTick(() => socket.uncork());
    }
    for (let first = this.#answers[0]; first?.parts !== undefined; first = this.#answers[0]) {
      this.#answers.shift();
      if (first.askedBytes !== undefined)
        this.#window.leave(first.askedBytes, performance.now() - first.sinceMs);
      if (socket.destroyed) first.release();
      else writeAll(socket, first.parts, first.release);
    }
    this.#goOn();
  }
}

function isError(reply: Reply | undefined): reply is RedisError {
  return reply instanceof RedisError;
}

/** `onFlushed` is called when everything has been flushed to the kernel, or the connection has closed. */
function writeAll(socket: Socket, parts: readonly (string | Uint8Array)[], left: () => void): void {
  const last = parts.length - 1;
  for (const [at, part] of parts.entries()) {
    const done = at === last ? left : undefined;
    if (typeof part === "string") socket.write(part, "latin1", done);
    else socket.write(part, done);
  }
}

const MAX_COMMANDS = 64;
/**
 * The largest window for a run of fast writes, which use less CPU each when they share a group commit. On a
 * busy node, additional writes would only wait until they time out.
 */
const MAX_WRITES = 256;
/** A quarter of a command's timeout (keyspace.ts). */
const QUICK_MS = 200;
/**
 * The limit on argument bytes in flight. Without it, a pipeline of large values would use up the memory that
 * its own writes need.
 */
const MAX_BYTES = 2 * 1024 * 1024;

/** Limits the in-flight commands of one connection. The socket is not read while the window is full. */
export class CommandWindow {
  /** Adjusted by AIMD: each fast reply adds one, and a slow reply halves it. */
  #maxWrites = MAX_COMMANDS;
  #commands = 0;
  #bytes = 0;
  /** Whether the last command writes a single key and has a short reply. */
  endsWithWrite = false;

  get isFull(): boolean {
    return (
      this.#bytes >= MAX_BYTES || this.#commands >= (this.endsWithWrite ? this.#maxWrites : MAX_COMMANDS)
    );
  }

  enter(bytes: number): void {
    this.#commands += 1;
    this.#bytes += bytes;
    this.endsWithWrite = false;
  }

  leave(bytes: number, tookMs: number): void {
    const maxWrites = tookMs < QUICK_MS ? this.#maxWrites + 1 : this.#maxWrites / 2;
    this.#maxWrites = Math.max(MAX_COMMANDS, Math.min(MAX_WRITES, maxWrites));
    this.#commands -= 1;
    this.#bytes -= bytes;
  }
}

const ROOM_AGAIN_MS = 20;

interface PaceDeps {
  readonly turns: CommandTurns;
  readonly node: Pick<NodeBehind, "admission">;
}

/** Defers reading from one connection until it has a time slice and memory is available. */
class ReadingPace {
  readonly #parts: PaceDeps;
  readonly #goOn: () => void;
  #looksForRoom = false;

  /** `resume` is called when a wait ends. */
  constructor(parts: PaceDeps, goOn: () => void) {
    this.#parts = parts;
    this.#goOn = goOn;
  }

  /**
   * Under memory pressure, a client must read its pending replies before more of its commands are started.
   */
  mayTake(untakenBytes: number): boolean {
    const mustTakeFirst = untakenBytes > 0 && this.#parts.node.admission.isTight;
    if (mustTakeFirst) this.lookForRoom();
    return !mustTakeFirst && this.#parts.turns.mayTake(this.#goOn);
  }

  lookForRoom(): void {
    if (this.#looksForRoom) return;
    this.#looksForRoom = true;
    setTimeout(() => {
      this.#looksForRoom = false;
      this.#goOn();
    }, ROOM_AGAIN_MS).unref();
  }
}

/** The approximate time per event loop iteration for commands and their replies. */
const MAX_TURN_MS = 10;

/**
 * Shares event loop time fairly among Redis connections. Commands such as PING complete without I/O, so a
 * long pipeline of them would run in a single iteration and starve other clients for seconds. Once the time
 * slice is used up, connections wait and are resumed in FIFO order.
 */
export class CommandTurns {
  readonly #waiting = new Set<() => void>();
  /** Undefined until the first call in this event loop iteration. */
  #endMs: number | undefined;

  /** Whether a connection may start commands now. If not, `resume` is called once, in a later iteration. */
  mayTake(goOn: () => void): boolean {
    if (this.#waiting.has(goOn)) return false;
    if (!this.#isOver()) return true;
    this.#waiting.add(goOn);
    return false;
  }

  #isOver(): boolean {
    if (this.#endMs !== undefined) return performance.now() >= this.#endMs;
    this.#endMs = performance.now() + MAX_TURN_MS;
    setImmediate(this.#begin);
    return false;
  }

  readonly #begin = (): void => {
    this.#endMs = undefined;
    for (const goOn of this.#waiting) {
      if (this.#isOver()) return;
      this.#waiting.delete(goOn);
      goOn();
    }
  };
}

/** Clients authenticate within their first few commands. Allowing more would only cost time and memory. */
const MAX_UNAUTHENTICATED_COMMANDS = 32;
/** Enough for the largest unauthenticated command, unless it arrives in thousands of chunks. */
const MAX_HELD_BYTES = 2 * STRANGER_LIMITS.maxBytes;

/** Limits how much a connection may send before it authenticates. */
class StrangerBounds {
  #commands = 0;

  /** `bufferedBytes` is the memory used by incomplete input. Throws ProtocolError if a limit is exceeded. */
  heard(hasCommand: boolean, heldBytes: number): void {
    const isTooMuch = hasCommand
      ? ++this.#commands > MAX_UNAUTHENTICATED_COMMANDS
      : heldBytes > MAX_HELD_BYTES;
    if (isTooMuch) throw new ProtocolError("too much without a user: send AUTH USER PASSWORD first");
  }

  /** Called once the client has authenticated. */
  reset(): void {
    this.#commands = 0;
  }
}
