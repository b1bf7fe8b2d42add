import { decodeUtf8, MalformedBytes } from "./bytes.ts";
import { MAX_JSON_DEPTH } from "./json.ts";

/**
 * Handles the JSON of clients as text. `JSON.parse` would round a 64-bit ID, turn the float 1.0 into an integer, and
 * build hundreds of thousands of objects from one megabyte. Text is *compact* if it is valid JSON without whitespace
 * between its tokens.
 */

/** Returns the compact text, with every token as it was written. Throws MalformedBytes. */
export function compactJson(bytes: Uint8Array, maxDepth = MAX_JSON_DEPTH): string {
  return decodeUtf8(new Compactor(bytes, maxDepth).run());
}

/** Copies the tokens of RFC 8259 while it checks their grammar. */
class Compactor {
  readonly #input: Uint8Array;
  readonly #output: Uint8Array;
  readonly #maxDepth: number;
  #offset = 0;
  #length = 0;

  constructor(input: Uint8Array, maxDepth: number) {
    this.#input = input;
    this.#output = new Uint8Array(input.length);
    this.#maxDepth = maxDepth;
  }

  run(): Uint8Array {
    // Some encoders write a byte order mark, which a parser may ignore (section 8.1).
    if (BYTE_ORDER_MARK.every((byte, i) => this.#input[i] === byte)) this.#offset = BYTE_ORDER_MARK.length;
    this.#value(1);
    if (this.#skipSpace() !== END) this.#fail();
    return this.#output.subarray(0, this.#length);
  }

  #value(depth: number): void {
    const first = this.#skipSpace();
    if (first === QUOTE) return this.#string();
    if (first === OPEN_BRACKET) return this.#container(depth, CLOSE_BRACKET);
    if (first === OPEN_BRACE) return this.#container(depth, CLOSE_BRACE);
    if (first === MINUS || isDigit(first)) return this.#number();
    const word = WORDS.get(first) ?? this.#fail();
    for (let i = 0; i < word.length; i++) this.#expect(word.charCodeAt(i));
  }

  #container(depth: number, close: number): void {
    if (depth > this.#maxDepth)
      throw new MalformedBytes(`JSON nesting depth ${depth} exceeds the limit of ${this.#maxDepth}`);
    this.#copy();
    if (this.#skipSpace() !== close)
      do {
        if (close === CLOSE_BRACE) {
          this.#skipSpace();
          this.#string();
          this.#skipSpace();
          this.#expect(COLON);
        }
        this.#value(depth + 1);
        this.#skipSpace();
      } while (this.#accept(COMMA));
    this.#expect(close);
  }

  #string(): void {
    this.#expect(QUOTE);
    for (let byte = this.#peek(); byte !== QUOTE; byte = this.#peek()) {
      if (byte < SPACE) this.#fail();
      this.#copy();
      if (byte !== BACKSLASH) continue;
      if (this.#accept(LETTER_U)) for (let i = 0; i < 4; i++) this.#expectOneOf(HEX_DIGITS);
      else this.#expectOneOf(ESCAPES);
    }
    this.#copy();
  }

  #number(): void {
    this.#accept(MINUS);
    if (!this.#accept(ZERO)) this.#digits();
    if (this.#accept(DOT)) this.#digits();
    if (!this.#accept(LETTER_E) && !this.#accept(CAPITAL_E)) return;
    if (!this.#accept(PLUS)) this.#accept(MINUS);
    this.#digits();
  }

  #digits(): void {
    if (!isDigit(this.#peek())) this.#fail();
    while (isDigit(this.#peek())) this.#copy();
  }

  /** Returns the byte after the whitespace. */
  #skipSpace(): number {
    for (; ; this.#offset++) {
      const byte = this.#peek();
      if (byte !== SPACE && byte !== LINE_FEED && byte !== RETURN && byte !== TAB) return byte;
    }
  }

  #expect(byte: number): void {
    if (!this.#accept(byte)) this.#fail();
  }

  #expectOneOf(bytes: Uint8Array): void {
    if (bytes[this.#peek()] !== 1) this.#fail();
    this.#copy();
  }

  #accept(byte: number): boolean {
    const isNext = this.#peek() === byte;
    if (isNext) this.#copy();
    return isNext;
  }

  #peek(): number {
    return this.#offset < this.#input.length ? this.#input[this.#offset]! : END;
  }

  #copy(): void {
    this.#output[this.#length++] = this.#input[this.#offset++]!;
  }

  #fail(): never {
    const found = this.#peek() === END ? "end" : JSON.stringify(String.fromCharCode(this.#peek()));
    throw new MalformedBytes(`invalid JSON: unexpected ${found} at byte ${this.#offset}`);
  }
}

/** Returns the text of each element of a compact array, or undefined if there are more than `max`. */
export function splitArray(json: string, max: number): string[] | undefined {
  const parts: string[] = [];
  for (let at = 1, start = 1, depth = 0; json.length > 2 && at < json.length; at++) {
    const code = json.charCodeAt(at);
    if (code === QUOTE) at = endOfString(json, at);
    else if (code === OPEN_BRACKET || code === OPEN_BRACE) depth++;
    else if (depth > 0) depth -= code === CLOSE_BRACKET || code === CLOSE_BRACE ? 1 : 0;
    else if (code === COMMA || at === json.length - 1) {
      if (parts.push(json.slice(start, at)) > max) return undefined;
      start = at + 1;
    }
  }
  return parts;
}

/** Like `splitArray`, for the fields of a compact object. If a name occurs twice, the last field counts. */
export function splitObject(json: string, max: number): Map<string, string> | undefined {
  const fields = splitArray(json, max)?.map((field): [string, string] => {
    const colon = endOfString(field, 0) + 1;
    return [parseString(field.slice(0, colon)), field.slice(colon + 1)];
  });
  return fields && new Map(fields);
}

/** The index of the quote that closes the one at `start`. */
function endOfString(json: string, start: number): number {
  let at = start + 1;
  for (; at < json.length && json.charCodeAt(at) !== QUOTE; at++) if (json.charCodeAt(at) === BACKSLASH) at++;
  return at;
}

/** Decodes a JSON string literal, given with its quotes. */
export function parseString(json: string): string {
  return json.includes("\\") ? (JSON.parse(json) as string) : json.slice(1, -1);
}

/** The UTF-8 size of `JSON.stringify(text)`, which can be six times as long as the text. */
export function quotedBytes(text: string): number {
  let bytes = 2;
  for (let at = 0; at < text.length; at++) {
    const code = text.charCodeAt(at);
    if (code < 0x80) bytes += ASCII_BYTES[code]!;
    else if (code < 0x800) bytes += 2;
    else if (code < 0xd800 || code > 0xdfff) bytes += 3;
    // Each half of a surrogate pair takes two bytes.
    else bytes += text.codePointAt(code < 0xdc00 ? at : at - 1)! > 0xffff ? 2 : 6;
  }
  return bytes;
}

const ASCII_BYTES = Uint8Array.from(
  { length: 0x80 },
  (_, code) => JSON.stringify(String.fromCharCode(code)).length - 2,
);

/** Turns an integer that is written like 5.0 or -0 into plain digits. No other JSON text becomes an integer. */
export function withoutZeroFraction(number: string): string {
  return number.replace(/\.0+$/, "").replace(/^-0$/, "0");
}

function isDigit(byte: number): boolean {
  return byte >= ZERO && byte <= ZERO + 9;
}

function toByteSet(characters: string): Uint8Array {
  return Uint8Array.from({ length: 0x80 }, (_, code) =>
    Number(characters.includes(String.fromCharCode(code))),
  );
}

const END = -1;
const [TAB, LINE_FEED, RETURN, SPACE, QUOTE, BACKSLASH] = [0x09, 0x0a, 0x0d, 0x20, 0x22, 0x5c];
const [PLUS, COMMA, MINUS, DOT, ZERO, COLON] = [0x2b, 0x2c, 0x2d, 0x2e, 0x30, 0x3a];
const [CAPITAL_E, LETTER_E, LETTER_U] = [0x45, 0x65, 0x75];
const [OPEN_BRACKET, CLOSE_BRACKET, OPEN_BRACE, CLOSE_BRACE] = [0x5b, 0x5d, 0x7b, 0x7d];
const BYTE_ORDER_MARK = [0xef, 0xbb, 0xbf];
const WORDS = new Map(["true", "false", "null"].map((word) => [word.charCodeAt(0), word]));
const ESCAPES = toByteSet('"\\/bfnrt');
const HEX_DIGITS = toByteSet("0123456789abcdefABCDEF");
