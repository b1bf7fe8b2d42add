/**
 * Finds commands in what a Redis client sends. A command is an array of byte strings (RESP 2 and 3):
 * `*2\r\n$3\r\nGET\r\n$1\r\nk\r\n`. Every length is checked before its bytes are awaited.
 */
interface CommandLimits {
  /** The name of the command counts. */
  readonly minArguments: number;
  readonly maxArguments: number;
  /** Of all arguments of one command. */
  readonly maxBytes: number;
}

/** Before a client has said who it is, nothing long is awaited from it. */
export const STRANGER_LIMITS: CommandLimits = { minArguments: 1, maxArguments: 10, maxBytes: 16 * 1024 };
/** Session stores list all their sessions in one command. */
export const CLIENT_LIMITS: CommandLimits = {
  minArguments: 0,
  maxArguments: 100_000,
  maxBytes: 16 * 1024 * 1024,
};

/** What the client sends is no command. Nobody knows where the next one begins. */
export class ProtocolError extends Error {}

/** Longest line that says a length: a sign, eight digits, CR and LF. */
const MAX_LINE_BYTES = 12;
/** A shorter argument is copied, so that it does not keep the whole piece in memory in which it came. */
const MAX_COPIED_BYTES = 4 * 1024;

/** What a Buffer takes beside its bytes. Otherwise 100,000 empty arguments would count for nothing. */
export const BUFFER_BYTES = 128;

export class CommandReader {
  limits = STRANGER_LIMITS;
  #bytes: Buffer = Buffer.alloc(0);
  #at = 0;
  /** What came since `#bytes` was put together. */
  #pieces: Buffer[] = [];
  #pieceBytes = 0;
  /** Nothing new can be found before this many bytes are there. */
  #bytesNeeded = 1;
  /** Of the present command. */
  #arguments: Buffer[] = [];
  #argumentsLeft = 0;
  #argumentBytes = 0;
  /** Of the argument that is being read. */
  #length: number | undefined;

  /** The memory of what belongs to no complete command yet. */
  get heldBytes(): number {
    const buffers = this.#pieces.length + this.#arguments.length;
    return this.#bytes.length - this.#at + this.#pieceBytes + this.#argumentBytes + buffers * BUFFER_BYTES;
  }

  add(piece: Buffer): void {
    if (piece.length > 0) this.#pieces.push(piece);
    this.#pieceBytes += piece.length;
  }

  /** The next complete command, with its name. Undefined if a part of it is missing. Throws ProtocolError. */
  next(): readonly Buffer[] | undefined {
    if (this.#pieceBytes > 0 && this.#bytes.length - this.#at + this.#pieceBytes >= this.#bytesNeeded)
      this.#join();
    while (this.#argumentsLeft === 0) {
      const count = this.#number("*", this.limits.maxArguments, "arguments");
      if (count === undefined) return undefined;
      if (count < this.limits.minArguments) throw new ProtocolError("a command has no name");
      // Redis, too, ignores an empty command.
      this.#argumentsLeft = count;
    }
    while (this.#argumentsLeft > 0) if (!this.#argument()) return undefined;
    const found = this.#arguments;
    this.#arguments = [];
    this.#argumentBytes = 0;
    return found;
  }

  /** False if a part of it is missing. */
  #argument(): boolean {
    if (this.#length === undefined) {
      const left = this.limits.maxBytes - this.#argumentBytes;
      this.#length = this.#number("$", left, "bytes");
      if (this.#length === undefined) return false;
    }
    const [start, end] = [this.#at, this.#at + this.#length];
    if (this.#bytes.length < end + 2) return this.#await(end + 2 - start);
    if (this.#bytes[end] !== CR || this.#bytes[end + 1] !== LF)
      throw new ProtocolError(`an argument of ${this.#length} bytes is not followed by CR and LF`);
    const found = this.#bytes.subarray(start, end);
    this.#arguments.push(found.length <= MAX_COPIED_BYTES ? Buffer.from(found) : found);
    this.#argumentBytes += found.length;
    this.#argumentsLeft -= 1;
    this.#length = undefined;
    this.#at = end + 2;
    return true;
  }

  /** Undefined if the line is not complete. */
  #number(sign: "*" | "$", max: number, what: string): number | undefined {
    const line = this.#bytes.toString("latin1", this.#at, this.#at + MAX_LINE_BYTES);
    if (line !== "" && line[0] !== sign)
      throw new ProtocolError(`expected '${sign}', got ${JSON.stringify(line[0])}`);
    const end = line.indexOf("\r\n");
    if (end === -1 && line.length < MAX_LINE_BYTES) {
      this.#await(line.length + 1);
      return undefined;
    }
    const digits = line.slice(1, Math.max(1, end));
    if (!/^\d+$/.test(digits)) throw new ProtocolError(`the length after '${sign}' is no number`);
    if (Number(digits) > max) throw new ProtocolError(`more than ${max} ${what} in one command`);
    this.#at += end + 2;
    return Number(digits);
  }

  #await(bytes: number): false {
    this.#bytesNeeded = bytes;
    // An idle connection must not keep its last long command in memory.
    if (this.#at > MAX_COPIED_BYTES) {
      this.#bytes = Buffer.from(this.#bytes.subarray(this.#at));
      this.#at = 0;
    }
    return false;
  }

  #join(): void {
    const isOnePiece = this.#at === this.#bytes.length && this.#pieces.length === 1;
    this.#bytes = isOnePiece
      ? this.#pieces[0]!
      : Buffer.concat([this.#bytes.subarray(this.#at), ...this.#pieces]);
    this.#at = 0;
    this.#pieces = [];
    this.#pieceBytes = 0;
    this.#bytesNeeded = 1;
  }
}

const CR = 13;
const LF = 10;

/** What a command answers. It is written in version 2 or 3 of the Redis protocol. */
export type Reply =
  /** A short text without line breaks, such as OK. */
  | string
  | number
  | bigint
  /** Any bytes. */
  | Uint8Array
  /** Nothing is there. */
  | null
  | RedisError
  | readonly Reply[]
  /** Version 2 has no maps: its clients get names and values in one array. */
  | ReadonlyMap<string, Reply>;

/**
 * Codes by which clients and people tell errors apart. Redis' own `ERR` stands only where Redis would say it:
 * some clients take it for "nothing is there".
 */
export type ErrorCode =
  | "ERR"
  /** No answer in time. To send the command again does no harm, and many clients do that by themselves. */
  | "LOADING"
  /** The command may have been carried out, and to send it again would do it twice. */
  | "UNCERTAIN"
  | "UNSUPPORTED"
  | "OOM"
  | "TOOLARGE"
  | "NOAUTH"
  | "WRONGPASS"
  | "NOPERM"
  | "NOPROTO"
  | "EXECABORT"
  /** A bug in the node. */
  | "FAILED";

/** A command failed. It can be thrown, and is then the answer. */
export class RedisError extends Error {
  readonly code: ErrorCode;

  constructor(code: ErrorCode, message: string) {
    super(message);
    this.code = code;
  }
}

export type ProtocolVersion = 2 | 3;

/** Longer values are written as they are. Shorter ones become a part of the text around them. */
const MAX_INLINE_BYTES = 16 * 1024;

const MAX_TEXT_LENGTH = 1024 * 1024;

/** The parts of an answer, in the order in which they are written. Texts have one byte for each character. */
export function encodeReply(reply: Reply, version: ProtocolVersion): (string | Uint8Array)[] {
  const parts: (string | Uint8Array)[] = [];
  let text = "";
  const add = (part: Reply): void => {
    if (typeof part === "string") text += `+${part}\r\n`;
    else if (typeof part === "number" || typeof part === "bigint") text += `:${part}\r\n`;
    else if (part === null) text += version === 3 ? "_\r\n" : "$-1\r\n";
    else if (part instanceof RedisError) text += `-${part.code} ${oneLine(part.message)}\r\n`;
    else if (part instanceof Uint8Array) addBytes(part);
    else if (part instanceof Map) addMap(part as ReadonlyMap<string, Reply>);
    else addArray(part as readonly Reply[]);
  };
  const addBytes = (bytes: Uint8Array): void => {
    // A text has an end: some hundred MB.
    if (text.length > MAX_TEXT_LENGTH) {
      parts.push(text);
      text = "";
    }
    text += `$${bytes.length}\r\n`;
    if (bytes.length <= MAX_INLINE_BYTES) {
      text += Buffer.from(bytes.buffer, bytes.byteOffset, bytes.length).toString("latin1");
    } else {
      parts.push(text, bytes);
      text = "";
    }
    text += "\r\n";
  };
  const addArray = (items: readonly Reply[]): void => {
    text += `*${items.length}\r\n`;
    for (const item of items) add(item);
  };
  const addMap = (map: ReadonlyMap<string, Reply>): void => {
    text += version === 3 ? `%${map.size}\r\n` : `*${2 * map.size}\r\n`;
    for (const [name, value] of map) {
      add(Buffer.from(name));
      add(value);
    }
  };
  add(reply);
  parts.push(text);
  return parts;
}

/** A message that no command has asked for. Only version 3 has them. */
export function encodePush(items: readonly Reply[]): (string | Uint8Array)[] {
  return [`>${items.length}\r\n`, ...items.flatMap((item) => encodeReply(item, 3))];
}

/** An error ends with its line, and has one byte for each character. */
function oneLine(text: string): string {
  return text.replaceAll(/[^ -~]+/g, " ");
}
