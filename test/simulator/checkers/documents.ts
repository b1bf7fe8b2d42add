import type { NodeSettings } from "../../../node/core/settings.ts";
import type { Violation } from "../violation.ts";

/**
 * The oracle for documents. It derives what a read must show, and must not show, from the requests in the
 * read's causal past. It knows nothing about cells, and excuses a difference only where the history shows that
 * one of the documented limits applied.
 */

export interface DocumentRequest {
  readonly id: string;
  /** A replacement is a put or a delete. */
  readonly kind: "update" | "replacement";
  /** The paths at and below which it removes or overwrites what it has observed, such as "/tags". */
  readonly removes: readonly string[];
  readonly writes: readonly Write[];
  /** Several if retries or failover reached coordinators that did not know of each other. */
  readonly executions: Execution[];
  /** Set for a replacement that its client retried. Like any such put, it may be stored as two versions. */
  isRetried?: boolean;
  /** Set for a put without a context in a last-write-wins bucket. It also replaces what its own read finds. */
  readonly readsFirst?: boolean;
}

/** An increment, a register value or a set member. */
export interface Write {
  readonly path: string;
  readonly isIncrement: boolean;
  /** How a read reveals it. Undefined for an increment by 0. Only the writes of one member share a token. */
  readonly token: string | undefined;
}

export interface Execution {
  readonly request: DocumentRequest;
  /** What its coordinator had read, or what the context of a replacement covered. */
  readonly observed: Past;
  /** The parts of `observed` that surely, and that possibly, had not expired at `atMs`. */
  readonly unexpired: Past;
  readonly maybeUnexpired: Past;
  /** Itself, and the updates in `observed` that it did not know only from the context of a replacement. */
  readonly logged: ReadonlySet<Execution>;
  /** The process that coordinated it. */
  readonly coordinator: object | undefined;
  readonly isRetry: boolean;
  /** The coordinator's cluster time. */
  readonly atMs: number;
  readonly expiresAtMs: number;
  /** Executions with the same life share the latest of their expiry times, once they have merged. */
  readonly life: string | undefined;
}

/** A set of executions that includes everything that they have observed. */
export type Past = ReadonlySet<Execution>;

export interface DocumentRead {
  readonly past: Past;
  /** How often each token is shown, by path. */
  readonly shown: ReadonlyMap<string, ReadonlyMap<string, number>>;
  /** Bounds of the cluster time of the read. */
  readonly earliestMs: number;
  readonly latestMs: number;
}

type Rules = Pick<NodeSettings, "busyCounterIncrements" | "maxLoggedRequests" | "documentIdleMs"> & {
  readonly isLww: boolean;
};

/** Returns the violations of one read. */
export function checkDocumentRead(read: DocumentRead, rules: Rules): Omit<Violation, "atMs">[] {
  const { past, shown } = read;
  const [maybeLive, surelyLive] = [maybeUnexpiredAt(past, read.earliestMs), unexpiredAt(past, read.latestMs)];
  const executions = [...past];
  const expiredOnce = new Set(executions.flatMap(({ observed, unexpired }) => expired(observed, unexpired)));
  const mayHaveExpired = (each: Execution): boolean => !surelyLive.has(each) || expiredOnce.has(each);
  // A context does not say which requests it covers, so a stale read cannot tell that one of them has a duplicate.
  const latest = latestOf(past);
  const isLogged = (each: Execution): boolean => latest.some(({ logged }) => logged.has(each));
  const violations: Omit<Violation, "atMs">[] = [];
  // By path and token: how often it may be shown, or else why it must not be.
  const allowed = new Map<string, number>();
  const forbidden = new Map<string, Violation["kind"]>();

  for (const request of new Set(executions.map((each) => each.request))) {
    const copies = request.executions.filter((each) => past.has(each));
    const isForgotten =
      request.executions.length > 1 && copies.some((each) => isOutOfWindow(each, past, rules));
    if (copies.some((each) => copies.some((other) => other !== each && each.logged.has(other))))
      violations.push({
        kind: "update_applied_twice",
        detail: `${request.id} ran again after reading its result`,
      });
    for (const { path, token, isIncrement } of request.writes) {
      if (token === undefined) continue;
      const isRemoved = (each: Execution): boolean => isRemovedIn(past, each, path);
      const carriers = isIncrement ? copies.flatMap((each) => findCarriers(each, path, rules)) : [];
      const affecting = [...copies, ...carriers];

      const name = `${path} ${token}`;
      if (isForgotten || request.isRetried === true) allowed.set(name, copies.length);
      else if (copies.every(isRemoved) || copies.filter(isLogged).some(isRemoved))
        forbidden.set(name, "removed_element_resurrected");
      else if (!affecting.some((each) => maybeLive.has(each))) forbidden.set(name, "expired_value_returned");
      else allowed.set(name, 1);

      // Of concurrent values of a register, any one may be shown.
      const tokens = [...(shown.get(path)?.keys() ?? [])];
      if (isIncrement ? tokens.includes(token) : tokens.some((each) => !isIncrementToken(each))) continue;
      if (affecting.some((each) => isRemoved(each) || mayHaveExpired(each))) continue;
      if (path.startsWith("/tags/") && copies.some((each) => racesArray(each, past))) continue;
      if (rules.isLww && copies.some((each) => racesReplacement(each, past))) continue;
      const kind = isIncrement ? "increment_lost" : "acknowledged_write_lost";
      violations.push({ kind, detail: `${name} of ${request.id} is missing, but nothing removed it` });
    }
  }

  for (const [path, tokens] of shown)
    for (const [token, times] of tokens) {
      const name = `${path} ${token}`;
      if (times <= (allowed.get(name) ?? 0)) continue;
      const kind = allowed.has(name)
        ? "update_applied_twice"
        : (forbidden.get(name) ?? "corrupt_value_served");
      violations.push({ kind, detail: `${name} is shown ${times} times` });
    }
  return violations;
}

/** The token of an increment by `4 ** exponent`. Other tokens are values. */
export function incrementToken(exponent: number): string {
  return `+4^${exponent}`;
}

function isIncrementToken(token: string): boolean {
  return token.startsWith("+");
}

/** The given executions and everything that they have observed. They must be in chronological order. */
export function pastOf(executions: readonly Execution[]): Past {
  const past = new Set<Execution>();
  for (const execution of executions.toReversed()) {
    if (past.has(execution)) continue;
    past.add(execution);
    for (const each of execution.observed) past.add(each);
  }
  return past;
}

/** The executions that no other one has observed. */
export function latestOf(past: Past): Execution[] {
  const executions = [...past];
  return executions.filter((each) => !executions.some(({ observed }) => observed.has(each)));
}

/** The executions whose writes are kept alive at `nowMs` by one of the latest. */
export function unexpiredAt(past: Past, nowMs: number): Past {
  if ([...past].every(({ expiresAtMs }) => expiresAtMs === Infinity)) return past;
  const live = latestOf(past).filter(({ expiresAtMs }) => expiresAtMs > nowMs || expiresAtMs === Infinity);
  return new Set(live.flatMap((each) => [each, ...each.unexpired]));
}

/** Like `unexpiredAt`, if every execution has passed on its expiry time to the others of its life. */
export function maybeUnexpiredAt(past: Past, nowMs: number): Past {
  if ([...past].every(({ expiresAtMs }) => expiresAtMs === Infinity)) return past;
  const lives = new Set([...past].flatMap(({ expiresAtMs, life }) => (expiresAtMs > nowMs ? [life] : [])));
  const live = latestOf(past).filter(({ expiresAtMs, life }) => lives.has(life) || expiresAtMs === Infinity);
  return new Set(live.flatMap((each) => [each, ...each.maybeUnexpired]));
}

function expired(observed: Past, unexpired: Past): Execution[] {
  return observed.size === unexpired.size ? [] : [...observed].filter((each) => !unexpired.has(each));
}

/** Whether an execution in `past` removed what `target` wrote at `path`. */
function isRemovedIn(past: Past, target: Execution, path: string): boolean {
  for (const { observed, request } of past)
    if (observed.has(target) && request.removes.some((prefix) => path.startsWith(prefix))) return true;
  return false;
}

/**
 * Limit 1. If the counter was busy, returns the earlier increments of the same coordinator. The increment may
 * have been added to one of them, and then shares its fate.
 */
function findCarriers(
  { maybeUnexpired, observed, coordinator }: Execution,
  path: string,
  rules: Rules,
): Execution[] {
  const increments = [...maybeUnexpired].filter(
    (each) =>
      each.request.writes.some((write) => write.isIncrement && write.path === path) &&
      !isRemovedIn(observed, each, path),
  );
  const isBusy = increments.length >= rules.busyCounterIncrements;
  return isBusy ? increments.filter((each) => each.coordinator === coordinator) : [];
}

/**
 * Limit 2: whether a day or a full window of requests has followed this execution. A concurrent one can then no
 * longer be canceled.
 */
function isOutOfWindow(execution: Execution, past: Past, rules: Rules): boolean {
  const later = [...past].filter((each) => each !== execution && each.atMs >= execution.atMs);
  return (
    later.filter(({ isRetry }) => isRetry === execution.isRetry).length >= rules.maxLoggedRequests ||
    later.some(({ atMs }) => atMs >= execution.atMs + rules.documentIdleMs)
  );
}

/**
 * In a last-write-wins bucket, concurrent puts and deletes can hide each other, and a put without a context can
 * replace an update that its client has not observed. A retry may be concurrent with the writes that observed its
 * first attempt.
 */
function racesReplacement(execution: Execution, past: Past): boolean {
  return [...past].some(
    (other) =>
      other !== execution &&
      other.request.kind === "replacement" &&
      (execution.request.kind === "replacement" || other.request.readsFirst === true) &&
      (!execution.observed.has(other) || other.request.isRetried === true) &&
      !other.observed.has(execution),
  );
}

/** The tags of a put are an array, which is a register: that of a concurrent put can hide it. */
function racesArray(execution: Execution, past: Past): boolean {
  const isPut = ({ request }: Execution): boolean =>
    request.kind === "replacement" && request.writes.length > 0;
  return (
    isPut(execution) &&
    [...past].some((other) => other !== execution && isPut(other) && !execution.observed.has(other))
  );
}
