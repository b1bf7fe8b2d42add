import { isIP } from "node:net";

/** The types of the settings' values, each with its parser. */
export interface ValueType<T> {
  /** The name of the value in `--help`. */
  readonly placeholder: string;
  /** A problem continues a sentence that starts with the setting and its text. */
  readonly parse: (input: string) => { readonly value: T } | { readonly problem: string };
}

export function text(placeholder: string): ValueType<string> {
  return { placeholder, parse: (value) => ({ value }) };
}

/** A plain decimal integer from `min` to `max`, inclusive. */
export function integer(placeholder: string, min: number, max: number): ValueType<number> {
  const problem = `must be an integer from ${min} to ${max}`;
  return {
    placeholder,
    parse: (input) => {
      const value = /^[0-9]{1,15}$/.test(input) ? Number(input) : NaN;
      return value >= min && value <= max ? { value } : { problem };
    },
  };
}

export function oneOf<const T extends string>(placeholder: string, choices: readonly T[]): ValueType<T> {
  const problem = `must be ${choices.slice(0, -1).join(", ")} or ${choices.at(-1)}`;
  return {
    placeholder,
    parse: (input) => (choices.includes(input as T) ? { value: input as T } : { problem }),
  };
}

export const zone: ValueType<string> = {
  placeholder: "name",
  parse: (value) =>
    /^[A-Za-z0-9._-]{0,63}$/.test(value)
      ? { value }
      : { problem: "must be at most 63 letters, digits, '.', '_' or '-'" },
};

export interface HostAndPort {
  /** An IPv6 address has no brackets here. */
  readonly host: string;
  /** 0 means any free port. */
  readonly port: number;
}

const HOST = /^(?:[A-Za-z0-9](?:[A-Za-z0-9._-]{0,251}[A-Za-z0-9.])?|\[[0-9A-Fa-f:.]{2,45}\])$/;
const TLS_NAME = /^(?:\*\.)?[A-Za-z0-9](?:[A-Za-z0-9.-]{0,250}[A-Za-z0-9])?$/;

export const address: ValueType<HostAndPort> = {
  placeholder: "host:port",
  parse: (input) => {
    const colon = input.lastIndexOf(":");
    const host = input.slice(0, Math.max(colon, 0));
    const port = integer("port", 0, 65_535).parse(input.slice(colon + 1));
    if (!HOST.test(host) || "problem" in port)
      return { problem: "must be host:port, with an IPv6 host in brackets" };
    return { value: { host: host.replace(/^\[|\]$/g, ""), port: port.value } };
  },
};

export function formatHostAndPort({ host, port }: HostAndPort): string {
  return host.includes(":") ? `[${host}]:${port}` : `${host}:${port}`;
}

/** Whether the host means "all interfaces", which a node can listen on but others cannot connect to. */
export function isWildcard(host: string): boolean {
  return host === "0.0.0.0" || /^[0:]+$/.test(host);
}

/** A comma-separated, possibly empty list, without duplicates. */
function list(
  placeholder: string,
  expected: string,
  isValid: (item: string) => boolean,
): ValueType<readonly string[]> {
  return {
    placeholder: `${placeholder},…`,
    parse: (input) => {
      const items = input.split(",").flatMap((item) => item.trim() || []);
      const invalid = items.find((item) => !isValid(item));
      if (invalid === undefined) return { value: [...new Set(items)] };
      return { problem: `contains ${JSON.stringify(invalid)}, which is not ${expected}` };
    },
  };
}

export const peerAddresses = list("host:port", "host:port", (item) => {
  const parsed = address.parse(item);
  return "value" in parsed && parsed.value.port !== 0;
});

export const hostNames = list("name", "a host name", (item) => HOST.test(item) && !item.startsWith("["));

/** The names for a certificate. A host name may start with `*.`. */
export const tlsNames = list(
  "name",
  "a host name or IP address",
  (item) => isIP(item) !== 0 || TLS_NAME.test(item),
);
