import { ENDPOINT_IDS, type EndpointName } from "../core/rpc/endpoint.ts";

/** Each endpoint that OLDEST_PROTOCOL_VERSION lacks, with the protocol that added it. */
const ADDED_ENDPOINTS: readonly (readonly [name: EndpointName, since: number])[] = [
  ["forward.6", 6],
  ["read.batch", 7],
  ["conditional.prepare.batch", 8],
  ["conditional.accept.batch", 8],
];

/**
 * Whether a peer that announces this protocol can decode a message.
 * @param kind the first byte of the message (node/core/rpc/messages.ts)
 */
export function isKnownTo(protocol: number, kind: number): boolean {
  return ADDED_ENDPOINTS.every(([name, since]) => protocol >= since || kind !== ENDPOINT_IDS[name]);
}
