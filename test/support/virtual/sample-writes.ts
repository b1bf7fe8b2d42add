import { md5Digester } from "../../../node/adapters/runtime.ts";
import type { NodeId } from "../../../node/core/node-id.ts";
import type { CoordinatedWrite } from "../../../node/core/ports/replica-store.ts";
import type { Random } from "../../../node/core/ports/runtime.ts";
import { positionOf } from "../../../node/core/ring/ring.ts";
import { hashRequest } from "../../../node/core/version/request-log.ts";
import {
  type VectorClock,
  type Dot,
  compareDots,
  emptyVectorClock,
} from "../../../node/core/version/vector-clock.ts";

const utf8 = new TextEncoder();

export const OWNER_A = "00000000-0000-4000-8000-00000000000a" as NodeId;
export const OWNER_B = "00000000-0000-4000-8000-00000000000b" as NodeId;

export function keyNamed(name: string) {
  const bucketAndKey = { bucket: utf8.encode("carts"), key: utf8.encode(name) };
  return { ...bucketAndKey, position: positionOf(bucketAndKey, md5Digester) };
}

export function requestHashOf(requestId: string): string {
  return hashRequest(utf8.encode(requestId), md5Digester);
}

let requests = 0;

/** A put of `text` to the key `name`, as a new request unless `requestHash` is given. */
export function writeOf(
  name: string,
  text: string,
  overrides: Partial<CoordinatedWrite> = {},
): CoordinatedWrite {
  requests += 1;
  return {
    ...keyNamed(name),
    seen: emptyVectorClock,
    tombstone: false,
    value: utf8.encode(text),
    contentType: "text/plain",
    modifiedMs: 1_700_000_000_000,
    requestHash: requestHashOf(`request-${requests}`),
    hintFor: [],
    ...overrides,
  };
}

export function seenDots(...dots: Dot[]): VectorClock {
  return { vector: dots.toSorted(compareDots), dotCloud: new Map() };
}

/** A `Random` that returns a counter, so that actor prefixes are distinct and predictable. */
export function countingRandom(start = 0): Random {
  let count = start;
  return {
    bytes(length) {
      count += 1;
      const bytes = new Uint8Array(length);
      new DataView(bytes.buffer).setUint32(length - 4, count);
      return bytes;
    },
    below: (limit) => (count += 1) % limit,
  };
}
