import { expect } from "chai";
import { waitForConvergence } from "../../support/real/convergence.ts";
import type { BalancedCluster } from "./balanced-cluster.ts";
import { SHOPS } from "./frameworks.ts";
import { report } from "./run-size.ts";
import { Shoppers } from "./shoppers.ts";

export interface OpenShop {
  readonly framework: string;
  readonly shoppers: Shoppers;
  /** The session key of a user who never logs out. */
  readonly permanentSession: string;
}

/** Starts the shops sequentially, so that each gets the full startup timeout. */
export async function openShops(cluster: BalancedCluster): Promise<OpenShop[]> {
  const shops: OpenShop[] = [];
  for (const [framework, command] of Object.entries(SHOPS)) {
    const shoppers = new Shoppers(await cluster.serve(command));
    shops.push({ framework, shoppers, permanentSession: await shoppers.loginPermanently() });
  }
  return shops;
}

/** Waits for convergence, then checks every session on every node. */
export async function expectSessionsIntact(
  cluster: BalancedCluster,
  shops: readonly OpenShop[],
): Promise<void> {
  await waitForConvergence(cluster.faults, 120_000);
  const nodes = await cluster.connectToEach();
  for (const { framework, shoppers, permanentSession } of shops) {
    for (const node of nodes) {
      expect(await node.exists(permanentSession), permanentSession).to.equal(1);
      await shoppers.checkLoggedOutSessions(node);
    }
    report(framework, shoppers.counts);
  }
  for (const { framework, shoppers } of shops) {
    expect(shoppers.counts, framework).to.include({ sessionsLost: 0, logoutsUndone: 0 });
    expect(shoppers.counts.logins, framework).to.be.above(0);
  }
}
