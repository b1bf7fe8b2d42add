/**
 * A member's identity: a UUID that is stored on its volume (node.json). Its pod name and address can change.
 */
export type NodeId = string & { readonly __brand: "NodeId" };

const UUID = /^[0-9a-f]{8}-[0-9a-f]{4}-[0-9a-f]{4}-[0-9a-f]{4}-[0-9a-f]{12}$/;

/** Throws a TypeError with the text if it is not a lower-case UUID. */
export function parseNodeId(text: string): NodeId {
  if (!UUID.test(text)) throw new TypeError(`not a node id (lower-case UUID): ${JSON.stringify(text)}`);
  return text as NodeId;
}

export function isNodeId(value: unknown): value is NodeId {
  return typeof value === "string" && UUID.test(value);
}

/**
 * How log lines and error messages name a node. Where people read them, its name takes the place of this text
 * (common/format.ts).
 */
export function nodeName(id: string): string {
  return `node ${id}`;
}

/**
 * The short name of a node, such as "node-1" or the name of its pod. It is for people: all decisions use the
 * id, and two nodes can have the same name.
 *
 * Names come from other nodes, and go into logs, metrics, terminals and command lines. So each reader checks
 * them.
 */
export function isNodeName(value: unknown): value is string {
  return typeof value === "string" && NAME.test(value);
}

/** Host names and names of pods fit. `~` is free for the digits of an id (common/format.ts). */
const NAME = /^[A-Za-z0-9][A-Za-z0-9._-]{0,63}$/;
