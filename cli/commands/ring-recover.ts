import type { Command } from "commander";
import type { AdminRing } from "../../common/api/admin.ts";
import { NodeNames } from "../../common/format.ts";
import { collectList, globalOptions, openAdmins, readAdminToken } from "../global-options.ts";
import { type CliIo, EXIT, type ExitCode, UsageError } from "../io.ts";
import { latestRing, resolveNode } from "../ring.ts";
import { scaled } from "../timeout-scale.ts";

/**
 * `dynamokv ring recover`: rebuilds the ring from the survivors after a majority of the members is
 * permanently lost.
 */

interface RecoverOptions {
  readonly survivors: readonly string[];
  readonly yes?: boolean;
}

export function addRingRecoverCommand(ring: Command, io: CliIo, exit: (code: ExitCode) => void): void {
  ring
    .command("recover")
    .description("rebuild the ring from the survivors after permanently losing a majority of the members")
    .requiredOption("--survivors <node,...>", "all surviving members, by name, ID or address", collectList)
    .option("-y, --yes", "apply the change; without this, only describe it")
    .addHelpText(
      "after",
      "\nChanging the ring requires a majority of its members. This command starts a new generation with only the\n" +
        "survivors. Data that was stored only on the lost members is gone. A lost member that is still running in isolation\n" +
        "serves the old ring until it reaches a survivor, so make sure that it is stopped and never comes back.\n\n" +
        "The command is rejected if the survivors are a majority (use leave or replace instead), unless too few of them\n" +
        "still have their ring store (ring.json). Until anti-entropy has synced the survivors, which takes minutes,\n" +
        "a read may miss data that only one of them has.\n\nExample:\n" +
        "  dynamokv ring recover --survivors node-1 --admin http://10.0.0.7:9080 --yes",
    )
    .action(async (_: unknown, command: Command) => {
      const options = { ...globalOptions(command), ...command.opts<RecoverOptions>() };
      const adminOptions = { ...options, timeoutMs: Math.max(options.timeoutMs, scaled(MIN_TIMEOUT_MS)) };
      const admins = await openAdmins(adminOptions, await readAdminToken(options));
      try {
        const { ring: latest, admin } = await latestRing(admins, adminOptions.timeoutMs);
        const { members } = await admin.members();
        const survivors = options.survivors.map((name) => resolveNode(members, name).id);
        if (options.yes !== true)
          throw new UsageError(formatWarning(latest, survivors, new NodeNames(members)));
        const { generation, epoch } = latest;
        const result = await admin.recoverRing({ survivors, generation, epoch });
        const text = `recovered: generation ${result.generation}, epoch ${result.epoch}, ${survivors.length} members\n`;
        io.out(options.output === "json" ? `${JSON.stringify(result)}\n` : text);
        exit(EXIT.ok);
      } finally {
        for (const admin of admins) admin.close();
      }
    });
}

function formatWarning(
  { members, generation }: AdminRing,
  survivors: readonly string[],
  names: NodeNames,
): string {
  const lost = members.filter(({ id }) => !survivors.includes(id)).map(({ id }) => `  ${names.of(id)}`);
  return (
    `nothing was changed. Pass --yes to start generation ${generation + 1} with ${survivors.length} of ` +
    `${members.length} members and permanently remove these:\n${lost.join("\n")}`
  );
}

const MIN_TIMEOUT_MS = 30_000;
