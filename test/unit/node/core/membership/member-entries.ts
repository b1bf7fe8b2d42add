import {
  type MemberEntry,
  MemberTable,
  type OwnDescription,
} from "../../../../../node/core/membership/member-table.ts";
import type { NodeId } from "../../../../../node/core/node-id.ts";
import { nodeId } from "../../../../support/virtual/ring-fixtures.ts";

export function describeNode(n: number, overrides: Partial<OwnDescription> = {}): OwnDescription {
  return {
    name: `node-${n}`,
    address: `10.0.0.${n}:7080`,
    clientAddress: `10.0.0.${n}:8080`,
    zone: "a",
    software: "0.1.0",
    condition: "serving",
    down: [],
    features: [],
    ringStore: "00".repeat(8),
    ...overrides,
  };
}

export function makeEntry(n: number, overrides: Partial<MemberEntry> = {}): MemberEntry {
  return { id: nodeId(n), incarnation: 1, version: 1, ...describeNode(n), ...overrides };
}

/** Every node counts as a member unless `isMember` is given. */
export function makeTable(
  n: number,
  {
    incarnation = 1,
    isMember = () => true,
  }: { incarnation?: number; isMember?: (id: NodeId) => boolean } = {},
): MemberTable {
  return new MemberTable({ self: nodeId(n), incarnation, isMember }, describeNode(n));
}
