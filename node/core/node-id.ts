/** Node IDs and node names. */

/**
 * A member's permanent identity: a UUID stored on its volume (node.json). Its pod name and address can
 * change.
 */
export type NodeId = string & { readonly __brand: "NodeId" };

const UUID = /^[0-9a-f]{8}-[0-9a-f]{4}-[0-9a-f]{4}-[0-9a-f]{4}-[0-9a-f]{12}$/;

/** Throws TypeError if the text is not a lowercase UUID. */
export function parseNodeId(text: string): NodeId {
  if (!UUID.test(text))
    throw new TypeError(`invalid node ID (expected a lowercase UUID): ${JSON.stringify(text)}`);
  return text as NodeId;
}

export function isNodeId(value: unknown): value is NodeId {
  return typeof value === "string" && UUID.test(value);
}

/**
 * Refers to a node in a log or error message. Before the message is displayed, common/format.ts replaces this
 * text with the node's name.
 */
export function nodeName(id: string): string {
  return `node ${id}`;
}

/**
 * Validates a node's display name, such as "node-1" or its pod name. Names need not be unique, because all
 * decisions use the ID.
 *
 * Names are received from other nodes and end up in logs, metrics, terminals and command lines, so every
 * consumer must validate them.
 */
export function isNodeName(value: unknown): value is string {
  return typeof value === "string" && NAME.test(value);
}

/** Accepts host names and pod names. `~` is reserved for appending digits of the ID (common/format.ts). */
const NAME = /^[A-Za-z0-9][A-Za-z0-9._-]{0,63}$/;
