import { scaled } from "../support/property-defaults.ts";
import { itBehavesLikeAPlainMap } from "../support/api/checked-bucket.ts";
import { inVirtualTime } from "../support/virtual/virtual-cluster.ts";

describe("each of many random sequences in virtual time", () =>
  itBehavesLikeAPlainMap({ sequences: scaled(8), steps: 400 }, inVirtualTime));
