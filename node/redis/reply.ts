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
const INLINE_BYTES_MAX = 16 * 1024;

const TEXT_LENGTH_MAX = 1024 * 1024;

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
    if (text.length > TEXT_LENGTH_MAX) {
      parts.push(text);
      text = "";
    }
    text += `$${bytes.length}\r\n`;
    if (bytes.length <= INLINE_BYTES_MAX) {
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
