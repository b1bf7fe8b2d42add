import { describeWorkloads } from "./describe-workloads.ts";

describeWorkloads(["plain", "context", "lww", "mixed"]);
