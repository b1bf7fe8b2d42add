import { md5Digester } from "../../../node/adapters/runtime.ts";
import { MemoryBudget } from "../../../node/core/memory-budget.ts";
import type { NodeId } from "../../../node/core/node-id.ts";
import type { Runtime } from "../../../node/core/ports/runtime.ts";
import { ENDPOINT_IDS, type Endpoint, type EndpointName } from "../../../node/core/rpc/endpoint.ts";
import { decodeEnvelope, decodeRequest, KIND } from "../../../node/core/rpc/messages.ts";
import { type CallResult, Rpc, type RpcDeps } from "../../../node/core/rpc/rpc.ts";
import { simulatedHash } from "./world/simulated-hash.ts";
import { nodeId } from "./ring-fixtures.ts";

/** A runtime with a frozen clock. Tests override the ports that they observe. */
export const idleRuntime: Runtime = {
  timeoutScale: 1,
  self: nodeId(0),
  clock: { monotonicMs: () => 0, wallMs: () => 0 },
  timers: { after: () => () => undefined, soon: (run) => run() },
  random: { bytes: (length) => new Uint8Array(length), below: () => 0 },
  hash: { ...simulatedHash, md5: (bytes) => md5Digester.md5(bytes) },
  observer: { event: () => undefined },
};

/** The rest of a transport that sends each message at once, to peers of this version. */
export const directTransport = { flush: () => undefined, hasEndpoint: () => true };

function withDefaults(deps: Partial<RpcDeps>): RpcDeps {
  const transport = { ...directTransport, send: () => false, isConnected: () => false };
  const budget = new MemoryBudget(2 ** 30);
  return { ...idleRuntime, transport, budget, maxCallsPerPeer: 1_000, mayExchangeData: () => true, ...deps };
}

export function createRpc(deps: Partial<RpcDeps> = {}): Rpc {
  return new Rpc(withDefaults(deps));
}

/** Returns the endpoint that a message calls, or undefined for a response. */
export function endpointOf(message: Uint8Array): EndpointName | undefined {
  return (Object.keys(ENDPOINT_IDS) as EndpointName[]).find((name) => KIND[name] === message[0]);
}

export function requestOf<Request, Response>(
  endpoint: Endpoint<Request, Response>,
  message: Uint8Array,
): Request {
  return decodeRequest(endpoint, decodeEnvelope(message)).request;
}

/**
 * An Rpc for testing a single component without a clock or peers. `respond` simulates the peers, and if it
 * returns undefined the call fails immediately as lost.
 */
export class DirectRpc extends Rpc {
  readonly #respond: (to: NodeId) => CallResult<unknown> | undefined;
  readonly #client: Rpc;

  constructor(
    respond: (to: NodeId) => CallResult<unknown> | undefined = () => undefined,
    deps: Partial<RpcDeps> = {},
  ) {
    const client = createRpc({ transport: loopback(() => this) });
    super(withDefaults({ ...deps, transport: loopback(() => client) }));
    this.#respond = respond;
    this.#client = client;
  }

  /** Calls one of this node's own endpoints on behalf of `from`, through the real codecs. */
  serve<Request, Response>(
    from: NodeId,
    endpoint: Endpoint<Request, Response>,
    request: NoInfer<Request>,
  ): Promise<CallResult<Response>> {
    return this.#client.call(from, endpoint, request, { timeoutMs: 1_000 });
  }

  override call<Response>(to: NodeId): Promise<CallResult<Response>> {
    return Promise.resolve(
      (this.#respond(to) ?? { status: "lost", requestBytes: 0 }) as CallResult<Response>,
    );
  }
}

function loopback(receiver: () => Rpc): RpcDeps["transport"] {
  return {
    ...directTransport,
    isConnected: () => true,
    send: (peer, message, priority) => {
      // A request is handled at once, but its response must wait until the call is registered.
      if (endpointOf(message) === undefined)
        queueMicrotask(() => receiver().receive(peer, message, priority));
      else receiver().receive(peer, message, priority);
      return true;
    },
  };
}
