import { ENV, MAX_TIMEOUT_SCALE } from "../../common/api/deployment.ts";
import { scaled } from "../support/property-defaults.ts";
import { itBehavesLikeAPlainMap } from "../support/api/checked-bucket.ts";
import { realNodes } from "../support/api/json-requests.ts";
import { expectCode, LocalClusterHarness } from "../support/real/local-cluster-harness.ts";

describe("cluster: a random sequence of requests", () => {
  // With this scale, a busy node is not taken for a failed one, which could make two nodes execute a request.
  const harness = new LocalClusterHarness({ [ENV.timeoutScale]: String(MAX_TIMEOUT_SCALE) });

  before(async () => void expectCode(await harness.up("--nodes", "4"), 0));
  after(() => harness.remove());

  itBehavesLikeAPlainMap({ sequences: scaled(4), steps: 400 }, (test) => test(realNodes(harness.nodes(4))));
});
