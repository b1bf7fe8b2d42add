import type { NodeId } from "../../../node/core/node-id.ts";
import {
  compareEntryVersions,
  type EntryVersion,
  entryVersionOf,
} from "../../../node/core/membership/member-table.ts";
import type { Violation } from "../violation.ts";
import type { SimulatedHost } from "../../support/virtual/world/simulated-host.ts";

/** Checks that a process only ever replaces its gossip entry for a node with a newer version. */
export class GossipChecker {
  /** The latest version that each incarnation has had for each node. */
  readonly #versions = new Map<string, EntryVersion>();

  /** Inspects the host's current gossip entries and returns a violation if one has regressed. */
  check(host: SimulatedHost, nodes: readonly NodeId[]): Omit<Violation, "atMs"> | undefined {
    for (const node of nodes) {
      // `view` would search all entries for each node, and `entry` would update the host's own.
      const entry = node === host.id ? host.node?.membership.own() : host.node?.membership.entry(node);
      if (entry === undefined) continue;
      const name = `${host.id} ${host.incarnation?.number} ${node}`;
      const before = this.#versions.get(name);
      const version = entryVersionOf(entry);
      this.#versions.set(name, version);
      if (before === undefined || compareEntryVersions(version, before) >= 0) continue;
      const change = `from ${before[1]}.${before[2]} to ${version[1]}.${version[2]}`;
      const detail = `the gossip entry of ${node.slice(-2)} on ${host.id.slice(-2)} regressed ${change}`;
      return { kind: "gossip_regressed", detail };
    }
    return undefined;
  }
}

/** Finds a node that does not know another node's current incarnation. Returns undefined if there is none. */
export function findOutdatedEntry(hosts: readonly SimulatedHost[]): string | undefined {
  for (const host of hosts) {
    for (const other of hosts) {
      const ownEntry = other.node?.membership.own();
      if (other === host || ownEntry === undefined || host.node === undefined) continue;
      const knownIncarnation = host.node.membership.view(other.id).entry?.incarnation;
      if (knownIncarnation !== ownEntry.incarnation)
        return (
          `${host.id.slice(-2)} has incarnation ${knownIncarnation} for ${other.id.slice(-2)}, which is at ` +
          `incarnation ${ownEntry.incarnation}`
        );
    }
  }
  return undefined;
}
