import { expect } from "chai";
import { ProgressBar } from "../../../cli/progress.ts";

describe("ProgressBar", () => {
  const createBar = (stderrIsTerminal: boolean): { output: string[]; bar: ProgressBar } => {
    const output: string[] = [];
    const err = (text: string): void => void output.push(text);
    return { output, bar: new ProgressBar({ stderrIsTerminal, err, redraw: err }) };
  };

  it("redraws one line on a terminal and ends it when closed", () => {
    const { output, bar } = createBar(true);
    bar.show({ label: "moving", done: 1, total: 4, note: "three to go" });
    bar.show({ label: "moving", done: 4, total: 4, note: "" });
    bar.close();
    bar.close();
    expect(output[0]).to.equal(`moving [${"#".repeat(8)}${"-".repeat(22)}] 25 % 1/4  three to go`);
    expect(output.slice(1)).to.deep.equal([`moving [${"#".repeat(30)}] 100 % 4/4  `, "\n"]);
  });

  it("prints a line every 10 % without a terminal", () => {
    const { output, bar } = createBar(false);
    for (let done = 0; done <= 100; done++) bar.show({ label: "moving", done, total: 100, note: "" });
    bar.show({ label: "ending", done: 100, total: 100, note: "one to go" });
    bar.close();
    expect(output.length).to.equal(12);
    expect(output[1]).to.equal("moving: 10 of 100 (10 %)\n");
    expect(output.at(-1)).to.equal("ending: 100 of 100 (100 %), one to go\n");
  });

  it("shows 100 % if the total is zero", () => {
    const { output, bar } = createBar(false);
    bar.show({ label: "moving", done: 0, total: 0, note: "" });
    expect(output).to.deep.equal(["moving: 0 of 0 (100 %)\n"]);
  });
});
