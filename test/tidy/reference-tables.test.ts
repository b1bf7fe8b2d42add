/**
 * Tables of the reference must say what the code says. The meaning of a metric is also its help text in
 * Prometheus, and the meaning of a setting is what `--help` shows.
 */
import { execFileSync } from "node:child_process";
import { readFileSync } from "node:fs";
import { basename, join } from "node:path";
import { expect } from "chai";
import { DynamoClient } from "../../client/client.ts";
import { adminDocument } from "../../common/api/openapi/admin-api.ts";
import { clientDocument } from "../../common/api/openapi/client-api.ts";
import { settingsTable } from "../../node/config/settings.ts";
import { allMetrics } from "./all-metrics.ts";
import { projectFiles, projectRoot } from "./source-tree.ts";

/** All rows whose first cell begins with `prefix`, as plain text, with the cells of these columns only. */
function rowsOf(markdown: string, prefix: string, columns: readonly string[]): string[] {
  let header: readonly string[] = [];
  return markdown.split("\n").flatMap((line) => {
    const plain = line.replaceAll(/\[([^\]]*)\]\([^)]*\)/g, "$1").replaceAll(/[`*]/g, "");
    const cells = plain.split("|").map((cell) => cell.trim());
    if (cells[1] === columns[0]) header = cells;
    if (!cells[1]?.startsWith(prefix)) return [];
    return [columns.map((column) => cells[header.indexOf(column)] ?? "").join(" | ")];
  });
}

function expectSame(documented: readonly string[], inCode: readonly string[]): void {
  expect(inCode.filter((row) => !documented.includes(row))).to.deep.equal([]);
  expect(documented.filter((row) => !inCode.includes(row))).to.deep.equal([]);
}

function read(page: string): string {
  return readFileSync(join(projectRoot(), page), "utf8");
}

describe("tidy: tables of the reference", () => {
  it("docs/reference/command-line.md has what `./dynamokv --help` prints", () => {
    const help = execFileSync(join(projectRoot(), "dynamokv"), ["--help"], { encoding: "utf8" });
    expect(/```text\n([^]*)```/.exec(read("docs/reference/command-line.md"))?.[1]).to.equal(help);
  });

  it("docs/reference/metrics.md has every metric of nodes and operator, and no other", () => {
    const metrics = allMetrics().map(({ name, help, type, labelNames }) =>
      [name, type, labelNames.join(", "), help].join(" | "),
    );
    expect(metrics).to.have.length.above(90);
    expectSame(
      rowsOf(read("docs/reference/metrics.md"), "dynamokv_", ["metric", "type", "labels", "meaning"]),
      metrics,
    );
  });

  it("the OpenAPI documents in docs/ are what nodes serve (npm run openapi)", () => {
    for (const [page, document] of [
      ["docs/reference/openapi-client.json", clientDocument()],
      ["docs/reference/openapi-admin.json", adminDocument()],
    ] as const)
      expect(JSON.parse(read(page)), page).to.deep.equal(JSON.parse(JSON.stringify(document)));
  });

  it("docs/reference/settings.md has every setting of a node, and no other", () => {
    const [forNodes] = read("docs/reference/settings.md").split("\n## The cluster secret\n");
    expectSame(
      rowsOf(forNodes!, "DYNAMOKV_", ["variable", "flag", "default", "meaning"]),
      settingsTable.map(({ env, flag, defaultText = "required", description }) =>
        [env, flag, defaultText, description].join(" | "),
      ),
    );
  });

  it("docs/reference/http-api.md has every path of the admin port, and no other", () => {
    const rows = ["GET", "POST"].flatMap((method) =>
      rowsOf(read("docs/reference/http-api.md"), `${method} /admin/`, ["request"]),
    );
    const routes = projectFiles((path) => path.startsWith("node/http/admin/"));
    const inCode = routes.flatMap(({ text }) => [...text.matchAll(/"(\/admin\/v1\/[a-z/-]+)"/g)]);
    expectSame(
      rows.map((row) => row.replace(/^[A-Z]+ /, "").replace("/{bucket}/{key}", "")),
      inCode.map(([, path]) => path!),
    );
  });

  it("docs/reference/http-api.md says of every error of the client port what it means, and what to do", () => {
    const columns = ["status", "code", "meaning", "what to do"];
    const rows = ["4", "5"].flatMap((status) => rowsOf(read("docs/reference/http-api.md"), status, columns));
    expect(rows.filter((row) => row.split(" | ").some((cell) => cell.trim() === ""))).to.deep.equal([]);
    const types = {
      BadRequestCode: "node/http/errors.ts",
      FailureCode: "node/core/coordinator/types.ts",
    };
    const codes = Object.entries(types).flatMap(([type, file]) => {
      const declared = new RegExp(`type ${type} =([^;]*);`).exec(read(file))![1]!;
      return [...declared.matchAll(/"(\w+)"/g)].map(([, code]) => code!);
    });
    expect(codes).to.include.members(["invalid_ttl", "storage_failed"]);
    expect(codes.filter((code) => !rows.some((row) => row.includes(code)))).to.deep.equal([]);
  });

  it("docs/explanation/decisions/README.md has every decision", () => {
    const pages = projectFiles((path) => /^docs\/explanation\/decisions\/\d/.test(path)).map(({ path }) =>
      basename(path),
    );
    expect(pages).to.have.length.above(10);
    const index = read("docs/explanation/decisions/README.md");
    expect(pages.filter((page) => !index.includes(`](${page})`))).to.deep.equal([]);
  });

  it("docs/reference/nodejs-client.md has every option, method and error code of the client", () => {
    const interfaces = ["client.ts", "options.ts"].map((file) => read(`client/${file}`)).join("");
    const options = interfaces.matchAll(/^ {2}readonly (\w+)\?:/gm);
    const codes = /type ClientErrorCode =([^;]*);/.exec(read("client/errors.ts"))![1]!;
    const names = [
      ...[...options].map(([, name]) => name!),
      ...Object.getOwnPropertyNames(DynamoClient.prototype).filter((name) => name !== "constructor"),
      ...codes.match(/\w+/g)!,
    ];
    expect(names).to.include.members(["waitMs", "signal", "putBlind", "client_busy"]);
    const rows = read("docs/reference/nodejs-client.md")
      .match(/^\| `.*/gm)!
      .join("\n");
    expect(names.filter((name) => !new RegExp(`\`${name}[\`(]`).test(rows))).to.deep.equal([]);
  });

  it("reads a table by the names of its columns, without links and marks", () => {
    const table = "| metric | type | meaning |\n| --- |\n| `a_total` | **counter** | by [memory](#b) |";
    expect(rowsOf(table, "a_", ["metric", "meaning", "type"])).to.deep.equal([
      "a_total | by memory | counter",
    ]);
  });
});
