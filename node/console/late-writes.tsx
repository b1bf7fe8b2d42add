import { CONSOLE_TIME_PATH, type ConsoleTime } from "../../common/api/console.ts";
import { CONTEXT_HEADER, FIRST_SENT_HEADER, REQUEST_ID_HEADER } from "../../common/api/http.ts";
import { type ApiError, apiGet, apiWrite, randomId, type Write } from "./api.tsx";
import { apiPath, type KeyName } from "./names.ts";
import { TabMap } from "./store.tsx";

/**
 * Keeps a write that got no response from taking effect after the user's next one. A browser cannot reset a connection,
 * so its request may still be on its way. Every write therefore says when it was sent, which makes the node refuse it
 * after a while, and the next write of the key waits until then.
 */

interface Unsettled {
  readonly query: string;
  readonly id: string;
  /** The cluster time from which the node refuses it. */
  readonly lateMs: number;
}

/** The latest write of each key, by its `apiPath`, for as long as its result is unknown. */
const unsettled = new TabMap<Unsettled>("dynamokv-unsettled-writes");

/** The browser's own clock may be off by any amount. Never rejects. */
export function fetchTime(): Promise<ConsoleTime | ApiError> {
  return apiGet<ConsoleTime>(CONSOLE_TIME_PATH);
}

/**
 * Resolves when no earlier write of the key from this tab can still arrive in time, which takes at most the node's
 * request timeout plus a second. Calls `onWait` if it has to wait. Never rejects.
 */
export async function awaitEarlierWrite(name: KeyName, onWait: () => void): Promise<ApiError | undefined> {
  const earlier = unsettled.value.get(apiPath(name));
  if (earlier === undefined) return undefined;
  const time = await fetchTime();
  if ("error" in time) return time;
  const waitMs = Math.min(earlier.lateMs - time.nowMs, time.lateAfterMs);
  if (waitMs <= 0) return undefined;
  onWait();
  await new Promise((resolve) => setTimeout(resolve, waitMs));
  return undefined;
}

/**
 * Sends a write after `awaitEarlierWrite`. `query` is empty or begins with "?", and `time` must have just been fetched.
 * Never rejects.
 */
export async function sendWrite(
  name: KeyName,
  { query, ...write }: Write & { readonly query: string },
  time: ConsoleTime,
): Promise<object | ApiError> {
  const path = apiPath(name);
  const earlier = unsettled.value.get(path);
  // With the same ID, context and value, a repeated put does not become a sibling of its first attempt. It is not sent
  // as a retry, which has no time limit. Without a context, a later edit could pass for a repetition, and be skipped.
  const id = CONTEXT_HEADER in write.headers && earlier?.query === query ? earlier.id : randomId();
  const sent = { query, id, lateMs: time.nowMs + time.lateAfterMs + 1 };
  unsettled.set(path, sent);
  const headers = { ...write.headers, [REQUEST_ID_HEADER]: id, [FIRST_SENT_HEADER]: String(time.nowMs) };
  const result = await apiWrite(path + query, { ...write, headers });
  const isSettled = !("error" in result) || !result.maybeApplied;
  if (isSettled && unsettled.value.get(path) === sent)
    unsettled.set(path, "error" in result ? earlier : undefined);
  if (!("error" in result) || result.code !== "stamp_refused") return result;
  return { ...result, error: "Nothing was changed, because the request took too long to arrive. Try again." };
}
