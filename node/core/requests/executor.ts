import { explainDenial } from "../auth/acl.ts";
import { toLatin1 } from "../codec/bytes.ts";
import type { Coordinator } from "../coordinator/coordinator.ts";
import { callerGone, requestError } from "../coordinator/quorum/plan.ts";
import type { BucketKey, RequestError } from "../coordinator/types.ts";
import { isRedisBucket } from "../ring/ring.ts";
import type { Throttle } from "../scheduling.ts";
import type { Admission, Slot } from "./admission.ts";
import {
  type Caller,
  nameOf,
  type Op,
  operationOf,
  type Request,
  type RequestHead,
  type Result,
} from "./operations.ts";

interface ExecutorDeps {
  readonly admission: Admission;
  readonly coordinator: Pick<Coordinator, Op>;
  readonly throttle: Pick<Throttle, "recordRequest">;
  /** Whether this node's data may contain deleted keys (repair/recovery/stale-data.ts). */
  readonly isStaleOrOutvoted: () => boolean;
  /** See `Quotas.check`. */
  readonly checkQuota: (name: BucketKey) => RequestError | undefined;
  readonly ownerQuorums: () => { readonly pw: number };
}

/** The only way into a node for a client's request, whether it comes from HTTP, Redis or the simulator. */
export class Executor {
  readonly #deps: ExecutorDeps;

  constructor(deps: ExecutorDeps) {
    this.#deps = deps;
  }

  /** Lets a listener refuse a request for overload before it reads the body, whose declared size is `caller.bytes`. */
  check(request: RequestHead, caller: Caller): RequestError | undefined {
    return this.#deps.admission.check(request, caller);
  }

  /**
   * Resolves within the request's timeout, which includes its wait for a slot. Refusals and failures are results. It
   * rejects only with what `caller.parseUpdate` throws.
   */
  execute<R extends Request>(request: R, caller: Caller): Promise<Result<R["op"]>>;
  async execute(request: Request, caller: Caller): Promise<Result> {
    const slot = checkPermissions(request, caller) ?? (await this.#deps.admission.acquire(request, caller));
    if ("code" in slot) return slot;
    let result: Result | undefined;
    try {
      const isGone = caller.isGone?.() ?? false;
      // A late read does no harm, so only a write waits for a pending answer from `isGone`.
      if (isGone === true || (isGone !== false && operationOf(request).class === "write" && (await isGone)))
        return callerGone;
      if (request.op === "update" && caller.parseUpdate !== undefined)
        request = { ...request, operations: await caller.parseUpdate() };
      return (result = await this.#coordinate(request, caller, slot));
    } finally {
      slot.release(result);
    }
  }

  /** These checks follow the wait for a slot, during which their answers can change. */
  #coordinate(request: Request, caller: Caller, { timeoutMs, trace }: Slot): RequestError | Promise<Result> {
    const { coordinator, throttle, isStaleOrOutvoted, checkQuota, ownerQuorums } = this.#deps;
    const operation = operationOf(request);
    if (operation.class === "read" || operation.class === "write") throttle.recordRequest();
    if (isStaleOrOutvoted()) return STALE_DATA;
    const overQuota = operation.addsData?.(request) === true ? checkQuota(request as BucketKey) : undefined;
    if (overQuota !== undefined) return overQuota;
    const options = { ...request.options, timeoutMs };
    if (operation.needsOwners && isRedisBucket(toLatin1(nameOf(request).bucket!)))
      options.pw = Math.max(options.pw ?? 0, ownerQuorums().pw);
    const { reservation } = caller;
    const isGone = operation.class === "write" ? caller.isGone : undefined;
    // The compiler cannot tell that the method and the request belong to the same operation.
    return coordinator[request.op]({ ...request, options, reservation, trace, isGone } as never);
  }
}

/** For a listener that has refusals of its own, over which "forbidden" takes precedence. */
export function checkPermissions(
  request: RequestHead,
  { principal }: Pick<Caller, "principal">,
): RequestError | undefined {
  const { bucket } = nameOf(request);
  for (const permission of operationOf(request).needs(request))
    if (!principal.hasPermission(permission, bucket))
      return requestError("forbidden", explainDenial(principal.name, permission, bucket));
  return undefined;
}

const STALE_DATA = requestError(
  "storage_failed",
  "this node is not serving because its tombstone GC epoch conflicts with the cluster's: use another node",
);
