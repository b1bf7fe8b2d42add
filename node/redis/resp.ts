/** The Redis wire protocol (RESP2 and RESP3): an incremental command parser and a reply encoder. */

interface CommandLimits {
  /** Includes the command name. */
  readonly maxArguments: number;
  /** The total size of one command's arguments. */
  readonly maxBytes: number;
}

/** Limits before authentication, so that an unknown client cannot make the node buffer much. */
export const UNAUTHENTICATED_LIMITS: CommandLimits = {
  maxArguments: 10,
  maxBytes: 16 * 1024,
};
/** Generous, because session stores name all their sessions in one command. */
export const CLIENT_LIMITS: CommandLimits = {
  maxArguments: 100_000,
  maxBytes: 16 * 1024 * 1024,
};

/** The input is not a valid command, so the start of the next one is unknown. */
export class ProtocolError extends Error {}

export class CommandTooLargeError extends ProtocolError {}

/** The input is an HTTP request. Any web page can send one, so no line of its body may run as a command. */
export class HttpRequestError extends ProtocolError {}

/** The longest inline command, as in Redis. */
const MAX_INLINE_COMMAND_BYTES = 64 * 1024;
/** The longest length line: a type byte, eight digits, CR and LF. */
const MAX_LINE_BYTES = 12;
/** Arguments up to this size are copied, so that they do not keep their entire chunk in memory. */
const MAX_COPIED_BYTES = 4 * 1024;

/** The memory overhead of a Buffer. Without it, 100,000 empty arguments would count as zero bytes. */
export const BUFFER_OVERHEAD_BYTES = 128;

export class CommandReader {
  limits = UNAUTHENTICATED_LIMITS;
  #bytes: Buffer = Buffer.alloc(0);
  #offset = 0;
  /** Chunks received since `#bytes` was last assembled. */
  #chunks: Buffer[] = [];
  #chunkBytes = 0;
  /** Parsing cannot advance until this many bytes are available. */
  #bytesNeeded = 1;
  /** The arguments of the current command so far. */
  #arguments: Buffer[] = [];
  #remainingArguments = 0;
  #argumentBytes = 0;
  /** The length of the argument that is being read. */
  #length: number | undefined;
  #isSkipping = false;

  /** The memory used by input that is not yet part of a complete command. */
  get bufferedBytes(): number {
    const buffers = this.#chunks.length + this.#arguments.length + Number(this.#isSkipping);
    return (
      this.#bytes.length -
      this.#offset +
      this.#chunkBytes +
      this.#argumentBytes +
      buffers * BUFFER_OVERHEAD_BYTES
    );
  }

  add(chunk: Buffer): void {
    if (chunk.length > 0) this.#chunks.push(chunk);
    this.#chunkBytes += chunk.length;
  }

  /** Call this after a CommandTooLargeError to continue with the next command. This one is returned as empty. */
  skipCommand(): void {
    this.#isSkipping = true;
    this.#arguments = [];
    this.#argumentBytes = 0;
  }

  /**
   * Returns the next complete command including its name, or undefined if more input is needed. A command is
   * an array of bulk strings, such as `*2\r\n$3\r\nGET\r\n$1\r\nk\r\n`, or an inline command, such as
   * `GET k\r\n`. Either can be empty. Every length is validated before its bytes are buffered. Throws
   * ProtocolError.
   */
  next(): readonly Buffer[] | undefined {
    if (this.#chunkBytes > 0 && this.#bytes.length - this.#offset + this.#chunkBytes >= this.#bytesNeeded)
      this.#joinChunks();
    if (this.#remainingArguments === 0) {
      if (this.#offset < this.#bytes.length && this.#bytes[this.#offset] !== ASTERISK)
        return this.#readInline();
      const count = this.#readLength("*", this.limits.maxArguments, "arguments");
      if (count === undefined) return undefined;
      this.#remainingArguments = count;
    }
    while (this.#remainingArguments > 0) if (!this.#readArgument()) return undefined;
    const command = this.#arguments;
    this.#arguments = [];
    this.#argumentBytes = 0;
    this.#isSkipping = false;
    return command;
  }

  /** Returns undefined if the line is incomplete. */
  #readInline(): readonly Buffer[] | undefined {
    const maxBytes = Math.min(this.limits.maxBytes, MAX_INLINE_COMMAND_BYTES);
    const end = this.#bytes.indexOf(LF, this.#offset);
    const length = (end === -1 ? this.#bytes.length : end) - this.#offset;
    if (length > maxBytes) throw new ProtocolError("too big inline request");
    if (end === -1) {
      this.#needMore(length + 1);
      return undefined;
    }
    const line = this.#bytes.toString("latin1", this.#offset, end);
    this.#offset = end + 1;
    if (HTTP_LINE.test(line)) throw new HttpRequestError("this port speaks the Redis protocol, not HTTP");
    return splitInline(line).map((word) => Buffer.from(word, "latin1"));
  }

  /** Returns false if more input is needed. */
  #readArgument(): boolean {
    if (this.#length === undefined) {
      const remainingBytes = this.limits.maxBytes - this.#argumentBytes;
      this.#length = this.#readLength("$", remainingBytes, "bytes");
      if (this.#length === undefined) return false;
    }
    if (this.#isSkipping) {
      const skipped = Math.min(this.#length, this.#bytes.length - this.#offset);
      this.#offset += skipped;
      this.#length -= skipped;
      if (this.#length > 0) return this.#needMore(1);
    }
    const [start, end] = [this.#offset, this.#offset + this.#length];
    if (this.#bytes.length < end + 2) return this.#needMore(end + 2 - start);
    if (this.#bytes[end] !== CR || this.#bytes[end + 1] !== LF)
      throw new ProtocolError(`an argument of ${this.#length} bytes is not followed by CR and LF`);
    const value = this.#bytes.subarray(start, end);
    if (!this.#isSkipping)
      this.#arguments.push(value.length <= MAX_COPIED_BYTES ? Buffer.from(value) : value);
    this.#argumentBytes += value.length;
    this.#remainingArguments -= 1;
    this.#length = undefined;
    this.#offset = end + 2;
    return true;
  }

  /** Returns undefined if the line is incomplete. */
  #readLength(typeByte: "*" | "$", max: number, unit: string): number | undefined {
    const line = this.#bytes.toString("latin1", this.#offset, this.#offset + MAX_LINE_BYTES);
    if (line !== "" && line[0] !== typeByte)
      throw new ProtocolError(`expected '${typeByte}', got ${JSON.stringify(line[0])}`);
    const end = line.indexOf("\r\n");
    if (end === -1 && line.length < MAX_LINE_BYTES) {
      this.#needMore(line.length + 1);
      return undefined;
    }
    const digits = line.slice(1, Math.max(1, end));
    // Redis takes a negative number of arguments for an empty command.
    const isValid = /^\d+$/.test(digits) || (typeByte === "*" && /^-[1-9]\d*$/.test(digits));
    if (!isValid) throw new ProtocolError(`invalid length after '${typeByte}'`);
    if (Number(digits) > max && !this.#isSkipping)
      throw new CommandTooLargeError(`more than ${max} ${unit} in one command`);
    this.#offset += end + 2;
    return Math.max(0, Number(digits));
  }

  #needMore(bytes: number): false {
    this.#bytesNeeded = bytes;
    // Compact the buffer, so that an idle connection does not keep its last large command in memory.
    if (this.#offset > MAX_COPIED_BYTES) {
      this.#bytes = Buffer.from(this.#bytes.subarray(this.#offset));
      this.#offset = 0;
    }
    return false;
  }

  #joinChunks(): void {
    const isSingleChunk = this.#offset === this.#bytes.length && this.#chunks.length === 1;
    this.#bytes = isSingleChunk
      ? this.#chunks[0]!
      : Buffer.concat([this.#bytes.subarray(this.#offset), ...this.#chunks]);
    this.#offset = 0;
    this.#chunks = [];
    this.#chunkBytes = 0;
    this.#bytesNeeded = 1;
  }
}

const CR = 13;
const LF = 10;
const ASTERISK = 42;

/** An HTTP request line, or the header that every browser sends before a body. */
const HTTP_LINE = /^(?:[a-z-]+ (?:[/*]|https?:)\S* HTTP\/\d|host:)/i;

/** Unquoted characters, then an optional quoted part, which must end the word. */
const INLINE_WORD = /([^ \t\r"']*)(?:"((?:\\[^]|[^"\\])*)"|'((?:\\'|\\(?!')|[^'\\])*)')?(?:[ \t\r]+|$)/y;
const ESCAPES: Readonly<Record<string, string>> = { n: "\n", r: "\r", t: "\t", b: "\b", a: "\x07" };

/** Splits an inline command into words, with the quoting rules of redis-cli. */
function splitInline(line: string): string[] {
  const words: string[] = [];
  INLINE_WORD.lastIndex = /^[ \t\r]*/.exec(line)![0].length;
  while (INLINE_WORD.lastIndex < line.length) {
    const match = INLINE_WORD.exec(line);
    if (match === null) throw new ProtocolError("unbalanced quotes in request");
    const [, bare = "", doubleQuoted = "", singleQuoted = ""] = match;
    const unescaped = doubleQuoted.replaceAll(/\\(x[\da-fA-F]{2}|[^])/g, (_, escape: string) =>
      escape.length > 1 ? String.fromCodePoint(Number(`0${escape}`)) : (ESCAPES[escape] ?? escape),
    );
    words.push(bare + unescaped + singleQuoted.replaceAll("\\'", "'"));
  }
  return words;
}

/** A command's reply, which can be encoded in RESP2 or RESP3. */
export type Reply =
  /** A simple string such as OK, without line breaks. */
  | string
  | number
  | bigint
  /** A bulk string. */
  | Uint8Array
  /** A missing value. */
  | null
  | RedisError
  | readonly Reply[]
  /** RESP2 has no maps, so its clients receive a flat array of names and values. */
  | ReadonlyMap<string | Uint8Array, Reply>
  /** An array in RESP2. */
  | ReadonlySet<Uint8Array>;

/**
 * Error prefixes. `ERR` is used only where Redis would use it, because some clients treat it as a missing
 * value.
 */
export type ErrorCode =
  | "ERR"
  | "WRONGTYPE"
  /** Temporarily unavailable. Retrying is safe, and many clients do so automatically. */
  | "LOADING"
  /** The command, or another of its pipeline, may have been applied, and a retry could apply it twice. */
  | "UNCERTAIN"
  | "UNSUPPORTED"
  /** The key has no intact copy. */
  | "LOST"
  | "OOM"
  | "TOOLARGE"
  | "NOAUTH"
  | "WRONGPASS"
  | "NOPERM"
  | "NOPROTO"
  | "NOSCRIPT"
  | "EXECABORT"
  /** A bug in the node. */
  | "FAILED";

/** A command error. When thrown, it becomes the reply. */
export class RedisError extends Error {
  readonly code: ErrorCode;

  constructor(code: ErrorCode, message: string) {
    // It is a reply, and capturing a stack would take longer than most commands.
    const { stackTraceLimit } = Error;
    Error.stackTraceLimit = 0;
    super(message);
    Error.stackTraceLimit = stackTraceLimit;
    this.code = code;
  }

  /** What the client receives. */
  get line(): string {
    return `${this.code} ${this.message}`;
  }
}

/** An error whose whole text a script has chosen. Whatever its prefix, the node treats and counts it as ERR. */
export class ScriptError extends RedisError {
  constructor(line: string) {
    super("ERR", line);
  }

  override get line(): string {
    return this.message;
  }
}

/** The reply to an EXEC that WATCH has aborted. It is recognized by identity, and differs from `null` only in RESP2. */
export const NULL_ARRAY: readonly Reply[] = [];

export type ProtocolVersion = 2 | 3;

/** Values up to this size are copied into the surrounding string. Larger ones are written without a copy. */
const MAX_INLINE_BYTES = 16 * 1024;

const MAX_TEXT_LENGTH = 1024 * 1024;

/**
 * Encodes a reply as chunks to write in order. Strings are Latin-1, with one byte per character.
 *
 * @param chunks to append to. The last one is always a string.
 */
export function encodeReply(
  reply: Reply,
  version: ProtocolVersion,
  chunks: (string | Uint8Array)[] = [],
): (string | Uint8Array)[] {
  let text = (chunks.pop() as string | undefined) ?? "";
  const add = (value: Reply): void => {
    if (typeof value === "string") text += `+${value}\r\n`;
    else if (typeof value === "number" || typeof value === "bigint") text += `:${value}\r\n`;
    else if (value === null) text += version === 3 ? "_\r\n" : "$-1\r\n";
    else if (value === NULL_ARRAY) text += version === 3 ? "_\r\n" : "*-1\r\n";
    else if (value instanceof ScriptError) text += `-${value.line.replaceAll(/[\r\n]/g, " ")}\r\n`;
    else if (value instanceof RedisError) text += `-${oneLine(value.line)}\r\n`;
    else if (value instanceof Uint8Array) addBytes(value);
    else if (value instanceof Map) addMap(value as ReadonlyMap<string | Uint8Array, Reply>);
    else if (value instanceof Set)
      addArray([...(value as ReadonlySet<Uint8Array>)], version === 3 ? "~" : "*");
    else addArray(value as readonly Reply[]);
  };
  const addBytes = (bytes: Uint8Array): void => {
    // Start a new string, because strings are limited to a few hundred MB.
    if (text.length > MAX_TEXT_LENGTH) {
      chunks.push(text);
      text = "";
    }
    text += `$${bytes.length}\r\n`;
    if (bytes.length <= MAX_INLINE_BYTES) {
      text += Buffer.from(bytes.buffer, bytes.byteOffset, bytes.length).toString("latin1");
    } else {
      chunks.push(text, bytes);
      text = "";
    }
    text += "\r\n";
  };
  const addArray = (items: readonly Reply[], typeByte = "*"): void => {
    text += `${typeByte}${items.length}\r\n`;
    for (const item of items) add(item);
  };
  const addMap = (map: ReadonlyMap<string | Uint8Array, Reply>): void => {
    text += version === 3 ? `%${map.size}\r\n` : `*${2 * map.size}\r\n`;
    for (const [name, value] of map) {
      add(typeof name === "string" ? Buffer.from(name) : name);
      add(value);
    }
  };
  add(reply);
  chunks.push(text);
  return chunks;
}

/** Encodes an out-of-band push message, which exists only in RESP3. */
export function encodePush(items: readonly Reply[]): (string | Uint8Array)[] {
  return [`>${items.length}\r\n`, ...items.flatMap((item) => encodeReply(item, 3))];
}

/** An error must be a single line of printable ASCII. */
function oneLine(text: string): string {
  return text.replaceAll(/[^ -~]+/g, " ");
}
