import { scaled } from "../support/property-defaults.ts";
import { itBehavesLikeAPlainMap } from "../support/api/checked-bucket.ts";
import { inVirtualTime } from "../support/virtual/virtual-cluster.ts";

describe("a random sequence of requests in virtual time", () =>
  itBehavesLikeAPlainMap({ sequences: scaled(1), steps: 120 }, inVirtualTime));
