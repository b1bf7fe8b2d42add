import { mock } from "node:test";
import { requestError } from "../../../node/core/coordinator/quorum/plan.ts";
import { type Endpoint, ENDPOINT_IDS, type EndpointName } from "../../../node/core/rpc/endpoint.ts";
import { decodeEnvelope, encodeRequest, encodeResponse, KIND } from "../../../node/core/rpc/messages.ts";
import { Rpc } from "../../../node/core/rpc/rpc.ts";
import { SimulatedNetwork } from "./world/simulated-network.ts";
import { startCluster } from "./cluster-harness.ts";
import { endpointOf } from "./rpc-fixtures.ts";

/** A request and its response, each a whole message (node/core/rpc/messages.ts) in base64. */
export interface RecordedCall {
  /** For the reader. The first byte of the request identifies the endpoint. */
  readonly endpoint: string;
  readonly request: string;
  readonly response: string;
}

/** The endpoints that a node serves, by ID. Most are private to their modules, so this observes a node start. */
export async function servedEndpoints(): Promise<Map<number, Endpoint<unknown, unknown>>> {
  const handle = mock.method(Rpc.prototype, "handle");
  try {
    await startCluster({ nodes: 1 });
    return new Map(handle.mock.calls.map(({ arguments: [endpoint] }) => [KIND[endpoint.name], endpoint]));
  } finally {
    handle.mock.restore();
  }
}

const BALLOT = { generation: 0, epoch: 2, counter: 300, member: 1 };

/** Requests and responses of the endpoints that the simulator calls rarely or never. */
const EXAMPLES: Partial<Record<EndpointName, readonly [request: unknown, response: unknown]>> = {
  "admin.query": [{ query: "status" }, { result: { state: "serving" } }],
  buckets: [
    {
      ringVersion: { generation: 0, epoch: 2 },
      body: { partitions: [0, 200], after: Uint8Array.of(1, 97), nowMs: 1_700_000_000_000, maxRows: 1_000 },
    },
    {
      kind: "read",
      rows: [
        {
          position: new Uint8Array(16).fill(7),
          digest: new Uint8Array(16),
          bucket: Uint8Array.of(98),
          key: new Uint8Array(0),
        },
      ],
      through: Uint8Array.of(1, 98, 255),
      corrupt: [],
      lost: [],
    },
  ],
  "conditional.prepare": [
    {
      ballot: BALLOT,
      position: new Uint8Array(16),
      bucket: Uint8Array.of(98),
      key: Uint8Array.of(107),
      intent: 1,
    },
    { status: "outbid", generation: 0, epoch: 2, counter: 301 },
  ],
  "conditional.accept": [
    { ballot: BALLOT, position: new Uint8Array(16), record: Uint8Array.of(1) },
    { status: "abstained" },
  ],
  "conditional.fence": [{ generation: 0, epoch: 2, ballot: BALLOT }, true],
  "forward.6": [
    {
      ringVersion: { generation: 0, epoch: 2 },
      body: {
        operation: "conditional",
        timing: { sentAtMs: 1_000, failoverAfterMs: 75, deadlineMs: 3_000 },
        request: {
          bucket: Uint8Array.of(98),
          key: Uint8Array.of(107),
          options: { pr: 2, pw: 2, timeoutMs: 1_500 },
          requestId: "r1",
          isRetry: false,
          receivedMs: 1_700_000_000_000,
          sinceMs: 1_700_000_000_000,
          command: {
            kind: "operations",
            operations: [
              { kind: "checkVersion", version: Uint8Array.of(1, 2) },
              { kind: "incrementFloat", type: "string", amount: "0.5" },
              { kind: "incrementFloatField", type: "hash", name: "f", amount: "1e3", timeToLive: undefined },
              { kind: "readVersion" },
            ],
          },
        },
      },
    },
    {
      kind: "decided",
      isFinal: false,
      result: requestError("precondition_failed", "the key has changed"),
    },
  ],
  "handoff.compare": [undefined, undefined],
  "quota.usage": [
    { buckets: ["carts", "mail"], partitions: [0, 200], nowMs: 1_700_000_000_000 },
    [{ keys: 3, bytes: 900 }, undefined],
  ],
  "recovery.confirm_refill": [{ round: 7, ring: "0".repeat(32) }, { isConfirmed: true }],
};

const [MIN_SEEDS, MAX_SEEDS] = [5, 100];
const MAX_CALL_BYTES = 4_096;
const MAX_CALLS_PER_ENDPOINT = 8;

/** Returns calls of several sizes to every endpoint, taken from simulations. Throws if an endpoint has none. */
export async function recordCalls(
  simulate: (seed: number) => Promise<unknown>,
  progress: (message: string) => void,
): Promise<RecordedCall[]> {
  const names = Object.keys(ENDPOINT_IDS) as EndpointName[];
  const byShape = new Map(names.map((name) => [name, new Map<string, RecordedCall>()]));
  const add = (request: Uint8Array, response: Uint8Array): void => {
    const endpoint = endpointOf(request)!;
    const calls = byShape.get(endpoint)!;
    const shape = [request, response].map(({ length }) => Math.floor(Math.log2(length))).join();
    if (calls.has(shape) || calls.size >= MAX_CALLS_PER_ENDPOINT) return;
    if (request.length + response.length > MAX_CALL_BYTES) return;
    calls.set(shape, { endpoint, request: toBase64(request), response: toBase64(response) });
  };
  for (const endpoint of (await servedEndpoints()).values()) {
    const example = EXAMPLES[endpoint.name];
    if (example === undefined) continue;
    const clocks = endpoint.priority === "control" ? { monotonicMs: 1_000, wallMs: 2_000 } : undefined;
    const request = encodeRequest(endpoint, { call: 1, remainingMs: 500, clocks }, example[0]);
    add(request, encodeResponse(endpoint.response, 1, example[1]));
  }
  for (let seed = 1; ; seed++) {
    await observeCalls(() => simulate(seed), add);
    const missing = names.filter((name) => byShape.get(name)!.size === 0);
    progress(`simulated seed ${seed}; endpoints without a call: ${missing.join(", ") || "none"}`);
    if (missing.length === 0 && seed >= MIN_SEEDS) break;
    if (seed === MAX_SEEDS)
      throw new Error(`add ${missing.join(", ")} to EXAMPLES in ${import.meta.filename}`);
  }
  return [...byShape.values()].flatMap((calls) => [...calls.values()]);
}

async function observeCalls(
  run: () => Promise<unknown>,
  onCall: (request: Uint8Array, response: Uint8Array) => void,
): Promise<void> {
  const requests = new Map<string, Uint8Array>();
  const { prototype } = SimulatedNetwork;
  const send = Reflect.get(prototype, "send");
  prototype.send = function (from, to, message, priority) {
    const { kind, call } = decodeEnvelope(message);
    if (kind === KIND.response) {
      const request = requests.get(`${to} ${from.nodeId} ${call}`);
      if (request !== undefined) onCall(request, message);
    } else if (endpointOf(message) !== undefined)
      requests.set(`${from.nodeId} ${to} ${call}`, message.slice());
    return send.call(this, from, to, message, priority);
  };
  try {
    await run();
  } finally {
    prototype.send = send;
  }
}

export function toBase64(bytes: Uint8Array): string {
  return Buffer.from(bytes).toString("base64");
}
