import { randomBytes } from "node:crypto";
import { setTimeout as delay } from "node:timers/promises";
import { type Command, Option } from "commander";
import type { AdminClient } from "../../client/admin.ts";
import { DynamoError } from "../../client/errors.ts";
import type { AdminRing, BootstrapRingRequest, BootstrapRingResult } from "../../common/api/admin.ts";
import { NodeNames } from "../../common/format.ts";
import {
  collectList,
  globalOptions,
  type GlobalOptions,
  openAdmins,
  parseCount,
  readAdminToken,
} from "../global-options.ts";
import { type CliIo, EXIT, type ExitCode, UsageError } from "../io.ts";
import { resolveNode } from "../ring.ts";

/** `dynamokv ring bootstrap`: creates the initial ring of a new cluster. */

interface BootstrapOptions {
  readonly clusterId?: string;
  readonly members?: readonly string[];
  readonly replicas?: number;
  readonly partitions?: number;
}

const DEFAULT_REPLICAS = 3;
const DEFAULT_PARTITIONS = 256;
const RETRY_INTERVAL_MS = 200;

export function addRingBootstrapCommand(ring: Command, io: CliIo, exit: (code: ExitCode) => void): void {
  ring
    .command("bootstrap")
    .description("create the initial ring of a new cluster from running nodes")
    .option("--cluster-id <name>", "up to 63 lowercase letters, digits and '-' (default: a generated ID)")
    .addOption(
      new Option(
        "--members <node,...>",
        "node names or IDs (default: all nodes without a ring that the first --admin node has discovered)",
      ).argParser(collectList),
    )
    .addOption(
      new Option(
        "--replicas <n>",
        "N: replicas per key, at most the number of nodes; cannot be changed later (default: " +
          `${DEFAULT_REPLICAS})`,
      ).argParser((text) => parseCount(text, { min: 1, max: 7 })),
    )
    .addOption(
      new Option(
        "--partitions <q>",
        `Q: number of partitions, a power of two; use 1024 for more than 30 nodes; cannot be changed later (default: ${DEFAULT_PARTITIONS})`,
      ).argParser((text) => parseCount(text, { min: 8, max: 4_096 })),
    )
    .addHelpText(
      "after",
      "\nExample:\n  dynamokv ring bootstrap --cluster-id shop --admin http://10.0.0.1:9080",
    )
    .action(async (_: unknown, command: Command) => {
      const options = { ...globalOptions(command), ...command.opts<BootstrapOptions>() };
      const admins = await openAdmins(options, await readAdminToken(options));
      try {
        const { request, result, existed } = await bootstrapRing(admins, options);
        const nodes = pluralize(request.members.length, "node", "nodes");
        const replicas = pluralize(request.replicas, "replica", "replicas");
        const summary = existed
          ? `ring ${result.clusterId} already exists`
          : `bootstrapped ring ${result.clusterId}`;
        const text = `${summary}: ${nodes}, ${replicas} per key\n`;
        io.out(options.output === "json" ? `${JSON.stringify(result)}\n` : text);
        exit(EXIT.ok);
      } finally {
        for (const admin of admins) admin.close();
      }
    });
}

function pluralize(count: number, singular: string, plural: string): string {
  return `${count} ${count === 1 ? singular : plural}`;
}

/** Retries until the timeout, because the nodes may still be starting or discovering each other. */
async function bootstrapRing(
  admins: readonly AdminClient[],
  options: GlobalOptions & BootstrapOptions,
): Promise<{
  readonly request: Required<BootstrapRingRequest>;
  readonly result: BootstrapRingResult;
  readonly existed: boolean;
}> {
  const deadlineMs = performance.now() + options.timeoutMs;
  const newId = `dynamokv-${randomBytes(4).toString("hex")}`;
  let existed: boolean | undefined;
  for (;;) {
    try {
      const activeRing = await fetchRing(admins[0]!);
      existed ??= activeRing !== undefined;
      const request = await buildBootstrapRequest(admins, options, { newId, activeRing });
      return { existed, request, result: await admins[0]!.bootstrapRing(request) };
    } catch (error) {
      // A named node may not have been discovered yet.
      const isUnknown = error instanceof DynamoError && error.code === "invalid_argument";
      const isTransient =
        isUnknown || error instanceof TooFewNodesError || (error instanceof DynamoError && error.retriable);
      if (!isTransient || performance.now() >= deadlineMs) throw error;
      await delay(RETRY_INTERVAL_MS);
    }
  }
}

async function buildBootstrapRequest(
  admins: readonly AdminClient[],
  options: GlobalOptions & BootstrapOptions,
  { newId, activeRing }: { newId: string; activeRing: AdminRing | undefined },
): Promise<Required<BootstrapRingRequest>> {
  const { clusterId = newId, replicas = DEFAULT_REPLICAS, partitions = DEFAULT_PARTITIONS } = options;
  const { members: known } = await admins[0]!.members();
  const listed = options.members?.map((name) => resolveNode(known, name).id);
  if (activeRing !== undefined) {
    // Bootstrapping the existing ring again is a no-op.
    const { parameters, members } = activeRing;
    return {
      clusterId: options.clusterId ?? activeRing.clusterId,
      members: listed ?? members.map(({ id }) => id),
      replicas: options.replicas ?? parameters.replicas,
      partitions: options.partitions ?? parameters.partitions,
    };
  }
  // Any node that the user named, with --members or --admin, belongs in the ring.
  const adminNodes = await Promise.all(admins.map(async (admin) => (await admin.status()).node));
  const discovered = known.filter(({ reachable }) => reachable);
  const members = listed ?? [...new Set([...adminNodes, ...discovered].map(({ id }) => id))];
  if (members.length < replicas)
    throw new TooFewNodesError(members, new NodeNames([...known, ...adminNodes]), replicas);
  return { clusterId, members, replicas, partitions };
}

async function fetchRing(admin: AdminClient): Promise<AdminRing | undefined> {
  try {
    return await admin.ring();
  } catch (error) {
    if (error instanceof DynamoError && error.code === "no_ring") return undefined;
    throw error;
  }
}

class TooFewNodesError extends UsageError {
  constructor(members: readonly string[], names: NodeNames, replicas: number) {
    const found = members.map((id) => names.of(id)).join(", ");
    super(
      `${replicas} replicas require ${replicas} nodes, but only ${found} ` +
        `${members.length === 1 ? "was" : "were"} found. Start the other nodes, or pass --replicas ` +
        `${members.length}.`,
    );
  }
}
