import { expect } from "chai";
import * as fc from "fast-check";
import { emptyRecord, keepSiblings, type KeyRecord, merge, put } from "../../node/core/version/record.ts";
import {
  ActorAllocator,
  type VectorClock,
  emptyVectorClock,
  withDot,
} from "../../node/core/version/vector-clock.ts";

/**
 * The example application of Dynamo §4.4: a shopping cart. The client reconciles siblings by taking their
 * union (semantic reconciliation). Replicas that cannot reach each other still accept writes, so a customer
 * adds or removes items in whichever version the contacted replica has.
 */
class CartReplica {
  record: KeyRecord = emptyRecord({ bucket: new Uint8Array([1]), key: new Uint8Array([2]) });
  #localActor = "";
  readonly #dots: ActorAllocator;

  constructor(number: number) {
    this.#dots = new ActorAllocator(() => number.toString(16).padStart(16, "0"));
  }

  /** Returns the union of all branches and the context that covers them. */
  read(): { cart: Set<string>; context: VectorClock } {
    const branches = keepSiblings.visible(this.record, 0).map(({ value }) => parseItems(value));
    return { cart: new Set(branches.flat()), context: this.record.vectorClock };
  }

  write(cart: ReadonlySet<string>, context: VectorClock): VectorClock {
    return this.#put(JSON.stringify([...cart].sort()), false, context);
  }

  delete(context: VectorClock): VectorClock {
    return this.#put("", true, context);
  }

  exchangeWith(other: CartReplica): void {
    this.record = other.record = merge(this.record, other.record);
  }

  #put(content: string, tombstone: boolean, seen: VectorClock): VectorClock {
    const dot = this.#dots.nextDot({
      localActor: this.#localActor,
      vectorClock: this.record.vectorClock,
      seen,
    });
    const value = new TextEncoder().encode(content);
    const newValue = {
      tombstone,
      value,
      contentType: "application/json",
      modifiedMs: 0,
      requestHash: "",
    };
    this.record = put(this.record, { seen, dot, value: newValue });
    this.#localActor = dot.actor;
    return withDot(seen, dot);
  }
}

function parseItems(value: Uint8Array): string[] {
  return JSON.parse(new TextDecoder().decode(value)) as string[];
}

function createReplicas(): [CartReplica, CartReplica, CartReplica] {
  return [new CartReplica(1), new CartReplica(2), new CartReplica(3)];
}

function add(replica: CartReplica, item: string): void {
  const { cart, context } = replica.read();
  replica.write(cart.add(item), context);
}

describe("§4.4 the shopping cart", () => {
  it('§4.4 an "add to cart" is never forgotten or rejected, regardless of network partitions', async () => {
    const step = fc.oneof(
      fc.record({ kind: fc.constant("add" as const), at: fc.nat({ max: 2 }) }),
      fc.record({ kind: fc.constant("exchange" as const), at: fc.nat({ max: 2 }), with: fc.nat({ max: 2 }) }),
    );
    await fc.assert(
      fc.property(fc.array(step, { maxLength: 30 }), (steps) => {
        const nodes = createReplicas();
        const added = new Set<string>();
        for (const [i, action] of steps.entries()) {
          if (action.kind === "add") add(nodes[action.at]!, `item ${i}`);
          else nodes[action.at]!.exchangeWith(nodes[action.with]!);
          if (action.kind === "add") added.add(`item ${i}`);
        }
        nodes[0].exchangeWith(nodes[1]);
        nodes[0].exchangeWith(nodes[2]);
        expect(nodes[0].read().cart).to.deep.equal(added);
      }),
    );
  });

  it("§4.4 when the latest version is unavailable, the item is added to the older version and both are kept", () => {
    const [here, there] = createReplicas();
    add(here, "book");
    here.exchangeWith(there);
    add(here, "pen");
    add(there, "ink");
    here.exchangeWith(there);
    expect(keepSiblings.visible(here.record, 0)).to.have.lengthOf(2);
    expect(here.read().cart).to.deep.equal(new Set(["book", "pen", "ink"]));
  });

  it("§4.4 the branches collapse into one version when a client writes with the context of all of them", () => {
    const [here, there, elsewhere] = createReplicas();
    add(here, "book");
    add(there, "pen");
    here.exchangeWith(there);
    const { cart, context } = here.read();
    here.write(cart, context);
    for (const node of [there, elsewhere]) {
      node.exchangeWith(here);
      expect(keepSiblings.visible(node.record, 0).map(({ value }) => parseItems(value))).to.deep.equal([
        ["book", "pen"],
      ]);
    }
  });

  it("§4.4 a removed item can resurface if another branch still has it, because the client merges by union", () => {
    const [here, there] = createReplicas();
    add(here, "book");
    here.exchangeWith(there);
    const { cart, context } = here.read();
    cart.delete("book");
    here.write(cart, context);
    add(there, "pen");
    here.exchangeWith(there);
    expect(here.read().cart).to.deep.equal(new Set(["book", "pen"]));
  });

  it("a deleted cart stays deleted when a replica that missed the delete comes back", () => {
    const [here, there] = createReplicas();
    add(here, "book");
    here.exchangeWith(there);
    here.delete(here.read().context);
    here.exchangeWith(there);
    expect(there.read().cart).to.deep.equal(new Set());
    expect(keepSiblings.visible(there.record, 0)).to.deep.equal([]);
  });

  it("a write that is concurrent with a delete survives it and is returned as the only value", () => {
    const [here, there] = createReplicas();
    add(here, "book");
    here.exchangeWith(there);
    here.delete(here.read().context);
    add(there, "pen");
    here.exchangeWith(there);
    expect(keepSiblings.visible(here.record, 0)).to.have.lengthOf(1);
    expect(here.read().cart).to.deep.equal(new Set(["book", "pen"]));
  });

  it("a client that chains the contexts of its own puts never overwrites a value that it has not read", () => {
    const [here] = createReplicas();
    let context = here.write(new Set(["book"]), emptyVectorClock);
    here.write(new Set(["pen"]), emptyVectorClock);
    context = here.write(new Set(["book", "ink"]), context);
    here.write(new Set(["book", "ink", "ruler"]), context);
    expect(here.read().cart).to.deep.equal(new Set(["book", "ink", "ruler", "pen"]));
    expect(keepSiblings.visible(here.record, 0)).to.have.lengthOf(2);
  });
});
