import type { V1NetworkPolicyPeer } from "@kubernetes/client-node";
import { expect } from "chai";
import { networkPolicy } from "../../../../operator/resources/network.ts";
import { makeCluster } from "../observed-cluster.ts";

interface Rule {
  readonly ports: readonly { readonly port: number }[];
  readonly from?: readonly V1NetworkPolicyPeer[];
}

describe("operator: the NetworkPolicy", () => {
  /** The allowed peers of each port, as their label values. Undefined if all sources are allowed. */
  function allowedPeers(network: Partial<ReturnType<typeof makeCluster>["spec"]["network"]> = {}) {
    const policy = networkPolicy(makeCluster({ network: { policy: true, ...network } }), "operators");
    // Round-trip through JSON to get the field name that the API server sees.
    const { spec } = JSON.parse(JSON.stringify(policy)) as { spec: { ingress: Rule[] } };
    const rules = spec.ingress.flatMap(({ ports, from }) =>
      ports.map(({ port }) => [
        port,
        from?.map(({ podSelector, namespaceSelector }) =>
          Object.values({ ...namespaceSelector?.matchLabels, ...podSelector?.matchLabels }).join(" "),
        ),
      ]),
    );
    return Object.fromEntries(rules) as Record<string, string[] | undefined>;
  }

  it("allows the cluster's nodes and Jobs, the operator on the admin port, and clients from anywhere", () => {
    expect(allowedPeers()).to.deep.equal({
      7080: ["dynamokv demo"],
      9443: ["dynamokv demo", "operators dynamokv operator"],
      8443: undefined,
      8080: undefined,
      6379: undefined,
      9080: undefined,
    });
  });

  it("restricts the ports that the spec configures and never locks out the cluster's own pods", () => {
    const clients = [{ podSelector: { matchLabels: { app: "checkout" } } }];
    expect(allowedPeers({ clients })[8443]).to.deep.equal(["checkout", "dynamokv demo"]);
    expect(allowedPeers({ clients: [] })[8443]).to.deep.equal(["dynamokv demo"]);
    expect(allowedPeers({ metrics: [] })).to.not.have.property("9080");
  });

  it("is omitted if the spec disables it", () => {
    expect(networkPolicy(makeCluster({ network: { policy: false } }), "operators")).to.equal(undefined);
  });
});
