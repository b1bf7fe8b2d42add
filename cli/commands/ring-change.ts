import { Argument, type Command } from "commander";
import {
  type AdminClient,
  callAnyMember,
  type CapacityShortfall,
  findCapacityShortfalls,
  formatCapacityShortfall,
} from "../../client/admin.ts";
import type { PlanRingChangeRequest, RingChangeType, RingPlan } from "../../common/api/ring.ts";
import { NodeNames } from "../../common/format.ts";
import { globalOptions, type GlobalOptions, openAdmins, readAdminToken } from "../global-options.ts";
import { type CliIo, confirm, EXIT, type ExitCode, UsageError } from "../io.ts";
import { formatRingPlan } from "../output.ts";
import { ProgressBar } from "../progress.ts";
import {
  startPlannedChange,
  cancelChange,
  generateChangeId,
  latestRing,
  resolveNode,
  watchChange,
} from "../ring.ts";
import { scaled } from "../timeout-scale.ts";

/** `dynamokv ring plan|join|leave|replace|cancel`: previews, runs or cancels a membership change. */

interface ChangeOptions {
  readonly yes?: boolean;
  readonly force?: boolean;
  /** False with --no-wait. */
  readonly wait: boolean;
}

/** A plan and the nodes that lack capacity for it. Only nodes listed in --admin can be checked. */
interface CheckedPlan {
  readonly plan: RingPlan & { readonly capacityShortfalls: readonly CapacityShortfall[] };
  readonly names: NodeNames;
  /** See `RingSource`. */
  readonly latestFirst: readonly AdminClient[];
}

interface CommandContext {
  readonly options: GlobalOptions;
  readonly admins: readonly AdminClient[];
  readonly io: CliIo;
}

const NODE_HELP = "node name, ID or address, as listed by `dynamokv status`";
const REPLACE_HELP = "OLD leaves and NEW takes over its partitions";

export function addRingChangeCommands(ring: Command, io: CliIo, exit: (code: ExitCode) => void): void {
  addPlanCommand(ring, io, exit);
  addChangeCommand(ring, io, exit, {
    type: "join",
    description: "add running nodes to the ring and transfer their partitions to them",
    usage: "<node...>",
    example: "dynamokv ring join node-4 node-5",
  });
  addChangeCommand(ring, io, exit, {
    type: "leave",
    description: "transfer all data off members and remove them from the ring",
    usage: "<node...>",
    example: "dynamokv ring leave node-5",
  });
  addChangeCommand(ring, io, exit, {
    type: "replace",
    description: `replace a member that runs, or that was forgotten: ${REPLACE_HELP}`,
    usage: "<old> <new>",
    example: "dynamokv ring replace node-2 node-4 --yes",
  });
  addCancelCommand(ring, io, exit);
}

function addPlanCommand(ring: Command, io: CliIo, exit: (code: ExitCode) => void): void {
  ring
    .command("plan")
    .description("preview a change: the data it would move and the resulting distribution")
    .addArgument(new Argument("<type>", "type of change").choices(["join", "leave", "replace"]))
    .argument("<node...>", `${NODE_HELP}; for replace, OLD NEW (${REPLACE_HELP})`)
    .addHelpText(
      "after",
      "\nExamples:\n  dynamokv ring plan join node-4 node-5\n" +
        "  dynamokv ring plan leave demo-4\n  dynamokv ring plan replace 3f2a91c0 demo-5 --output json",
    )
    .action(async (type: RingChangeType, nodes: string[], _: unknown, command: Command) => {
      await withAdmins(command, io, async (context) => {
        const { plan, names } = await fetchPlan(context, type, nodes);
        const text =
          formatRingPlan(plan, names, context.options) + formatShortfalls(plan.capacityShortfalls, names);
        io.out(context.options.output === "json" ? `${JSON.stringify(plan)}\n` : text);
        exit(EXIT.ok);
      });
    });
}

function addChangeCommand(
  ring: Command,
  io: CliIo,
  exit: (code: ExitCode) => void,
  {
    type,
    description,
    usage,
    example,
  }: { type: RingChangeType; description: string; usage: string; example: string },
): void {
  const command = ring.command(type).description(description);
  if (type === "replace") command.argument("<old>", NODE_HELP).argument("<new>", NODE_HELP);
  else command.argument(usage, NODE_HELP);
  command
    .option("-y, --yes", "skip the confirmation prompt; required without a terminal")
    .option("--force", "start even if a node appears to lack the disk space")
    .option("--no-wait", "return once the change has started; it continues in the background")
    .addHelpText(
      "after",
      `\nShows the plan, asks for confirmation, starts the change and reports its progress. Reads and writes continue\n` +
        `meanwhile. Interrupting this command does not stop the change: \`dynamokv ring show\` reports its progress, and\n` +
        `\`dynamokv ring cancel\` rolls it back while data is still being transferred.\n\nExample:\n  ${example}`,
    )
    .action(async () => {
      const nodes = command.processedArgs.flat() as string[];
      await withAdmins(command, io, async (context) => {
        exit(await runChange(context, type, { nodes, ...command.opts<ChangeOptions>() }));
      });
    });
}

function addCancelCommand(ring: Command, io: CliIo, exit: (code: ExitCode) => void): void {
  ring
    .command("cancel")
    .description("cancel the change in progress; only possible before the cutover")
    .argument("[change-id]", "cancel only if this is the change in progress")
    .addHelpText("after", "\nExample:\n  dynamokv ring cancel")
    .action(async (expectedId: string | undefined, _: unknown, command: Command) => {
      await withAdmins(command, io, async ({ options, admins }) => {
        const changeId = expectedId ?? (await latestRing(admins)).ring.change?.changeId;
        if (changeId === undefined) throw new UsageError("no change is in progress; nothing to cancel");
        const result = await cancelChange(admins, changeId);
        const text = `change ${changeId} canceled: previous ring restored at epoch ${result.epoch}\n`;
        io.out(options.output === "json" ? `${JSON.stringify(result)}\n` : text);
        exit(EXIT.ok);
      });
    });
}

async function runChange(
  context: CommandContext,
  type: RingChangeType,
  { nodes, yes = false, force = false, wait }: ChangeOptions & { readonly nodes: readonly string[] },
): Promise<ExitCode> {
  const { io, options } = context;
  const isText = options.output === "text";
  const { plan, names, latestFirst } = await fetchPlan(context, type, nodes);
  if (isText) io.out(formatRingPlan(plan, names, options));
  const abort = (status: "insufficient_capacity" | "declined", text: string): ExitCode => {
    io.err(text);
    if (!isText) io.out(`${JSON.stringify({ status, plan })}\n`);
    return EXIT.failed;
  };
  if (plan.capacityShortfalls.length > 0) {
    io.err(formatShortfalls(plan.capacityShortfalls, names));
    const hint = "nothing was changed: give these nodes larger volumes, or pass --force to start anyway\n";
    if (!force) return abort("insufficient_capacity", hint);
  }
  const [before, after] = [replicasPerKey(plan, "before"), replicasPerKey(plan, "after")];
  if (after < before)
    io.err(
      `Until nodes join, each key will have only ${after} of its ${before} replicas, and no write will wait for more.\n`,
    );
  if (!(await confirm(io, { question: "Continue?", yes }))) return abort("declined", "nothing was changed\n");
  const changeId = generateChangeId(type);
  const result = await startPlannedChange(latestFirst, plan, changeId);
  if (!wait) {
    const text = `change ${changeId} started at epoch ${result.epoch}; see \`dynamokv ring show\`\n`;
    io.out(isText ? text : `${JSON.stringify({ changeId, status: "started", epoch: result.epoch, plan })}\n`);
    return EXIT.ok;
  }
  const { kind, epoch } = await watch(context, plan, result);
  const summary = kind === "done" ? `completed at epoch ${epoch}` : "was canceled: previous ring restored";
  io.out(
    isText
      ? `change ${changeId} ${summary}\n`
      : `${JSON.stringify({ changeId, status: kind, epoch, plan })}\n`,
  );
  return kind === "done" ? EXIT.ok : EXIT.failed;
}

function replicasPerKey({ nodes }: RingPlan, when: "before" | "after"): number {
  const sum = (field: "replicas" | "owned"): number =>
    nodes.reduce((total, node) => total + node[field][when], 0);
  return sum("replicas") / sum("owned");
}

async function watch(
  { admins, io }: CommandContext,
  { joining, leaving }: RingPlan,
  { changeId, epoch }: { changeId: string; epoch: number },
): Promise<{ kind: "done" | "canceled"; epoch: number }> {
  const bar = new ProgressBar(io);
  try {
    const end = await watchChange(admins, {
      changeId,
      epoch,
      joining,
      leaving,
      onProgress: ({ phase, moved, total, waitingFor }) =>
        bar.show({
          label: phase === "transfer" ? "transferring replicas" : "finishing",
          done: moved,
          total,
          note: waitingFor,
        }),
      onError: (message) => {
        bar.close();
        io.err(`no node is responding (${message}); the change continues in the background, retrying\n`);
      },
    });
    return { kind: end.kind, epoch: end.ring.epoch };
  } finally {
    bar.close();
  }
}

async function fetchPlan(
  { admins }: CommandContext,
  type: RingChangeType,
  nodes: readonly string[],
): Promise<CheckedPlan> {
  // The previous command has returned as soon as one node had its result.
  const { latestFirst } = await latestRing(admins);
  return callAnyMember(latestFirst, async (admin) => {
    const { members } = await admin.members();
    const names = new NodeNames(members);
    const ids = nodes.map((name) => resolveNode(members, name).id);
    const plan = await admin.planRingChange(buildRequest(type, ids));
    return {
      plan: { ...plan, capacityShortfalls: findCapacityShortfalls(plan, await fetchFreeBytes(admins)) },
      names,
      latestFirst,
    };
  });
}

/** Fetches the free disk space of the --admin nodes that respond. */
async function fetchFreeBytes(admins: readonly AdminClient[]): Promise<ReadonlyMap<string, number>> {
  const results = await Promise.allSettled(admins.map((admin) => admin.status()));
  const statuses = results.flatMap((result) => (result.status === "fulfilled" ? [result.value] : []));
  return new Map(statuses.map(({ node, storage }) => [node.id, storage.volumeFreeBytes]));
}

function formatShortfalls(shortfalls: readonly CapacityShortfall[], names: NodeNames): string {
  return shortfalls
    .map(
      (shortfall) => `insufficient capacity: ${formatCapacityShortfall(shortfall, names.of(shortfall.id))}\n`,
    )
    .join("");
}

function buildRequest(type: RingChangeType, ids: readonly string[]): PlanRingChangeRequest {
  switch (type) {
    case "join":
      return { type, joining: ids };
    case "leave":
      return { type, leaving: ids };
    case "replace": {
      if (ids.length !== 2) throw new UsageError("replace takes exactly two nodes: OLD NEW");
      const [old, next] = ids as [string, string];
      return { type, leaving: [old], joining: [next] };
    }
  }
}

/**
 * Starting a change waits for a majority to sync to disk, and planning waits for a scan of the Merkle roots,
 * so both take longer than other requests.
 */
const MIN_TIMEOUT_MS = 30_000;

async function withAdmins(
  command: Command,
  io: CliIo,
  action: (context: CommandContext) => Promise<void>,
): Promise<void> {
  const options = globalOptions(command);
  const adminOptions = { ...options, timeoutMs: Math.max(options.timeoutMs, scaled(MIN_TIMEOUT_MS)) };
  const admins = await openAdmins(adminOptions, await readAdminToken(options));
  try {
    await action({ options, admins, io });
  } finally {
    for (const admin of admins) admin.close();
  }
}
