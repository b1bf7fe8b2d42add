import { type Command, Option } from "commander";
import { callAnyNode } from "../../client/admin.ts";
import { ROUTES } from "../../common/api/routes.ts";
import type { AdminTop } from "../../common/api/top.ts";
import { TOP_VIEWS, topSummary, topTable, type TopView } from "../../common/top-tables.ts";
import { globalOptions, openAdmins, parseCount, readAdminToken } from "../global-options.ts";
import { type CliIo, EXIT, type ExitCode } from "../io.ts";
import { formatTable } from "../output.ts";

interface TopOptions {
  readonly seconds: number;
  readonly limit: number;
  readonly by?: TopView;
}

/** `dynamokv top`: finds the keys, buckets and users that cause the load. */
export function addTopCommand(program: Command, io: CliIo, exit: (code: ExitCode) => void): void {
  const { query } = ROUTES.top;
  const upTo = (max: number) => (text: string) => parseCount(text, { min: 1, max });
  program
    .command("top")
    .description("show the keys, buckets and users with the most requests")
    .option(
      "--seconds <n>",
      `how long to count, up to ${query.seconds.maximum}`,
      upTo(query.seconds.maximum),
      10,
    )
    .option("--limit <n>", `rows in each table, up to ${query.limit.maximum}`, upTo(query.limit.maximum), 10)
    .addOption(new Option("--by <table>", "print only one of the tables").choices(TOP_VIEWS))
    .addHelpText(
      "after",
      "\nAll nodes count the HTTP and Redis requests that they receive, including those that they reject. It requires an\n" +
        "administrator, who sees a key only in a bucket that they may read.\n\n" +
        "Examples:\n  dynamokv top\n  dynamokv top --by user --seconds 30",
    )
    .action(async ({ seconds, limit, by }: TopOptions, command: Command) => {
      const options = globalOptions(command);
      const timeoutMs = options.timeoutMs + 1_000 * seconds;
      const admins = await openAdmins({ ...options, timeoutMs }, await readAdminToken(options));
      try {
        if (options.output === "text") io.err(`Counting requests for ${seconds} s…\n`);
        const top = await callAnyNode(admins, (admin) => admin.top({ seconds, limit }));
        io.out(
          options.output === "json" ? `${JSON.stringify(top)}\n` : formatTop(top, by ? [by] : TOP_VIEWS),
        );
        if (top.missingNodes.length > 0)
          io.err(`warning: no report from ${top.missingNodes.join(", ")}, whose requests are not included\n`);
        exit(EXIT.ok);
      } finally {
        for (const admin of admins) admin.close();
      }
    });
}

function formatTop(top: AdminTop, views: readonly TopView[]): string {
  const tables = views.map((view) => topTable(top, view)).filter(({ rows }) => rows.length > 0);
  const texts = tables.map(({ columns, rows }) =>
    formatTable(
      columns.map(({ title }) => title.toUpperCase()),
      rows,
    ),
  );
  return [`${topSummary(top)}\n`, ...texts].join("\n");
}
