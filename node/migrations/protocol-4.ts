import { ENDPOINT_IDS } from "../core/rpc/endpoint.ts";

/** Whether a peer that announces this protocol can decode the message. Protocol 5 has added one endpoint. */
export function isKnownTo(protocol: number, message: Uint8Array): boolean {
  return protocol > 4 || message[0] !== ENDPOINT_IDS.buckets;
}
