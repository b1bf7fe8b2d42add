import type { V1NetworkPolicyPeer } from "@kubernetes/client-node";
import { expect } from "chai";
import type { DynamoClusterSpec } from "../../../../operator/api/v1beta1/cluster.ts";
import { networkPolicy } from "../../../../operator/resources/network.ts";
import { makeCluster } from "../../../support/operator/observed-cluster.ts";

interface Rule {
  readonly ports: readonly { readonly port: number }[];
  readonly from?: readonly V1NetworkPolicyPeer[];
}

const OPERATOR = {
  namespace: "operators",
  metricsPeers: [{ podSelector: { matchLabels: { app: "prometheus" } } }],
};

describe("operator: the NetworkPolicy", () => {
  /** The allowed peers of each port, as their label values. Undefined if all sources are allowed. */
  function allowedPeers(
    network: Partial<ReturnType<typeof makeCluster>["spec"]["network"]> = {},
    others: Partial<DynamoClusterSpec> = {},
  ) {
    const policy = networkPolicy(makeCluster({ network: { policy: true, ...network }, ...others }), OPERATOR);
    // Round-trip through JSON to get the field name that the API server sees.
    const { spec } = JSON.parse(JSON.stringify(policy)) as { spec: { ingress: Rule[] } };
    const rules = spec.ingress.flatMap(({ ports, from }) =>
      ports.map(({ port }) => [
        port,
        from?.map(
          ({ podSelector, namespaceSelector }) =>
            Object.values({ ...namespaceSelector?.matchLabels, ...podSelector?.matchLabels }).join(" ") ||
            (namespaceSelector === undefined ? "own namespace" : "all namespaces"),
        ),
      ]),
    );
    return Object.fromEntries(rules) as Record<string, string[] | undefined>;
  }

  it("allows the cluster's nodes and Jobs, the operator on the admin and probe ports, and clients from its own namespace", () => {
    expect(allowedPeers()).to.deep.equal({
      7080: ["dynamokv demo"],
      9443: ["dynamokv demo", "operators dynamokv operator"],
      8443: ["own namespace", "dynamokv demo"],
      8080: ["own namespace", "dynamokv demo"],
      6379: ["own namespace", "dynamokv demo"],
      9080: ["own namespace", "prometheus", "operators dynamokv operator"],
    });
  });

  it("also allows clients from the namespaces of its users, and from anywhere if its Service is exposed", () => {
    const access = (...namespaces: string[]) => ({
      access: { ...makeCluster().spec.access, grants: [{ namespaces, buckets: [] }] },
    });
    expect(allowedPeers({}, access("till"))[8443]).to.deep.equal(["own namespace", "till", "dynamokv demo"]);
    expect(allowedPeers({}, access("*"))[8443]).to.include("all namespaces");
    const exposed = allowedPeers({}, { service: { type: "LoadBalancer" } });
    expect([exposed[8443], exposed[9080]]).to.deep.equal([
      undefined,
      ["own namespace", "prometheus", "operators dynamokv operator"],
    ]);
  });

  it("restricts the ports that the spec configures and never locks out the cluster's own pods", () => {
    const clients = [{ podSelector: { matchLabels: { app: "checkout" } } }];
    expect(allowedPeers({ clients })[8443]).to.deep.equal(["checkout", "dynamokv demo"]);
    expect(allowedPeers({ clients: [] })[8443]).to.deep.equal(["dynamokv demo"]);
    expect(allowedPeers({ metrics: [] })[9080]).to.deep.equal(["operators dynamokv operator"]);
  });

  it("is omitted if the spec disables it", () => {
    expect(networkPolicy(makeCluster({ network: { policy: false } }), OPERATOR)).to.equal(undefined);
  });
});
