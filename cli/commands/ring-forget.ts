import { setTimeout as delay } from "node:timers/promises";
import type { Command } from "commander";
import { type AdminClient, callAnyProposer } from "../../client/admin.ts";
import { DynamoError } from "../../client/errors.ts";
import { clusterViewCacheMs } from "../../common/api/deployment.ts";
import { describeLoss, hasLostKeys, KEEP_APPLICATIONS_AWAY } from "../../common/api/health.ts";
import type { ForgetNodesResult } from "../../common/api/ring.ts";
import { NodeNames } from "../../common/format.ts";
import { globalOptions, openAdmins, readAdminToken } from "../global-options.ts";
import { type CliIo, confirm, EXIT, type ExitCode, runAndClose, UsageError } from "../io.ts";
import { latestRing, resolveNode } from "../ring.ts";
import { scaled } from "../timeout-scale.ts";
import { fetchClusterView, fetchUptimes } from "./status.ts";

/** The two decisions of an administrator after a disaster: that nodes are gone, and that the loss has been dealt with. */

/** Without a majority, every survivor writes the ring to disk twice. */
const MIN_TIMEOUT_MS = 30_000;
/** Right after a node has stopped or the ring has changed, the members need a few seconds to agree on that. */
const SETTLE_MS = 10_000;
const RETRY_MS = 500;
const TRANSIENT_CODES: readonly string[] = [
  "node_running",
  "stale_epoch",
  "concurrent_change",
  "consensus_timeout",
];

export function addRingForgetCommand(ring: Command, io: CliIo, exit: (code: ExitCode) => void): void {
  ring
    .command("forget")
    .description("give up nodes that are gone for good, so that nothing waits for them")
    .argument(
      "<node...>",
      "members or departed nodes, by name, ID or address, as listed by `dynamokv status`",
    )
    .option("-y, --yes", "skip the confirmation prompt; required without a terminal")
    .addHelpText("after", FORGET_HELP)
    .action(async (references: string[], { yes = false }: { yes?: boolean }, command: Command) => {
      const { admins, isText } = await connect(command);
      await runAndClose(admins, async () => {
        const { ring: current, admin } = await latestRing(admins);
        const { members } = await admin.members();
        const nodes = [...new Set(references.map((reference) => resolveNode(members, reference).id))];
        const names = new NodeNames(members);
        const list = nodes.map((id) => names.of(id)).join(", ");
        const listed = [
          ...current.members.filter(({ forgotten }) => !forgotten).map(({ id }) => id),
          ...current.departed,
        ];
        const toCheck = nodes.filter((id) => listed.includes(id));
        await refuseRunning(command, toCheck, names);
        const preview = await forget(admins, nodes, true);
        // Without --yes, a script still needs to see what it would decide.
        (isText ? io.out : io.err)(formatPreview(list, preview, current.parameters.partitions));
        if (!(await confirm(io, { question: "Are they gone for good?", yes }))) {
          io.err("nothing was changed\n");
          return exit(EXIT.failed);
        }
        // A node may have come back while the question was open.
        if (!yes) await refuseRunning(command, toCheck, names);
        const result = await forget(admins, nodes, false);
        if (!isText) io.out(`${JSON.stringify({ nodes, ...result })}\n`);
        else io.out(`\nforgot ${list} at epoch ${result.epoch}\n${await formatNextSteps(admins)}`);
        exit(EXIT.ok);
      });
    });
}

const FORGET_HELP = `
Use this only for nodes whose data will never come back. A node that is merely down needs nothing, and one that runs
can hand over its data with \`dynamokv ring leave\`. The command first shows how many partitions have lost data.

List the lost nodes in --admin too. A survivor cannot tell a lost node from one that it cannot reach, but the command
refuses a node that responds to it.

It moves no data and changes no owner: continue with \`dynamokv ring replace\` or \`dynamokv ring leave\`, as
\`dynamokv doctor\` says. If half of the members or more are lost, name all of them at once.

It cannot be undone. A forgotten node that returns stops serving and quarantines its data when it reaches a member.

Example:
  dynamokv ring forget node-2 node-5`;

/**
 * The members refuse only a node that one of them can reach. Example: node-1 is cut off from node-2 and node-3, and
 * would forget both, which then quarantine every write that they have acknowledged since.
 */
async function refuseRunning(command: Command, nodes: readonly string[], names: NodeNames): Promise<void> {
  // These clients have the ordinary timeout, because a lost host may never respond.
  const admins = await openAdmins(globalOptions(command));
  await runAndClose(admins, async () => {
    const { uptimes, refusing } = await fetchUptimes(admins);
    // A node with another cluster secret is cut off from its peers, and over TLS it refuses this command too.
    if (refusing.length > 0)
      throw new DynamoError(
        `${refusing.join(", ")} refused this command, so a node runs there, and it may be one of those to forget. ` +
          "Check its cluster secret and its address. If it is another node, leave it out of --admin.",
        { code: "node_running" },
      );
    const running = nodes.filter((id) => uptimes.has(id)).map((id) => names.of(id));
    if (running.length === 0) return;
    throw new DynamoError(
      `${running.join(", ")} responded to this command, and only a node that is gone for good can be forgotten. ` +
        "If the other nodes cannot reach a running node, fix the network. To give up its data, stop it first.",
      { code: "node_running" },
    );
  });
}

async function forget(
  admins: readonly AdminClient[],
  nodes: readonly string[],
  dryRun: boolean,
): Promise<ForgetNodesResult> {
  const deadlineMs = performance.now() + scaled(SETTLE_MS);
  // A retry keeps the ring version unless that is stale. If an earlier attempt has already removed an ID, a node treats
  // it as forgotten only if its own ring is later than that of the request.
  for (let { ring } = await latestRing(admins); ;) {
    const request = { nodes, generation: ring.generation, epoch: ring.epoch, dryRun };
    try {
      return await callAnyProposer(admins, (admin) => admin.forgetNodes(request));
    } catch (error) {
      if (!(error instanceof DynamoError && TRANSIENT_CODES.includes(error.code))) throw error;
      if (performance.now() >= deadlineMs) throw error;
      await delay(RETRY_MS);
      if (error.code === "stale_epoch") ({ ring } = await latestRing(admins));
    }
  }
}

function formatPreview(names: string, preview: ForgetNodesResult, partitions: number): string {
  const { lostPartitions, incompletePartitions, canceledChange } = preview;
  return [
    `Forgetting ${names}:`,
    `- ${lostPartitions} of ${partitions} partitions have no surviving owner` +
      (lostPartitions === 0 ? "." : ". Only a backup has their keys."),
    ...(lostPartitions === 0 ? [] : [`- ${KEEP_APPLICATIONS_AWAY}`]),
    `- ${incompletePartitions} more may lack their latest writes` +
      (incompletePartitions === 0 ? "." : ": deleted keys may return, and counters and locks may go back."),
    "- In any partition, a write or renewal that reached only these nodes is lost, as with w=1 or in a hint.",
    "- So is a change to users that no other node has received yet. Check recent ones with `dynamokv user list`.",
    ...(canceledChange === null ? [] : [`- Ring change ${canceledChange} cannot complete, and is canceled.`]),
    "",
  ].join("\n");
}

async function formatNextSteps(admins: readonly AdminClient[]): Promise<string> {
  // Let the node's cached view of the cluster expire, because it may be from before the decision.
  await delay(clusterViewCacheMs((await latestRing(admins)).ring.members.length));
  const { issues } = (await fetchClusterView(admins)).health;
  return issues
    .filter(({ code }) => code === "node_forgotten" || code === "data_lost")
    .map(({ message, action }) => `${message}\n  Next: ${action}\n`)
    .join("");
}

export function addAcknowledgeLossCommand(program: Command, io: CliIo, exit: (code: ExitCode) => void): void {
  program
    .command("acknowledge-loss")
    .description("end the report of lost data, after restoring what a backup has")
    .option("-y, --yes", "skip the confirmation prompt; required without a terminal")
    .addHelpText(
      "after",
      "\nAfter a loss of nodes or files, the cluster reports `data_lost` until you run this. From then on, the keys\n" +
        "that had no intact copy count as absent. Restore first, because `dynamokv restore --only-lost` needs the report.",
    )
    .action(async ({ yes = false }: { yes?: boolean }, command: Command) => {
      const { admins, isText } = await connect(command);
      await runAndClose(admins, async () => {
        const { ring: latest, latestFirst } = await latestRing(admins);
        const { loss, epoch, parameters, members } = latest;
        if (loss !== undefined) {
          // The nodes refuse this too, but only after the question.
          if (members.some(({ forgotten }) => forgotten))
            throw new UsageError("replace or remove the forgotten members first, as `dynamokv doctor` says");
          (isText ? io.out : io.err)(
            `${describeLoss(loss, parameters.partitions)}\n${hasLostKeys(loss) ? RESTORE_FIRST : ""}`,
          );
          if (!(await confirm(io, { question: "Have you restored what you can?", yes }))) {
            io.err("nothing was changed\n");
            return exit(EXIT.failed);
          }
          await callAnyProposer(latestFirst, (admin) => admin.acknowledgeLoss({ epoch }));
        }
        const text = loss === undefined ? "the cluster reports no loss of data" : "acknowledged the loss";
        io.out(`${isText ? text : JSON.stringify({ acknowledged: loss ?? null })}\n`);
        exit(EXIT.ok);
      });
    });
}

const RESTORE_FIRST =
  "Once this is acknowledged, the lost keys count as absent, and a restore with --only-lost no longer finds them.\n";

async function connect(command: Command): Promise<{ admins: readonly AdminClient[]; isText: boolean }> {
  const options = globalOptions(command);
  const timeoutMs = Math.max(options.timeoutMs, scaled(MIN_TIMEOUT_MS));
  const admins = await openAdmins({ ...options, timeoutMs }, await readAdminToken(options));
  return { admins, isText: options.output === "text" };
}
