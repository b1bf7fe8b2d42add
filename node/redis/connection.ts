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

/** What the door tells metrics and logs. */
export interface RedisObserver {
  /** `outcome`: "ok", or the code of the error in small letters. */
  answered(command: string, outcome: string, durationMs: number, group: CommandGroup): void;
  /** A client wants a command of Redis that is not served. */
  askedInVain(command: string, client: string): void;
  connectionRefused(code: string): void;
  /** A command threw an error that is no answer. This is a bug. */
  commandFailed(error: unknown, command: string): void;
}

export interface ConnectionDeps extends SessionDeps {
  readonly node: NodeBehind;
  readonly observer: RedisObserver;
  readonly turns: CommandTurns;
  /** A command had no answer in time. */
  readonly onLoading: () => void;
}

/** Bytes of answers that the client has not taken yet. If there are more, it is not read. */
const MAX_UNTAKEN_BYTES = 1024 * 1024;

/** What an answer takes beside its bytes, until it has left. */
const ANSWER_BYTES = 512;
/** What has come of an unfinished command counts against the node's budget from this length on. */
const MAX_UNCOUNTED_BYTES = 16 * 1024;

/** A command about one key has ended by then. */
const LONG_MS = 2_500;

/** All others wait for EXEC. */
const ENDS_TRANSACTION: ReadonlySet<string> = new Set(["QUIT", "RESET"]);

type Reservations = Pick<Reservation, "release">[];

interface Answer {
  parts: readonly (string | Uint8Array)[] | undefined;
  readonly sinceMs: number;
  /** Of its command. Undefined for a message that nobody has asked for. */
  readonly askedBytes: number | undefined;
  readonly release: () => void;
}

/** One Redis client. Its commands run side by side where they can, and are answered in their order. */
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
  /** The commands since MULTI. */
  #transaction: Transaction | undefined;
  /** The connection closes when nothing is under way. Until then it is served. */
  #isEnding = false;
  /** Nothing more is taken: the client has said goodbye, or nobody knows where its next command begins. */
  #isOver = false;
  /** Of the command that has not come as a whole. */
  #unfinished: Reservation | undefined;
  #unfinishedSinceMs = Infinity;
  /** When the client last had nothing to take. */
  #tookMs = performance.now();
  /** When the last command of a client came that may do anything. At first, when it connected. */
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
   * Since when the client has to take an answer, to send the rest of a command, or to close its end. Infinity
   * if nothing is awaited from it.
   */
  get awaitedSinceMs(): number {
    if (this.#socket.writableLength > 0 || this.#socket.writableEnded) return this.#tookMs;
    return this.#isCrowded ? Infinity : this.#unfinishedSinceMs;
  }

  /** Closes the connection when all that has come is answered. */
  end(): void {
    this.#isEnding = true;
    this.#goOn();
  }

  /** Tells the client to connect again. It is served until it leaves. */
  sendAway(message: readonly Reply[]): void {
    this.session.askedForMovingMs = Infinity;
    this.#push(message);
  }

  /**
   * redis-py 8 gives up after 5 s of silence, and sends its command again. A long flush would never end for
   * it. It passes over a message that it does not know, which other clients may not do.
   */
  showLife(nowMs: number): void {
    const { knowsPushes, library } = this.session;
    const isLong = nowMs - (this.#answers[0]?.sinceMs ?? nowMs) > LONG_MS;
    if (isLong && knowsPushes && library.startsWith("redis-py")) this.#push([Buffer.from("WORKING")]);
  }

  /** The message overtakes the answers that wait. */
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

  /** Takes as many commands as may be under way. */
  readonly #goOn = (): void => {
    if (this.#socket.destroyed) return;
    this.#noteIfAllTaken();
    let hasMore = !this.#isOver;
    // A stranger does not wait: he has few commands, and must not make the node keep more of them.
    const mayWait = hasMore && this.#reader.heldBytes > 0 && this.isWelcome;
    if (hasMore && !this.#isCrowded && (!mayWait || this.#pace.mayTake(this.#socket.writableLength))) {
      while (hasMore && !this.#isCrowded) hasMore = this.#takeNext();
      // The limit must not part a write from the EXPIRE behind it.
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

  /** The rest of an unfinished command is awaited, unless the client has closed its end. */
  get #mayClose(): boolean {
    const isBetween = this.#reader.heldBytes === 0 && this.#transaction === undefined;
    return this.#isOver || (this.#isEnding && (isBetween || this.#socket.readableEnded));
  }

  /** Returns whether there may be another one. */
  #takeNext(): boolean {
    const { isWelcome } = this;
    this.#reader.limits = isWelcome ? CLIENT_LIMITS : STRANGER_LIMITS;
    try {
      const command = this.#reader.next();
      if (!isWelcome) this.#stranger.heard(command !== undefined, this.#reader.heldBytes);
      if (command === undefined) return false;
      if (isWelcome) this.#stranger.reset();
      if (this.#queuedBytes === 0) this.#unfinishedSinceMs = Infinity;
      // So strangers can neither stay, nor shut out clients that are idle.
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

  /** A long transaction counts like one unfinished command. A short one may be typed by a person. */
  get #queuedBytes(): number {
    const bytes = this.#transaction?.heldBytes ?? 0;
    return bytes > MAX_UNCOUNTED_BYTES ? bytes : 0;
  }

  /** Returns whether there is room for more of it. */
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

  /** A command takes user, database and version as they are when it comes. The next ones may change them. */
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
      // Other answers are short, or count as what was read for them.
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

  /** Whether its user may do anything now. */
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

  /** Nothing is awaited before the command has its place behind the earlier ones. */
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
      // Its answer is a hundred times as long as the question, and nothing would count it.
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

  /** As a pipeline would: others see the steps, and one error does not stop the rest. */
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
      // Trouble in a transaction is trouble too.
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

  /** Sends the answers whose turn has come. What was read for them counts until they have left. */
  #send(): void {
    const socket = this.#socket;
    // The time in which the node has worked does not count against the client.
    this.#noteIfAllTaken();
    const hasSeveral = this.#answers.length > 1 || (this.#answers[0]?.parts?.length ?? 0) > 1;
    if (hasSeveral && socket.writableCorked === 0) {
      // One sync to disk completes many commands. Their answers leave in one packet.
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

/** `left` is called when the kernel has all of it, or when the connection is closed. */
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
 * For a run of writes, while they are quick. They share their syncs to disk, so each takes less CPU. On a
 * busy node more of them would only wait until their time is over.
 */
const MAX_WRITES = 256;
/** A quarter of the time that a command has (keyspace.ts). */
const QUICK_MS = 200;
/** Of their arguments. Otherwise a pipeline of long values would take the room that its own writes need. */
const MAX_BYTES = 2 * 1024 * 1024;

/** The commands of one connection that have no answer yet. While it is full, the connection is not read. */
export class CommandWindow {
  /** Each quick answer adds to it, and a slow one halves it. */
  #maxWrites = MAX_COMMANDS;
  #commands = 0;
  #bytes = 0;
  /** Whether the last command writes one key, and has a short answer. */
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

/** Lets one connection wait for its turn, or for room in the node's memory. */
class ReadingPace {
  readonly #parts: PaceDeps;
  readonly #goOn: () => void;
  #looksForRoom = false;

  /** `goOn` is called when a wait is over. */
  constructor(parts: PaceDeps, goOn: () => void) {
    this.#parts = parts;
    this.#goOn = goOn;
  }

  /** While memory is short, a client first takes its answers. */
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

/** In one turn of the event loop, commands and their answers take little more time. */
const MAX_TURN_MS = 10;

/**
 * Shares the time of the event loop among the connections of the port.
 * Intuition: many commands are answered without any waiting, such as PING. The next ones of a pipeline then
 * follow in the same turn, and nobody else would be heard for seconds. So connections wait when the turn is
 * over, and go on in their order.
 */
export class CommandTurns {
  readonly #waiting = new Set<() => void>();
  /** Undefined until a connection asks in this turn. */
  #endMs: number | undefined;

  /** Whether a connection may take commands now. If not, `goOn` is called once, in a later turn. */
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

/** Clients sign in with one of their first commands. More would cost the node time and memory. */
const MAX_UNAUTHENTICATED_COMMANDS = 32;
/** A stranger's longest command fits, unless it comes in thousands of pieces. */
const MAX_HELD_BYTES = 2 * STRANGER_LIMITS.maxBytes;

/** How much one connection may send while it may do nothing. */
class StrangerBounds {
  #commands = 0;

  /** `heldBytes`: of what is no whole command yet. Throws ProtocolError. */
  heard(hasCommand: boolean, heldBytes: number): void {
    const isTooMuch = hasCommand
      ? ++this.#commands > MAX_UNAUTHENTICATED_COMMANDS
      : heldBytes > MAX_HELD_BYTES;
    if (isTooMuch) throw new ProtocolError("too much without a user: send AUTH USER PASSWORD first");
  }

  /** The client is no stranger now. */
  reset(): void {
    this.#commands = 0;
  }
}
