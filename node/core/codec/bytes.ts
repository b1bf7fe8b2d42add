/** The bytes do not follow the format: cut short, out of range, or not canonical. */
export class MalformedBytes extends Error {
  constructor(message: string) {
    super(message);
    this.name = "MalformedBytes";
  }
}

/** The result of `decode`, or undefined if it throws MalformedBytes. */
export function unlessMalformed<T>(decode: () => T): T | undefined {
  try {
    return decode();
  } catch (error) {
    if (error instanceof MalformedBytes) return undefined;
    throw error;
  }
}

/**
 * Reads what ByteWriter wrote. Every method throws MalformedBytes instead of reading past the end.
 *
 * Bytes that ByteWriter would not have written, such as a varint with a needless byte, are refused. So
 * decoding and encoding again gives the same bytes. Results are views, not copies: keep the buffer unchanged
 * while they are in use.
 */
export class ByteReader {
  readonly #buffer: Uint8Array;
  #offset: number;
  readonly #end: number;

  /** Reads from `offset` up to `end`. Throws RangeError if these are outside the buffer. */
  constructor(buffer: Uint8Array, offset = 0, end = buffer.length) {
    if (!(offset >= 0 && offset <= end && end <= buffer.length)) {
      throw new RangeError(`bytes ${offset}…${end} of a buffer of ${buffer.length}`);
    }
    this.#buffer = buffer;
    this.#offset = offset;
    this.#end = end;
  }

  get offset(): number {
    return this.#offset;
  }

  get remaining(): number {
    return this.#end - this.#offset;
  }

  u8(): number {
    if (this.#offset >= this.#end) this.#cutShort(1);
    return this.#buffer[this.#offset++]!;
  }

  u32(): number {
    const buffer = this.#buffer;
    const at = this.#advance(4);
    return ((buffer[at]! << 24) | (buffer[at + 1]! << 16) | (buffer[at + 2]! << 8) | buffer[at + 3]!) >>> 0;
  }

  /** 0 … 2^53−1. */
  varint(): number {
    const first = this.u8();
    if (first < 0x80) return first;
    let value = first & 0x7f;
    let scale = 0x80;
    for (let i = 1; i < 8; i++) {
      const byte = this.u8();
      value += (byte & 0x7f) * scale;
      if (byte < 0x80) {
        if (byte === 0) throw new MalformedBytes("varint has a needless byte");
        if (value > Number.MAX_SAFE_INTEGER) break;
        return value;
      }
      scale *= 0x80;
    }
    throw new MalformedBytes("varint exceeds 2^53-1");
  }

  /** A view of the next `length` bytes, not a copy. */
  raw(length: number): Uint8Array {
    const at = this.#advance(length);
    return this.#buffer.subarray(at, at + length);
  }

  /** A view of a byte string of at most `max` bytes. */
  bytes(max: number): Uint8Array {
    return this.raw(this.#length(max));
  }

  text(maxBytes: number): string {
    const length = this.#length(maxBytes);
    const at = this.#advance(length);
    const ascii = length <= MAX_ASCII_BYTES ? asciiText(this.#buffer, at, at + length) : undefined;
    return ascii ?? decodeUtf8(this.#buffer.subarray(at, at + length));
  }

  /** Throws unless everything was read. If bytes remain, the two sides disagree on the format. */
  end(): void {
    if (this.remaining !== 0) throw new MalformedBytes(`${this.remaining} bytes too many`);
  }

  #length(max: number): number {
    const length = this.varint();
    if (length > max) throw new MalformedBytes(`byte string of ${length} bytes exceeds ${max}`);
    return length;
  }

  /** Steps over `count` bytes and returns where they start. */
  #advance(count: number): number {
    const at = this.#offset;
    if (count > this.#end - at) this.#cutShort(count);
    this.#offset = at + count;
    return at;
  }

  #cutShort(count: number): never {
    throw new MalformedBytes(`cut short: ${count} bytes needed, ${this.remaining} left`);
  }
}

/** Short texts, such as content types, are nearly always ASCII. They read faster without the decoder. */
const MAX_ASCII_BYTES = 64;

/** Undefined if a byte is not ASCII. It takes eight at a time: one at a time costs three times as much. */
function asciiText(buffer: Uint8Array, start: number, end: number): string | undefined {
  let text = "";
  let bits = 0;
  let at = start;
  for (; at + 8 <= end; at += 8) {
    const a = buffer[at]!;
    const b = buffer[at + 1]!;
    const c = buffer[at + 2]!;
    const d = buffer[at + 3]!;
    const e = buffer[at + 4]!;
    const f = buffer[at + 5]!;
    const g = buffer[at + 6]!;
    const h = buffer[at + 7]!;
    bits |= a | b | c | d | e | f | g | h;
    text += String.fromCharCode(a, b, c, d, e, f, g, h);
  }
  for (; at < end; at++) {
    bits |= buffer[at]!;
    text += String.fromCharCode(buffer[at]!);
  }
  return bits < 0x80 ? text : undefined;
}

/** A byte order mark is kept as text. Without it the text would encode to other bytes. */
const utf8Decoder = new TextDecoder("utf-8", { fatal: true, ignoreBOM: true });

/** Throws MalformedBytes if the bytes are not UTF-8. */
export function decodeUtf8(bytes: Uint8Array): string {
  try {
    return utf8Decoder.decode(bytes);
  } catch {
    throw new MalformedBytes("text is not UTF-8");
  }
}

/**
 * Appends integers, byte strings and text to a growing buffer. Integers are big-endian, varints are unsigned
 * LEB128.
 */
export class ByteWriter {
  #buffer: Uint8Array;
  #length = 0;

  constructor(capacity = 256) {
    this.#buffer = new Uint8Array(capacity);
  }

  get length(): number {
    return this.#length;
  }

  u8(value: number): this {
    this.#reserve(1);
    this.#buffer[this.#length++] = value;
    return this;
  }

  u32(value: number): this {
    this.#reserve(4);
    this.#putU32(this.#length, value);
    this.#length += 4;
    return this;
  }

  /** 0 … 2^53−1. Throws RangeError for any other value, which would read back as another number. */
  varint(value: number): this {
    if (value < 0x80 && value >>> 0 === value) {
      this.#reserve(1);
      this.#buffer[this.#length++] = value;
      return this;
    }
    if (!(Number.isSafeInteger(value) && value >= 0)) throw new RangeError(`not a natural number: ${value}`);
    // A buffer of exactly the right size must not grow just because a varint could take 8 bytes.
    if (this.#buffer.length - this.#length < 8) this.#reserve(varintBytes(value));
    let rest = value;
    while (rest >= 0x80) {
      this.#buffer[this.#length++] = (rest % 0x80) | 0x80;
      rest = Math.floor(rest / 0x80);
    }
    this.#buffer[this.#length++] = rest;
    return this;
  }

  /** The bytes as they are, without their length. */
  raw(bytes: Uint8Array): this {
    this.#reserve(bytes.length);
    this.#buffer.set(bytes, this.#length);
    this.#length += bytes.length;
    return this;
  }

  /** Length as a varint, then the bytes. */
  bytes(bytes: Uint8Array): this {
    return this.varint(bytes.length).raw(bytes);
  }

  /** The length of the UTF-8 form as a varint, then the UTF-8 form. */
  text(text: string): this {
    if (text.length <= MAX_ASCII_LENGTH && this.#ascii(text)) return this;
    return this.bytes(utf8.encode(text));
  }

  /** Returns what was written. Do not use the writer afterwards: the bytes may share its buffer. */
  finish(): Uint8Array {
    const buffer = this.#buffer;
    return this.#length === buffer.length ? buffer : buffer.subarray(0, this.#length);
  }

  /**
   * Writes an ASCII text, whose length in bytes is its length. If a character is not ASCII, it undoes this.
   */
  #ascii(text: string): boolean {
    const start = this.#length;
    this.varint(text.length);
    this.#reserve(text.length);
    const buffer = this.#buffer;
    const from = this.#length;
    for (let i = 0; i < text.length; i++) {
      const code = text.charCodeAt(i);
      if (code >= 0x80) {
        this.#length = start;
        return false;
      }
      buffer[from + i] = code;
    }
    this.#length = from + text.length;
    return true;
  }

  #putU32(offset: number, value: number): void {
    const buffer = this.#buffer;
    buffer[offset] = value >>> 24;
    buffer[offset + 1] = value >>> 16;
    buffer[offset + 2] = value >>> 8;
    buffer[offset + 3] = value;
  }

  #reserve(count: number): void {
    const needed = this.#length + count;
    if (needed <= this.#buffer.length) return;
    const grown = new Uint8Array(Math.max(needed, this.#buffer.length * 2));
    grown.set(this.#buffer.subarray(0, this.#length));
    this.#buffer = grown;
  }
}

const utf8 = new TextEncoder();

/**
 * Short texts, such as content types, are nearly always ASCII. They are written faster without the encoder.
 */
const MAX_ASCII_LENGTH = 64;

export function encodeUtf8(text: string): Uint8Array {
  return utf8.encode(text);
}

/** Two lowercase hex digits for each byte. */
export function toHex(bytes: Uint8Array): string {
  return Array.from(bytes, (byte) => byte.toString(16).padStart(2, "0")).join("");
}

/** How many bytes `varint` writes for this value. */
export function varintBytes(value: number): number {
  let bytes = 1;
  for (let rest = value; rest >= 0x80; rest = Math.floor(rest / 0x80)) bytes++;
  return bytes;
}

/**
 * Bytes as a string, with one character for each. Such a string can be the key of a Map. It also is the
 * cheapest way to keep a few bytes: a Uint8Array of its own takes some 200 bytes more.
 *
 * For 64 KiB at most, because each byte passes the stack.
 */
export function latin1Of(bytes: Uint8Array): string {
  // A spread would run an iterator, at each request.
  return Reflect.apply(String.fromCharCode, undefined, bytes) as string;
}

/** The reverse of `latin1Of`. */
export function bytesOfLatin1(text: string): Uint8Array {
  const bytes = new Uint8Array(text.length);
  for (let i = 0; i < text.length; i++) bytes[i] = text.charCodeAt(i);
  return bytes;
}

/** The same as `latin1Of(bytes) === text`, without making a string. */
export function isLatin1Of(text: string, bytes: Uint8Array): boolean {
  if (text.length !== bytes.length) return false;
  for (let i = 0; i < bytes.length; i++) if (text.charCodeAt(i) !== bytes[i]) return false;
  return true;
}
