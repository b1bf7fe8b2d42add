import { DynamoError } from "./errors.ts";

/**
 * The endpoints that a client is configured with: which are valid and safe for a password, and which one an attempt
 * should try (rules 6, 7 and 13 of docs/clients.md).
 */

/**
 * Gives each endpoint a scheme, which is https if there is a CA. Throws DynamoError invalid_argument for an http endpoint
 * together with a CA, for one that may contain a password, and for a CA that is empty or not PEM. The endpoints that it
 * returns are safe to quote.
 */
export function secureEndpoints(endpoints: readonly string[], ca: unknown): string[] {
  if (!Array.isArray(endpoints) || endpoints.some((endpoint) => typeof endpoint !== "string"))
    throw invalid('endpoints must be a list, such as ["http://127.0.0.1:8081"]');
  // All are checked before any is quoted, because a comma in a password splits its endpoint in two.
  if (endpoints.some((endpoint) => /[@?#]/.test(endpoint)))
    throw invalid("invalid endpoint; expected http://host:port; pass a user and a password separately");
  const pem = String(typeof ca === "function" ? ca() : ca);
  // An empty CA is a mistake, such as a file that is not filled yet, and must not pass for a choice of plaintext.
  if (pem.trim() === "") throw invalid("the CA is empty; give a certificate in PEM format, or omit the CA");
  // TLS would ignore such a CA, and blame the node's certificate.
  if (ca && !/^\uFEFF?-----BEGIN [A-Z\d ]*CERTIFICATE-----[ \t\r]*\n/m.test(pem))
    throw invalid("the CA is not PEM, or has no certificate; convert it if it is DER or UTF-16");
  return endpoints.map((endpoint: string) => {
    if (ca && isPlaintext(endpoint))
      throw invalid(
        `${endpoint} would send everything in the clear although a CA is given; use https, or omit the CA`,
      );
    return /^[a-z]+:\/\//i.test(endpoint) ? endpoint : `${ca ? "https" : "http"}://${endpoint}`;
  });
}

/** Whether all endpoints ask for http. If the caller has passed them, a CA from the environment does not apply. */
export function arePlaintext(endpoints: readonly string[] | undefined): boolean {
  return Array.isArray(endpoints) && endpoints.every(isPlaintext);
}

/**
 * Normalizes an endpoint to `http://host:port` with an optional path and no trailing slash. A bare
 * `host:port` means http. Throws DynamoError invalid_argument.
 */
export function parseEndpoint(text: string): string {
  const withScheme = /^[a-z]+:\/\//i.test(text) ? text : `http://${text}`;
  const url = URL.canParse(withScheme) ? new URL(withScheme) : undefined;
  const isHttp = url !== undefined && (url.protocol === "http:" || url.protocol === "https:");
  if (!isHttp || url.search !== "" || url.hash !== "" || url.username !== "") {
    throw new DynamoError(`invalid endpoint ${JSON.stringify(text)}; expected http://host:port`, {
      code: "invalid_argument",
    });
  }
  return url.origin + url.pathname.replace(/\/+$/, "");
}

function isPlaintext(endpoint: string): boolean {
  return /^http:\/\//i.test(endpoint);
}

function invalid(message: string): DynamoError {
  return new DynamoError(message, { code: "invalid_argument" });
}

/** Sends a trivial request, and resolves with whether any response arrived in time. */
type Probe = (endpoint: string, timeoutMs: number) => Promise<boolean>;

interface Health {
  /** Consecutive failures. */
  failures: number;
  cooldownUntilMs: number;
  /** Whether a request has timed out since the last response. */
  isSilent: boolean;
  respondedMs: number;
  /** The check that is in progress, which all pending requests share. */
  isFrozen: Promise<boolean> | undefined;
}

/**
 * Picks the next endpoint to try.
 *
 * - An endpoint that failed to respond or to serve a call is put in cooldown, which doubles with each consecutive
 *   failure. After the cooldown, a single request tries it before others follow. If the failure was a timeout, such a
 *   trial would be expensive, so calls avoid the endpoint until it has answered a probe.
 * - Preferred endpoints (the one that a watch has used last) come first, then the rest round-robin.
 * - Calls on streams stay with a healthy endpoint for as long as that keeps them, so that they share messages.
 * - An endpoint in cooldown is still used if no other is left, so a call never fails because of the client's
 *   own bookkeeping.
 */
export class EndpointPool {
  readonly #configured: readonly string[];
  readonly #probe: Probe;
  readonly #health = new Map<string, Health>();
  #nextIndex: number;
  /** The endpoint of the latest attempt on a stream. */
  #current: string | undefined;

  /**
   * @param startIndex where the round-robin starts; random, so that clients do not all start at the first
   * node
   */
  constructor(endpoints: readonly string[], startIndex: number, probe: Probe) {
    if (!Array.isArray(endpoints) || endpoints.length === 0) {
      throw new DynamoError('endpoints must be a list, such as ["http://127.0.0.1:8081"]', {
        code: "invalid_argument",
      });
    }
    this.#configured = endpoints.map(parseEndpoint);
    this.#nextIndex = startIndex;
    this.#probe = probe;
  }

  get configured(): readonly string[] {
    return this.#configured;
  }

  /** @param tried the endpoints that this call has already tried, oldest first */
  pick(preferred: readonly string[], tried: readonly string[], monotonicMs: number): string {
    const candidates = [...preferred, ...this.#rotated().filter((endpoint) => !preferred.includes(endpoint))];
    if (candidates.length > 1) for (const endpoint of candidates) this.#probeIfDue(endpoint, monotonicMs);
    const untried = candidates.filter((endpoint) => !tried.includes(endpoint));
    const picked =
      untried.find((endpoint) => this.#isAvailable(endpoint, monotonicMs)) ??
      untried.find((endpoint) => !this.#healthOf(endpoint).isSilent) ??
      // Another attempt on a node that has responded is more promising than the first on a silent one.
      tried.find((endpoint) => candidates.includes(endpoint) && this.#isAvailable(endpoint, monotonicMs)) ??
      untried[0] ??
      tried.find((endpoint) => candidates.includes(endpoint)) ??
      candidates[0]!;
    const health = this.#healthOf(picked);
    if (health.failures > 0)
      health.cooldownUntilMs = Math.max(health.cooldownUntilMs, monotonicMs + TRIAL_MS);
    return picked;
  }

  /** Like `pick`, for an attempt on a stream. `keepsCalls` is asked about the endpoint of the previous one. */
  pickForStream(
    tried: readonly string[],
    monotonicMs: number,
    keepsCalls: (endpoint: string) => boolean,
  ): string {
    const current = this.#current;
    const stays = current !== undefined && tried.length === 0 && this.#healthOf(current).failures === 0;
    if (stays && keepsCalls(current)) {
      for (const endpoint of this.#configured) this.#probeIfDue(endpoint, monotonicMs);
      return current;
    }
    if (current !== undefined) this.#nextIndex = this.#configured.indexOf(current) + 1;
    return (this.#current = this.pick([], tried, monotonicMs));
  }

  hasUntried(tried: readonly string[]): boolean {
    return this.#configured.some((endpoint) => !tried.includes(endpoint));
  }

  /** Whether there are other endpoints, and all of them are silent. */
  isLastResponsive(endpoint: string): boolean {
    const others = this.#configured.filter((each) => each !== endpoint);
    return others.length > 0 && others.every((each) => this.#healthOf(each).isSilent);
  }

  markUp(endpoint: string): void {
    const health = this.#healthOf(endpoint);
    Object.assign(health, {
      failures: 0,
      cooldownUntilMs: 0,
      isSilent: false,
      respondedMs: performance.now(),
    });
  }

  /** Records a response that does not show whether the endpoint can serve a call. */
  markResponsive(endpoint: string): void {
    Object.assign(this.#healthOf(endpoint), { isSilent: false, respondedMs: performance.now() });
  }

  /** Whether the endpoint has been marked down since it last served a call, unlike one that is not in `tried`. */
  isSingledOut(endpoint: string, tried: readonly string[]): boolean {
    const hasFailed = (each: string): boolean => this.#healthOf(each).failures > 0;
    return hasFailed(endpoint) && this.#configured.some((each) => !tried.includes(each) && !hasFailed(each));
  }

  markDown(endpoint: string, monotonicMs: number, isSilent = false): void {
    const health = this.#healthOf(endpoint);
    health.cooldownUntilMs =
      monotonicMs + Math.min(MAX_COOLDOWN_MS, MIN_COOLDOWN_MS * 2 ** (isSilent ? 0 : health.failures));
    health.failures += 1;
    health.isSilent = isSilent;
  }

  /**
   * Whether a pending attempt should move on, because its endpoint has sent nothing for `quietMs` and does not answer a
   * probe, although another one does. A fixed timeout could not distinguish a frozen endpoint from a slow request, a
   * distant cluster or a stall of this process, where a retry only adds load.
   */
  async isFrozen(
    endpoint: string,
    { preferred, tried }: { readonly preferred: readonly string[]; readonly tried: readonly string[] },
    quietMs: number,
  ): Promise<boolean> {
    const [health, monotonicMs] = [this.#healthOf(endpoint), performance.now()];
    const other = [...preferred, ...this.#configured].find(
      (each) => each !== endpoint && !tried.includes(each) && this.#isAvailable(each, monotonicMs),
    );
    if (other === undefined || monotonicMs - health.respondedMs < quietMs) return false;
    health.isFrozen ??= this.#compare(endpoint, other).finally(() => (health.isFrozen = undefined));
    return health.isFrozen;
  }

  async #compare(suspect: string, other: string): Promise<boolean> {
    const suspectedMs = performance.now();
    if (await this.#responds(suspect, FIRST_PROBE_MS)) return false;
    const startedMs = performance.now();
    if (!(await this.#responds(other, MAX_PROBE_MS))) {
      this.markDown(other, performance.now());
      return false;
    }
    await this.#responds(suspect, Math.max(SECOND_PROBE_MS, 4 * (performance.now() - startedMs)));
    return this.#healthOf(suspect).respondedMs < suspectedMs;
  }

  #probeIfDue(endpoint: string, monotonicMs: number): void {
    const health = this.#healthOf(endpoint);
    if (!health.isSilent || monotonicMs < health.cooldownUntilMs) return;
    health.cooldownUntilMs = monotonicMs + 2 * MAX_PROBE_MS;
    void this.#responds(endpoint, MAX_PROBE_MS);
  }

  /** A late probe is left to finish, because giving it up would cost a node that is already slow a new connection. */
  #responds(endpoint: string, timeoutMs: number): Promise<boolean> {
    return new Promise((resolve) => {
      const timer = setTimeout(resolve, timeoutMs, false);
      void this.#probe(endpoint, Math.max(timeoutMs, MAX_PROBE_MS)).then((hasResponded) => {
        clearTimeout(timer);
        // A node that has lost its peers answers probes too, so a probe ends only the cooldown of a silent one.
        if (hasResponded && this.#healthOf(endpoint).isSilent) this.markUp(endpoint);
        else if (hasResponded) this.markResponsive(endpoint);
        resolve(hasResponded);
      });
    });
  }

  #isAvailable(endpoint: string, monotonicMs: number): boolean {
    const { isSilent, cooldownUntilMs } = this.#healthOf(endpoint);
    return !isSilent && monotonicMs >= cooldownUntilMs;
  }

  #healthOf(endpoint: string): Health {
    let health = this.#health.get(endpoint);
    if (health !== undefined) return health;
    health = {
      failures: 0,
      cooldownUntilMs: 0,
      isSilent: false,
      respondedMs: -Infinity,
      isFrozen: undefined,
    };
    this.#health.set(endpoint, health);
    if (this.#health.size > MAX_ENDPOINTS) this.#health.delete(this.#health.keys().next().value!);
    return health;
  }

  #rotated(): string[] {
    const start = this.#nextIndex++ % this.#configured.length;
    return [...this.#configured.slice(start), ...this.#configured.slice(0, start)];
  }
}

const MIN_COOLDOWN_MS = 200;
const MAX_COOLDOWN_MS = 10_000;
/** How long other calls stay away while one tries an endpoint after its cooldown. */
const TRIAL_MS = 500;
const FIRST_PROBE_MS = 100;
const SECOND_PROBE_MS = 200;
const MAX_PROBE_MS = 1_000;
/** Bounds memory as the addresses in the routing table change. */
const MAX_ENDPOINTS = 1_024;
