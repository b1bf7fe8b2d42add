/**
 * Checks that the tables in the reference documentation match the code. A metric's description must equal its
 * Prometheus help text.
 */
import { execFileSync } from "node:child_process";
import { readFileSync } from "node:fs";
import { join } from "node:path";
import { expect } from "chai";
import { DynamoClient } from "../../client/client.ts";
import { adminDocument } from "../../common/api/openapi/admin-api.ts";
import { clientDocument } from "../../common/api/openapi/client-api.ts";
import { referencePages } from "../../docs/generate-reference.ts";
import { allMetrics } from "./all-metrics.ts";
import { projectRoot } from "../support/source-tree.ts";

/**
 * Returns the table rows whose first cell starts with `prefix`, as plain text and reduced to the given
 * columns.
 */
function readTableRows(markdown: string, prefix: string, columns: readonly string[]): string[] {
  let header: readonly string[] = [];
  return markdown.split("\n").flatMap((line) => {
    const plain = line.replaceAll(/\[([^\]]*)\]\([^)]*\)/g, "$1").replaceAll(/[`*]/g, "");
    const cells = plain.split("|").map((cell) => cell.trim());
    if (cells[1]?.toLowerCase() === columns[0]) header = cells.map((cell) => cell.toLowerCase());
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

describe("architecture: reference tables", () => {
  it("docs/reference/command-line.md contains the output of `./dynamokv --help`", () => {
    const help = execFileSync(join(projectRoot(), "dynamokv"), ["--help"], { encoding: "utf8" });
    expect(/```text\n([^]*)```/.exec(read("docs/reference/command-line.md"))?.[1]).to.equal(help);
  });

  it("docs/reference/metrics.md lists exactly the metrics of the node and the operator", () => {
    const metrics = allMetrics().map(({ name, help, type, labelNames }) =>
      [name, type, labelNames.join(", "), help].join(" | "),
    );
    expect(metrics).to.have.length.above(90);
    expectSame(
      readTableRows(read("docs/reference/metrics.md"), "dynamokv_", ["metric", "type", "labels", "meaning"]),
      metrics,
    );
  });

  it("the OpenAPI documents in docs/ match the ones that nodes serve (npm run openapi)", () => {
    for (const [page, document] of [
      ["docs/reference/openapi-client.json", clientDocument()],
      ["docs/reference/openapi-admin.json", adminDocument()],
    ] as const)
      expect(JSON.parse(read(page)), page).to.deep.equal(JSON.parse(JSON.stringify(document)));
  });

  it("the generated pages are up to date (npm run reference)", () => {
    for (const [page, text] of Object.entries(referencePages())) expect(read(page), page).to.equal(text);
  });

  it("docs/http.md lists every error code of the client port", () => {
    const columns = ["status", "code"];
    const rows = ["4", "5"].flatMap((status) => readTableRows(read("docs/http.md"), status, columns));
    const types = {
      BadRequestCode: "node/http/errors.ts",
      RequestErrorCode: "node/core/coordinator/types.ts",
    };
    const codes = Object.entries(types).flatMap(([type, file]) => {
      const union = new RegExp(`type ${type} =([^;]*);`).exec(read(file))![1]!;
      return [...union.matchAll(/"(\w+)"/g)].map(([, code]) => code!);
    });
    expect(codes).to.include.members(["invalid_ttl", "storage_failed"]);
    expect(codes.filter((code) => !rows.some((row) => row.includes(code)))).to.deep.equal([]);
  });

  it("docs/nodejs.md and docs/clients.md list every option, method and error code of the client", () => {
    const interfaces = ["client.ts", "options.ts"].map((file) => read(`client/${file}`)).join("");
    const options = interfaces.matchAll(/^ {2}readonly (\w+)\?:/gm);
    const codes = /type ClientErrorCode =([^;]*);/.exec(read("client/errors.ts"))![1]!;
    const names = [
      ...[...options].map(([, name]) => name!),
      ...Object.getOwnPropertyNames(DynamoClient.prototype).filter((name) => name !== "constructor"),
      ...codes.match(/\w+/g)!,
    ];
    expect(names).to.include.members(["queueTimeoutMs", "signal", "putBlind", "client_busy"]);
    const rows = (read("docs/nodejs.md") + read("docs/clients.md")).match(/^\| `.*/gm)!.join("\n");
    expect(names.filter((name) => !new RegExp(`\`${name}[\`(]`).test(rows))).to.deep.equal([]);
  });
});

/**
 * The operator reference must explain every phase, condition and event that a user can see. They are
 * extracted from the union types in the source.
 */

const operatorPage = read("docs/reference/operator.md");

/** Returns the members of the union `type NAME = "a" | "b"` in a file. */
function readUnionMembers(path: string, name: string): string[] {
  const union = new RegExp(`type ${name} =([^;]+);`).exec(read(path))?.[1] ?? "";
  return [...union.matchAll(/"(\w+)"/g)].map(([, term]) => term!);
}

function findUndocumented(terms: readonly string[]): string[] {
  return terms.filter((term) => !new RegExp(`\`(?:[a-z]+)?\\.?${term}\``).test(operatorPage));
}

describe("architecture: docs/reference/operator.md", () => {
  it("documents every phase", () => {
    const phases = readUnionMembers("operator/status/cluster-status.ts", "Phase");
    expect(phases).to.have.length.above(5);
    expect(findUndocumented(phases)).to.deep.equal([]);
  });

  it("documents every condition and its reasons", () => {
    const types = readUnionMembers("operator/status/conditions.ts", "ConditionType");
    expect(types).to.have.length.above(8);
    const conditionCalls = read("operator/status/conditions.ts").matchAll(
      /\b(?:yes|no)\(\s*"(\w+)",\s*"(\w+)"/g,
    );
    const reasons = [...conditionCalls].map(([, , reason]) => reason!);
    const failures = readUnionMembers("operator/status/cluster-summary.ts", "FailureReason");
    const steps = readUnionMembers("operator/plan/step.ts", "StepReason");
    expect(reasons).to.have.length.above(15);
    expect(failures).to.include("SecretMissing");
    expect(steps).to.have.length.above(10);
    expect(findUndocumented([...types, ...reasons, ...failures, ...steps])).to.deep.equal([]);
  });

  it("documents every event", () => {
    const events = readUnionMembers("operator/status/cluster-events.ts", "EventReason");
    const stepEvents = readUnionMembers("operator/plan/step.ts", "StepEventReason");
    expect(events).to.have.length.above(10);
    expect(stepEvents).to.have.length.above(5);
    expect(findUndocumented([...events, ...stepEvents])).to.deep.equal([]);
  });
});
