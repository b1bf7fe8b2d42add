import { randomBytes } from "node:crypto";
import { setTimeout as delay } from "node:timers/promises";
import { type Command, Option } from "commander";
import type { AdminClient } from "../../client/admin.ts";
import { DynamoError } from "../../client/errors.ts";
import type { AdminRing, BootstrapRingRequest, BootstrapRingResult } from "../../common/api/admin.ts";
import { NodeNames } from "../../common/format.ts";
import {
  globalOptions,
  type GlobalOptions,
  openAdmins,
  parseCount,
  readAdminToken,
} from "../global-options.ts";
import { type CliIo, EXIT, type ExitCode, UsageError } from "../io.ts";
import { nodeByName } from "../ring.ts";

/** `dynamokv ring bootstrap`: creates the initial ring of a new cluster. */


interface FormOptions {
  readonly clusterId?: string;
  readonly members?: readonly string[];
  readonly replicas?: number;
  readonly partitions?: number;
}

const REPLICAS_DEFAULT = 3;
const PARTITIONS_DEFAULT = 256;
const LOOK_MS = 200;

export function addRingFormCommand(ring: Command, io: CliIo, exit: (code: ExitCode) => void): void {
  ring
    .command("bootstrap")
    .description("form the first ring of a new cluster out of running nodes without one")
    .option(
      "--cluster-id <name>",
      "lower-case letters, digits, '-'; at most 63 (default: a new one for each cluster)",
    )
    .addOption(
      new Option(
        "--members <node,...>",
        "names or ids of the nodes (default: all without a ring that the first node of --admin has met)",
      ).argParser((text) => text.split(",")),
    )
    .addOption(
      new Option(
        "--replicas <n>",
        `N: copies of each key, fixed for the cluster's life (default: ${REPLICAS_DEFAULT}); no more than nodes`,
      ).argParser((text) => parseCount(text, { min: 1, max: 7 })),
    )
    .addOption(
      new Option(
        "--partitions <q>",
        `Q: a power of two, fixed for the cluster's life (default: ${PARTITIONS_DEFAULT})`,
      ).argParser((text) => parseCount(text, { min: 8, max: 65_536 })),
    )
    .addHelpText("after", "\nExample:\n  dynamokv ring bootstrap --cluster-id shop --admin http://10.0.0.1:9080")
    .action(async (_: unknown, command: Command) => {
      const options = { ...globalOptions(command), ...command.opts<FormOptions>() };
      const admins = await openAdmins(options, await readAdminToken(options));
      try {
        const { request, formed } = await bootstrapRing(admins, options);
        const nodes = counted(request.members.length, "node", "nodes");
        const copies = counted(request.replicas, "copy", "copies");
        const text = `formed ring ${formed.clusterId}: ${nodes}, ${copies} of each key\n`;
        io.out(options.output === "json" ? `${JSON.stringify(formed)}\n` : text);
        exit(EXIT.ok);
      } finally {
        for (const admin of admins) admin.close();
      }
    });
}

function counted(count: number, one: string, more: string): string {
  return `${count} ${count === 1 ? one : more}`;
}

/** Retries until the timeout, because the nodes may still be starting or discovering each other. */
async function bootstrapRing(
  admins: readonly AdminClient[],
  options: GlobalOptions & FormOptions,
): Promise<{ readonly request: Required<BootstrapRingRequest>; readonly formed: BootstrapRingResult }> {
  const deadlineMs = performance.now() + options.timeoutMs;
  const newId = `dynamokv-${randomBytes(4).toString("hex")}`;
  for (;;) {
    try {
      const request = await requestOf(admins, options, newId);
      return { request, formed: await admins[0]!.bootstrapRing(request) };
    } catch (error) {
      // A named node may not have been discovered yet.
      const isUnknown = error instanceof DynamoError && error.code === "invalid_argument";
      const mayPass =
        isUnknown || error instanceof TooFew || (error instanceof DynamoError && error.retriable);
      if (!mayPass || performance.now() >= deadlineMs) throw error;
      await delay(LOOK_MS);
    }
  }
}

async function requestOf(
  admins: readonly AdminClient[],
  options: GlobalOptions & FormOptions,
  newId: string,
): Promise<Required<BootstrapRingRequest>> {
  const { clusterId = newId, replicas = REPLICAS_DEFAULT, partitions = PARTITIONS_DEFAULT } = options;
  const served = await ringOf(admins[0]!);
  const { members: known } = await admins[0]!.members();
  const listed = options.members?.map((name) => nodeByName(known, name).id);
  if (served !== undefined) {
    // Bootstrapping the existing ring again is a no-op.
    const { parameters, members } = served;
    return {
      clusterId: options.clusterId ?? served.clusterId,
      members: listed ?? members.map(({ id }) => id),
      replicas: options.replicas ?? parameters.replicas,
      partitions: options.partitions ?? parameters.partitions,
    };
  }
  // Any node that the user named, with --members or --admin, belongs in the ring.
  const named = await Promise.all(admins.map(async (admin) => (await admin.status()).node));
  const met = known.filter(({ reachable }) => reachable);
  const members = listed ?? [...new Set([...named, ...met].map(({ id }) => id))];
  if (members.length < replicas) throw new TooFew(members, new NodeNames([...known, ...named]), replicas);
  return { clusterId, members, replicas, partitions };
}

async function ringOf(admin: AdminClient): Promise<AdminRing | undefined> {
  try {
    return await admin.ring();
  } catch (error) {
    if (error instanceof DynamoError && error.code === "no_ring") return undefined;
    throw error;
  }
}

class TooFew extends UsageError {
  constructor(members: readonly string[], names: NodeNames, replicas: number) {
    const here = members.map((id) => names.of(id)).join(", ");
    super(
      `only ${here} ${members.length === 1 ? "is" : "are"} here, and ${replicas} copies need ${replicas} nodes. ` +
        `Start the others, or say --replicas ${members.length}.`,
    );
  }
}
