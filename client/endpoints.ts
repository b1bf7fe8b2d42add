import { DynamoError } from "./errors.ts";

/** Keeps passwords out of plaintext connections and of error messages: rule 13 of docs/reference/client-contract.md. */

/**
 * Gives each endpoint a scheme, which is https if there is a CA. Throws DynamoError invalid_argument for an http endpoint
 * together with a CA, for one that may contain a password, and for an empty CA. The endpoints that it returns are safe
 * to quote.
 */
export function secureEndpoints(endpoints: readonly string[], ca: unknown): string[] {
  if (!Array.isArray(endpoints) || endpoints.some((endpoint) => typeof endpoint !== "string"))
    throw invalid('endpoints must be a list, such as ["http://127.0.0.1:8081"]');
  // All are checked before any is quoted, because a comma in a password splits its endpoint in two.
  if (endpoints.some((endpoint) => /[@?#]/.test(endpoint)))
    throw invalid("invalid endpoint; expected http://host:port; pass a user and a password separately");
  // An empty CA is a mistake, such as a file that is not filled yet, and must not pass for a choice of plaintext.
  if (String(typeof ca === "function" ? ca() : ca).trim() === "")
    throw invalid("the CA is empty; give a certificate in PEM format, or omit the CA");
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

function isPlaintext(endpoint: string): boolean {
  return /^http:\/\//i.test(endpoint);
}

function invalid(message: string): DynamoError {
  return new DynamoError(message, { code: "invalid_argument" });
}
