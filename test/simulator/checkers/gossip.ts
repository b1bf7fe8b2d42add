import type { NodeId } from "../../../node/core/node-id.ts";
import { compareStamps, type Stamp, stampOf } from "../../../node/core/membership/member-table.ts";
import type { Violation } from "../violation.ts";
import type { SimulatedHost } from "../world/simulated-host.ts";

/** Checks that a process only ever replaces its gossip entry for a node with a newer version. */
export class GossipLedger {
  /** The latest version that each incarnation has had for each node. */
  readonly #known = new Map<string, Stamp>();

  /** Inspects the host's current gossip entries and returns a violation if one has regressed. */
  look(host: SimulatedHost, nodes: readonly NodeId[]): Omit<Violation, "atMs"> | undefined {
    for (const node of nodes) {
      const entry = host.node?.membership.view(node).entry;
      if (entry === undefined) continue;
      const name = `${host.id} ${host.incarnation?.number} ${node}`;
      const before = this.#known.get(name);
      const stamp = stampOf(entry);
      this.#known.set(name, stamp);
      if (before === undefined || compareStamps(stamp, before) >= 0) continue;
      const change = `from ${before[1]}.${before[2]} to ${stamp[1]}.${stamp[2]}`;
      const detail = `what ${host.id.slice(-2)} knows of ${node.slice(-2)} went ${change}`;
      return { kind: "gossip_regressed", detail };
    }
    return undefined;
  }
}

/** Finds a node that does not know another node's current incarnation. Returns undefined if there is none. */
export function notHeardOf(hosts: readonly SimulatedHost[]): string | undefined {
  for (const host of hosts) {
    for (const other of hosts) {
      const own = other.node?.membership.own();
      if (other === host || own === undefined || host.node === undefined) continue;
      const known = host.node.membership.view(other.id).entry?.incarnation;
      if (known !== own.incarnation)
        return `${host.id.slice(-2)} knows incarnation ${known} of ${other.id.slice(-2)}, which is ${own.incarnation}`;
    }
  }
  return undefined;
}
