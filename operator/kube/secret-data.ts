import type { V1Secret } from "@kubernetes/client-node";

/** The text under a key of the Secret, or the empty string if the key is missing. */
export function readSecretField({ data }: V1Secret, field: string): string {
  return Buffer.from(data?.[field] ?? "", "base64").toString("utf8");
}

export function encodeSecretData(texts: Readonly<Record<string, string>>): Record<string, string> {
  const fields = Object.entries(texts).map(([field, text]) => [field, Buffer.from(text).toString("base64")]);
  return Object.fromEntries(fields) as Record<string, string>;
}
