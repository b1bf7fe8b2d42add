import http from "node:http";
import https from "node:https";
import { isIPv4 } from "node:net";
import { DynamoError } from "../../client/errors.ts";

/**
 * Returns agents that honor HTTPS_PROXY, HTTP_PROXY and NO_PROXY, or none if no proxy is set. Node.js does the
 * proxying, but accepts fewer notations than curl and Go, for which these variables are usually written.
 *
 * Throws DynamoError invalid_argument if a proxy is not an HTTP or HTTPS one.
 */
export function createProxyAgents(env: NodeJS.ProcessEnv): {
  httpAgent?: http.Agent;
  httpsAgent?: https.Agent;
} {
  const read = (name: string): string => (env[name.toLowerCase()] || env[name] || "").trim();
  const [httpProxy, httpsProxy] = ["HTTP_PROXY", "HTTPS_PROXY"].map((name) => parseProxy(name, read(name)));
  if (httpProxy === undefined && httpsProxy === undefined) return {};
  const exceptions = read("NO_PROXY")
    .split(/[\s,]+/)
    .flatMap(expandException);
  const proxyEnv = { HTTP_PROXY: httpProxy, HTTPS_PROXY: httpsProxy, NO_PROXY: exceptions.join() };
  const options = { keepAlive: true, proxyEnv };
  return { httpAgent: new http.Agent(options), httpsAgent: new https.Agent(options) };
}

function parseProxy(name: string, text: string): string | undefined {
  if (text === "") return undefined;
  const url = text.includes("://") ? text : `http://${text}`;
  if (/^https?:/i.test(url) && URL.canParse(url)) return new URL(url).href;
  // The value is not shown, because it may contain a password.
  throw invalid(`${name} must be an HTTP proxy, such as http://proxy.example.com:3128`);
}

/** Makes a domain cover both itself and its subdomains, and turns a CIDR block into a range of addresses. */
function expandException(entry: string): string[] {
  const [address = "", bits] = entry.split("/");
  if (bits !== undefined && isIPv4(address)) {
    const size = 2 ** (32 - Number(bits));
    const number = address.split(".").reduce((sum, byte) => 256 * sum + Number(byte), 0);
    const first = number - (number % size);
    const format = (value: number): string =>
      [24, 16, 8, 0].map((shift) => (value >>> shift) & 255).join(".");
    return [`${format(first)}-${format(first + size - 1)}`];
  }
  const domain = /^(?:\*?\.)?([\w.-]+)$/.exec(entry)?.[1];
  return domain === undefined ? [entry] : [domain, `*.${domain}`];
}

function invalid(message: string): DynamoError {
  return new DynamoError(message, { code: "invalid_argument" });
}
