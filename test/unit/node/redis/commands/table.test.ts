import { readFileSync } from "node:fs";
import { expect } from "chai";
import { COMMANDS, groupOf } from "../../../../../node/redis/commands/table.ts";

describe("the table of Redis commands", () => {
  it("is the one of the how-to page", () => {
    const page = readFileSync(
      new URL("../../../../../docs/how-to/redis-clients.md", import.meta.url),
      "utf8",
    );
    const rows = [...page.matchAll(/^\| (?!others)(\w+) +\| ([A-Z ]+?) +\|$/gm)];
    const listed = rows.flatMap(([, group, names]) => names!.split(" ").map((each) => `${group} ${each}`));
    expect(listed).to.have.members([...COMMANDS.keys()].map((each) => `${groupOf(each)} ${each}`));
  });
});
