import type { AdminStatus } from "../../common/api/admin.ts";

/**
 * Nodes keep their version when the operator is upgraded, and may also be newer than it. Their status can therefore
 * lack fields or have unknown ones.
 */

/** These have no default, because a guess could make a volume look empty or a member look lost. */
const REQUIRED = ["node.id", "state", "ring.hash", "storage.keys", "hints.count", "hints.pending"];

/** Each default is chosen to report no problem, but never to satisfy a condition that a step waits for. */
const DEFAULTS = {
  node: { zone: "", version: "unknown" },
  stateReason: "",
  quorums: { readQuorum: 2, writeQuorum: 2 },
  hints: { handoffAgeMs: {} },
  access: { version: 0, hash: "", error: "" },
  antiEntropy: { lastExchange: {} },
  storage: { error: "", reusableBytes: 0 },
  misplaced: { keys: null },
  recovery: { peersAhead: [], partitionsRemaining: 0 },
  uptimeSeconds: 0,
};

type Fields = Record<string, unknown>;

/** Fills in the fields that the operator reads. Throws if it cannot do without one. */
export function completeStatus(status: AdminStatus): AdminStatus {
  const missing = REQUIRED.find(
    (path) =>
      path.split(".").reduce<unknown>((value, name) => (value as Fields | undefined)?.[name], status) ===
      undefined,
  );
  if (missing !== undefined)
    throw new Error(`its status lacks ${missing}. Use an image of the operator's version`);
  const completed = Object.entries(DEFAULTS).map(([name, fallback]) => {
    const value = (status as Fields)[name];
    return [
      name,
      typeof fallback === "object" ? { ...fallback, ...(value as object) } : (value ?? fallback),
    ] as const;
  });
  return { ...status, ...Object.fromEntries(completed) };
}
