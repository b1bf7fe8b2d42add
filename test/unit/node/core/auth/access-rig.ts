import { createHash } from "node:crypto";
import { CryptoRandom } from "../../../../../node/adapters/runtime.ts";
import { AccessKeeper } from "../../../../../node/core/auth/acl-replicator.ts";
import type { AccessRules, Anonymous } from "../../../../../node/core/auth/acl.ts";
import type { NodeId } from "../../../../../node/core/node-id.ts";
import type { CoreEvent } from "../../../../../node/core/ports/events.ts";
import type { AccessStore } from "../../../../../node/core/ports/runtime.ts";
import { simulatedHash } from "../../../../simulator/world/simulated-hash.ts";
import { nodeId } from "../reconfig/made-ring.ts";
import { DirectRpc, idleWorld } from "../rpc/rpc-fixtures.ts";

export const PASSWORD = "a-password-of-more-than-32-characters";
export const OTHER_PASSWORD = "another-password-of-32-characters-or-more";

export const sha256 = (text: string): string => createHash("sha256").update(text).digest("hex");

/** One user, `shop`, with these rights and `PASSWORD`. */
export function rulesFor(
  buckets: AccessRules["users"][string]["buckets"],
  { anonymous = "none" }: { anonymous?: Anonymous } = {},
): AccessRules {
  return { anonymous, users: { shop: { passwords: [{ sha256: sha256(PASSWORD) }], buckets } } };
}

/** A disk that keeps one file. */
export class MemoryAccessStore implements AccessStore {
  bytes: Uint8Array | undefined;
  damage: string | undefined;
  fails = false;
  /** Saves wait for it. */
  stall: Promise<void> | undefined;

  load(): Uint8Array | undefined {
    if (this.damage !== undefined) throw new Error(this.damage);
    return this.bytes;
  }

  async save(bytes: Uint8Array): Promise<void> {
    await this.stall;
    if (this.fails) throw new Error("no space left");
    this.bytes = bytes;
    this.damage = undefined;
  }
}

export interface AccessNode {
  readonly id: NodeId;
  readonly store: MemoryAccessStore;
  readonly events: CoreEvent[];
  /** Begins a new process on the same disk. */
  readonly restart: () => void;
  keeper: AccessKeeper;
  isAway: boolean;
  /** Its gossip arrives, but it answers no question. */
  isMute: boolean;
}

/** Keepers that reach each other at once, as JSON. `gossip` tells all what the others have. */
export class AccessRig {
  readonly nodes: AccessNode[] = [];
  readonly #rpcs = new Map<NodeId, DirectRpc>();

  add({ anonymous = "write" }: { anonymous?: Anonymous } = {}): AccessNode {
    const id = nodeId(this.nodes.length);
    const store = new MemoryAccessStore();
    const events: CoreEvent[] = [];
    const make = (): AccessKeeper => {
      const rpc = new DirectRpc((to, deliver) =>
        this.#reaches(node, to) ? deliver(this.#rpcs.get(to)!, id) : undefined,
      );
      this.#rpcs.set(id, rpc);
      return new AccessKeeper({
        ...idleWorld,
        store,
        anonymous,
        hash: simulatedHash,
        random: new CryptoRandom(),
        observer: { event: (event) => void events.push(event) },
        rpc,
        others: () => this.#others(node),
        tellAll: () => this.gossip(),
      });
    };
    const restart = (): void => {
      node.keeper = make();
      node.keeper.load();
    };
    const node: AccessNode = { id, store, events, restart, keeper: make(), isAway: false, isMute: false };
    this.nodes.push(node);
    return node;
  }

  gossip(): void {
    for (const { keeper } of this.nodes) keeper.heard();
  }

  /** Gossips until nothing moves. */
  async settle(): Promise<void> {
    for (let round = 0; round < 2 * this.nodes.length + 2; round++) {
      this.gossip();
      await new Promise((resolve) => void setImmediate(resolve));
    }
  }

  #others(node: AccessNode): { node: NodeId; stamp: { version: number; hash: string } }[] {
    return this.nodes.flatMap((other) => {
      const stamp = other.keeper.stamp();
      return other === node || stamp === undefined || other.isAway || node.isAway
        ? []
        : [{ node: other.id, stamp }];
    });
  }

  #reaches(from: AccessNode, to: NodeId): boolean {
    const other = this.nodes.find(({ id }) => id === to)!;
    return !(other.isAway || other.isMute || from.isAway);
  }
}
