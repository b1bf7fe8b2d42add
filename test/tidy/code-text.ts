/**
 * Splits TypeScript into code and comments. So a rule about code does not react to a word in a comment or a
 * string. This is a small lexer, because TypeScript 7 offers programs no parser. It knows comments, strings,
 * templates and regular expressions. It replaces what it leaves out by spaces and keeps every line break in
 * place.
 */

export interface CodeText {
  /** Comments are blanked and strings are kept. Rules about imports read this. */
  readonly withStrings: string;
  /**
   * Comments and the insides of strings, templates and regular expressions are blanked. Rules about
   * identifiers read this.
   */
  readonly bare: string;
  readonly comments: readonly { readonly line: number; readonly text: string }[];
}

type Kind = "code" | "comment" | "text";
interface Piece {
  readonly kind: Kind;
  readonly text: string;
}

const known = new Map<string, CodeText>();

/** Many rules ask for the same files, so each text is split once. */
export function splitCode(source: string): CodeText {
  const split = known.get(source) ?? readPieces(source);
  known.set(source, split);
  return split;
}

function readPieces(source: string): CodeText {
  let withStrings = "";
  let bare = "";
  let line = 1;
  const comments: { line: number; text: string }[] = [];
  for (const piece of pieces(source)) {
    withStrings += piece.kind === "comment" ? blank(piece.text) : piece.text;
    bare += piece.kind === "code" ? piece.text : blank(piece.text);
    if (piece.kind === "comment") comments.push({ line, text: piece.text });
    line += piece.text.split("\n").length - 1;
  }
  return { withStrings, bare, comments };
}

/** 1-based line of an index into the source or into either text of CodeText. */
export function lineAt(text: string, index: number): number {
  let line = 1;
  for (let at = text.indexOf("\n"); at !== -1 && at < index; at = text.indexOf("\n", at + 1)) line += 1;
  return line;
}

function blank(text: string): string {
  return text.replaceAll(/[^\n]+/g, (line) => " ".repeat(line.length));
}

const COMMENT = /\/\/[^\n]*|\/\*[\s\S]*?\*\//y;
const STRING = /"(?:[^"\\\n]|\\[\s\S])*"|'(?:[^'\\\n]|\\[\s\S])*'/y;
const REGEX = /\/(?:[^/\\\n[]|\\.|\[(?:[^\]\\\n]|\\.)*\])+\/[a-z]*/y;
/** Code in which no comment, string, template or regular expression begins or goes on. */
const PLAIN_CODE = /[^/"'`{}]+/y;
const TEMPLATE_TEXT = /(?:[^`\\$]|\\[\s\S]|\$(?!\{))*/y;
/** What may stand before a regular expression. After anything else, a slash means division. */
const BEFORE_REGEX = /(?:^|[(,=:[!&|?{};+\-*%<>~^\n]|\b(?:return|typeof|case|in|of|await|yield|throw))\s*$/;

function* pieces(source: string): Generator<Piece> {
  let at = 0;
  let code = "";
  // For each open template: the number of open braces inside its current `${…}`.
  const braces: number[] = [];
  const take = (pattern: RegExp): string | undefined => {
    pattern.lastIndex = at;
    return pattern.exec(source)?.[0];
  };
  while (at < source.length) {
    const plain = take(PLAIN_CODE) ?? "";
    code += plain;
    at += plain.length;
    const comment = take(COMMENT);
    const text =
      comment ??
      take(STRING) ??
      (source[at] === "/" && BEFORE_REGEX.test(code.slice(-40)) ? take(REGEX) : undefined);
    if (text !== undefined) {
      if (code !== "") yield { kind: "code", text: code };
      code = "";
      yield { kind: comment === undefined ? "text" : "comment", text };
      at += text.length;
      // `code` is empty here, as at the start of the source: the next slash may begin a regular expression.
      continue;
    }
    const char = source[at] ?? "";
    const opensTemplate = char === "`";
    const depth = braces.at(-1);
    const resumesTemplate = char === "}" && depth === 0;
    if (char === "{" && depth !== undefined) braces[braces.length - 1] = depth + 1;
    if (char === "}" && depth !== undefined && depth > 0) braces[braces.length - 1] = depth - 1;
    code += char;
    at += 1;
    if (!opensTemplate && !resumesTemplate) continue;
    const inside = take(TEMPLATE_TEXT) ?? "";
    yield { kind: "code", text: code };
    yield { kind: "text", text: inside };
    at += inside.length;
    code = source[at] === "`" ? "`" : "${";
    at += code.length;
    if (opensTemplate && code === "${") braces.push(0);
    if (resumesTemplate && code === "`") braces.pop();
  }
  if (code !== "") yield { kind: "code", text: code };
}
