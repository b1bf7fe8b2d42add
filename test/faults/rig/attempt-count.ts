import { subscribe, unsubscribe } from "node:diagnostics_channel";
import { REQUEST_ID_HEADER } from "../../../common/api/http.ts";

/**
 * Counts the HTTP requests that this process sends, by request id. The client library does not report how
 * often it retried. A test of "retries hide the fault" must know that there were retries.
 */
const CHANNEL = "undici:request:create";

/** What undici tells there. Names and values of the headers take turns. */
interface Created {
  readonly request: { readonly headers: readonly string[] };
}

/** Returns a function that ends the counting. */
export function countAttempts(onAttempt: (requestId: string) => void): () => void {
  const listener = (message: unknown): void => {
    const { headers } = (message as Created).request;
    const id = headers[headers.indexOf(REQUEST_ID_HEADER) + 1];
    if (headers.includes(REQUEST_ID_HEADER) && id !== undefined) onAttempt(id);
  };
  subscribe(CHANNEL, listener);
  return () => void unsubscribe(CHANNEL, listener);
}
