/** Checks that the benchmark charts and tables show the stored results. */
import { expect } from "chai";
import { generateFiles } from "../../bench/publish.ts";
import { projectFiles } from "../support/source-tree.ts";

describe("architecture: benchmark results", () => {
  it("the charts and tables match the stored results (npm run bench -- --render)", async () => {
    const files = projectFiles((path) =>
      /^bench\/README\.md$|^docs\/(?:comparison\.md$|pictures\/benchmark)/.test(path),
    );
    expect(Object.fromEntries(files.map(({ path, text }) => [path, text]))).to.deep.equal(
      await generateFiles(),
    );
  });

  it("the README quotes the capacities that the benchmarks' page has", async () => {
    const [readme] = projectFiles((path) => path === "README.md");
    const section = /^## Performance$(.*?)^## /ms.exec(readme!.text)![1]!.replaceAll("\n", " ");
    const figures = section.match(/\d[\d,]+\d(?: to [\d,]+\d)?/g)!.map((each) => each.replace(" to ", "–"));
    const page = (await generateFiles())["docs/comparison.md"]!;
    expect(page.split("|").map((cell) => cell.trim())).to.include.members(figures);
  });
});
