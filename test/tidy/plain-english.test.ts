import { expect } from "chai";

import {
  CELL_CHARACTERS_MAX,
  COMMENT_COLUMNS_MAX,
  commentsOnly,
  longCells,
  longSentences,
  rareWords,
  SENTENCE_WORDS_MAX,
  stringsOnly,
  wideComments,
} from "./plain-english.ts";
import { projectFiles, typescriptFiles } from "./source-tree.ts";

describe("tidy: plain English", () => {
  const documents = projectFiles((path) => path.endsWith(".md"));

  it("looks at the documents", () => {
    expect(documents.map(({ path }) => path)).to.include.members(["README.md", "docs/reference/http-api.md"]);
  });

  it("documents use words that most readers know", () => {
    expect(rareWords(documents)).to.deep.equal([]);
  });

  it("comments do so too, in short sentences, and end at their column", () => {
    const sources = typescriptFiles();
    const comments = sources.map(commentsOnly);
    expect([...rareWords(comments), ...longSentences(comments), ...wideComments(sources)]).to.deep.equal([]);
  });

  it("so do the messages of commands, of the operator and of nodes", () => {
    const sources = typescriptFiles().filter(({ path }) => /^(?:client|operator|node)\//.test(path));
    expect(rareWords(sources.map(stringsOnly))).to.deep.equal([]);
  });

  it("cells of tables are short", () => {
    expect(longCells(documents)).to.deep.equal([]);
  });

  it("sentences of documents are short", () => {
    expect(longSentences(documents)).to.deep.equal([]);
  });

  it("refuses a rare word, also across two lines, and not in code", () => {
    const text = "Whoever asks\nis told so\nmany things.\n`anew`, address\n```\nwhom\n```\nIt convicts.\n";
    expect(rareWords([{ path: "a.md", text }]).map((found) => found.split("”")[0])).to.have.members([
      "a.md:1: “Whoever",
      "a.md:2: “so many",
      "a.md:8: “convicts",
    ]);
  });

  it("refuses a long cell, code included, and not a long row", () => {
    const fits = "a".repeat(CELL_CHARACTERS_MAX);
    const text = [`| ${fits} | ${fits} |`, `| b | \`${fits}\` |`, "```", `| ${fits}a |`, "```"].join("\n");
    const found = longCells([{ path: "a.md", text }]);
    expect(found).to.have.lengthOf(1);
    expect(found[0]).to.match(/^a\.md:2: a cell of 122 characters/);
  });

  it("refuses a long sentence, also across lines, and counts neither code nor the next item", () => {
    const fits = Array.from({ length: SENTENCE_WORDS_MAX }, () => "word").join(" ");
    const text = `# ${fits}\n\n${fits}.\n- ${fits} \`a b\`\n- ${fits}\n\n${fits}: ${fits}\nmore | ${fits}\n`;
    expect(longSentences([{ path: "a.md", text }])).to.deep.equal([
      "a.md:7: a sentence of 26 words, at most 25; make it two",
    ]);
  });

  it("refuses a rare word in a comment or a message, and a long line in a comment, and neither in code", () => {
    const fits = `// ${"a".repeat(COMMENT_COLUMNS_MAX - 3)}`;
    const text = `const whoever = 1; // whoever\n/* b\n whom */\n${fits}\n${fits}a\nconst long = "${fits}";\n`;
    const file = { path: "a.ts", text };
    expect(rareWords([commentsOnly(file)]).map((found) => found.split("”")[0])).to.deep.equal([
      "a.ts:1: “whoever",
      "a.ts:3: “whom",
    ]);
    const long = { path: "a.ts", text: `/**\n * ${fits.replaceAll("a", "a ")}\n * b.\n */\n` };
    expect(longSentences([commentsOnly(long)])).to.have.lengthOf(1);
    const said = { path: "a.ts", text: 'const anew = "is told" + "\\nanew"; // whom\n' };
    expect(rareWords([stringsOnly(said)])).to.deep.equal(["a.ts:1: “anew”: “again”"]);
    expect(wideComments([file])).to.deep.equal(["a.ts:5: a comment ends at column 111, at most 110"]);
  });
});
