import { readFileSync } from "node:fs";
import { expect } from "chai";
import { COMMANDS, commandGroup } from "../../../../../node/redis/commands/table.ts";

describe("the Redis command table", () => {
  it("matches the table in docs/redis.md", () => {
    const page = readFileSync(new URL("../../../../../docs/redis.md", import.meta.url), "utf8");
    const rows = [...page.matchAll(/^\| (?!others)(\w+) +\| ([A-Z_ ]+?) +\|$/gm)];
    const listed = rows.flatMap(([, group, names]) => names!.split(" ").map((each) => `${group} ${each}`));
    expect(listed).to.have.members([...COMMANDS.keys()].map((each) => `${commandGroup(each)} ${each}`));
  });
});
