import { scaled } from "../property-defaults.ts";
import { itBehavesLikeAPlainMap } from "./checked-bucket.ts";
import { inVirtualTime } from "./virtual-cluster.ts";

describe("a random sequence of requests in virtual time", () =>
  itBehavesLikeAPlainMap({ sequences: scaled(1), steps: 120 }, inVirtualTime));
