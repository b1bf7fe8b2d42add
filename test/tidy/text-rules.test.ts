import { expect } from "chai";
import { ENV } from "../../common/api/deployment.ts";
import { projectFiles, type SourceFile } from "./source-tree.ts";
import { danglingLinks, machineTraces, missingSources, undocumentedVariables } from "./text-rules.ts";

describe("tidy: text", () => {
  const files = projectFiles();
  const paths = files.map(({ path }) => path);

  it("the project's documents, settings and lockfile are seen", () => {
    const known = ["README.md", "package.json", "package-lock.json", "Makefile", ".ci/run"];
    expect(known.filter((path) => !paths.includes(path))).to.deep.equal([]);
    expect(paths.filter((path) => path.startsWith("docs/")).length).to.be.greaterThan(3);
  });

  it("every environment variable is documented, and every documented one is read", () => {
    expect(undocumentedVariables(files, Object.values(ENV))).to.deep.equal([]);
  });

  it("links of documents lead to files and headings that exist", () => {
    expect(danglingLinks(files)).to.deep.equal([]);
  });

  it("source files that documents name exist", () => {
    expect(missingSources(files)).to.deep.equal([]);
  });

  it("no file names a directory of somebody's machine or a registry", () => {
    expect(machineTraces(files)).to.deep.equal([]);
  });

  it("refuses a variable that only the code or only the document knows", () => {
    const code = file("node/config/env.ts", `read("DYNAMOKV_A"); read("DYNAMOKV_B");`);
    expect(
      undocumentedVariables([code, file("docs/OPERATIONS.md", "DYNAMOKV_B, DYNAMOKV_OLD")], ["DYNAMOKV_SET"]),
    ).to.deep.equal([
      "DYNAMOKV_A is explained neither in README.md nor in docs/",
      "DYNAMOKV_SET is explained neither in README.md nor in docs/",
      "DYNAMOKV_OLD is in the documents, but nothing reads it",
    ]);
    expect(undocumentedVariables([], [])).to.have.lengthOf(1);
  });

  it("refuses a link to a missing file or heading, and no other", () => {
    const other = file("docs/API.md", "# Put, and get\n## `GET /v1/ring`\n## Twice\n## Twice\n");
    const good =
      "[a](docs/API.md) [b](docs/API.md#put-and-get) [c](docs/API.md#get-v1ring) [d](docs/) [e](#top)";
    const more =
      "[f](docs/API.md#twice-1) [g](https://example.org/none) `[h](none.md)`\n```\n[i](none.md)\n```\n";
    expect(danglingLinks([file("README.md", `# Top\n${good}\n${more}`), other])).to.deep.equal([]);
    const bad = file("docs/a.md", "[a](none.md)\n\n[b](API.md#none) ![c](d.png) [e](../)");
    expect(danglingLinks([bad, other])).to.deep.equal([
      "docs/a.md:1: none.md: there is no docs/none.md",
      "docs/a.md:3: API.md#none: docs/API.md has no such heading",
      "docs/a.md:3: d.png: there is no docs/d.png",
    ]);
  });

  it("refuses the name of a source file that is gone, and no other", () => {
    const code = file("node/a/put.ts", "");
    const document = file("docs/a.md", "`node/a/put.ts`\n[put](../node/a/put.ts) `put.test.ts`");
    expect(missingSources([code, document])).to.deep.equal(["docs/a.md:2: there is no put.test.ts"]);
  });

  it("refuses directories of machines and registries, and no other path", () => {
    const traces = ["work/main/a", "home/ada/a", "Users/ada/a", "root/.npmrc"].map((path) => `see /${path}`);
    const hosts = [["https:/", "registry.example.org/a"].join("/"), JSON.stringify({ resolved: "a" })];
    for (const text of [...traces, ...hosts])
      expect(machineTraces([file("a.md", text)]), text).to.have.lengthOf(1);
    const fine = "/var/lib/dynamokv /tmp/a docs/work/a ./home/a https://github.com/a /etc/dynamokv";
    expect(machineTraces([file("a.md", fine)])).to.deep.equal([]);
  });
});

function file(path: string, text: string): SourceFile {
  return { path, text };
}
