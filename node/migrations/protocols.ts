import { ENDPOINT_IDS, type EndpointName } from "../core/rpc/endpoint.ts";

/** Each endpoint that OLDEST_PROTOCOL_VERSION lacks, with the protocol that added it. */
const ADDED_ENDPOINTS: readonly (readonly [name: EndpointName, since: number])[] = [["forward.6", 6]];

/** Whether a peer that announces this protocol can decode the message. */
export function isKnownTo(protocol: number, message: Uint8Array): boolean {
  return ADDED_ENDPOINTS.every(([name, since]) => protocol >= since || message[0] !== ENDPOINT_IDS[name]);
}
