import type { Command } from "commander";
import type { AdminRing } from "../../common/api/admin.ts";
import { NodeNames } from "../../common/format.ts";
import { globalOptions, openAdmins, readAdminToken } from "../global-options.ts";
import { type CliIo, EXIT, type ExitCode, UsageError } from "../io.ts";
import { latestRing, nodeByName } from "../ring.ts";

/**
 * `dynamokv ring recover`: rebuilds the ring from the survivors after a majority of the members is
 * permanently lost.
 */


interface RecoverOptions {
  readonly survivors: string;
  readonly yes?: boolean;
}

export function addRingRecoverCommand(ring: Command, io: CliIo, exit: (code: ExitCode) => void): void {
  ring
    .command("recover")
    .description("go on with the survivors after a majority of the members is lost for good")
    .requiredOption("--survivors <node,...>", "all members that survive, by name, id or address")
    .option("-y, --yes", "do it: without this it only says what it would do")
    .addHelpText(
      "after",
      "\nNo epoch of a ring can be decided without a majority of its members. This starts a higher generation with\n" +
        "the survivors alone. What only lost members kept is gone. A lost member that still runs, apart, serves the\n" +
        "older ring until it meets a survivor: be sure that it does not, and that it does not come back.\n" +
        "If the survivors are a majority, this is refused: use leave or replace. But it is allowed if too few of them\n" +
        "still have their ring store (ring.json). Until anti-entropy has compared the survivors, which takes minutes,\n" +
        "a read may miss what one of them alone has.\n\nExample:\n" +
        "  dynamokv ring recover --survivors node-1 --admin http://10.0.0.7:9080 --yes",
    )
    .action(async (_: unknown, command: Command) => {
      const options = { ...globalOptions(command), ...command.opts<RecoverOptions>() };
      const patient = { ...options, timeoutMs: Math.max(options.timeoutMs, MIN_PATIENCE_MS) };
      const admins = await openAdmins(patient, await readAdminToken(options));
      try {
        const { ring: latest, admin } = await latestRing(admins, patient.timeoutMs);
        const { members } = await admin.members();
        const given = options.survivors.split(",").map((name) => name.trim());
        const survivors = given.map((name) => nodeByName(members, name).id);
        if (options.yes !== true) throw new UsageError(warning(latest, survivors, new NodeNames(members)));
        const { generation, epoch } = latest;
        const recovered = await admin.recoverRing({ survivors, generation, epoch });
        const text = `recovered: generation ${recovered.generation}, epoch ${recovered.epoch}, ${survivors.length} members\n`;
        io.out(options.output === "json" ? `${JSON.stringify(recovered)}\n` : text);
        exit(EXIT.ok);
      } finally {
        for (const admin of admins) admin.close();
      }
    });
}

function warning({ members, generation }: AdminRing, survivors: readonly string[], names: NodeNames): string {
  const lost = members.filter(({ id }) => !survivors.includes(id)).map(({ id }) => `  ${names.of(id)}`);
  return (
    `nothing was changed. With --yes generation ${generation + 1} begins with ${survivors.length} of ${members.length} members, and ` +
    `these never come back:\n${lost.join("\n")}`
  );
}

const MIN_PATIENCE_MS = 30_000;
