import { randomUUID } from "node:crypto";
import { existsSync, mkdirSync, readFileSync } from "node:fs";
import path from "node:path";
import { NODE_IDENTITY_FILE, nodeIdentityText } from "../../node/contract/identity-file.ts";
import { isObject, parseJson } from "../http/error-answer.ts";
import { writeWhole } from "../whole-file.ts";
import type { LocalNode } from "./local-layout.ts";

/**
 * The ids of the nodes of a local cluster. The cluster stores them beside the nodes' folders. If a node's
 * files are gone, it takes its place in the ring again, and the others fill it.
 */
export function identitiesOf(nodes: readonly LocalNode[], remembered: readonly string[]): string[] {
  return nodes.map((node, i) => {
    const file = identityFile(node);
    const id = existsSync(file) ? idIn(file) : undefined;
    if (id === undefined && remembered[i] === undefined && existsSync(file)) {
      throw new Error(
        `${file} is damaged, and nothing else tells which id ${node.name} had: move ${node.directory} away, ` +
          `and the other nodes fill a new one`,
      );
    }
    return id ?? remembered[i] ?? randomUUID();
  });
}

/** Must run before the node starts. */
export function keepIdentity(node: LocalNode, id: string): void {
  const file = identityFile(node);
  if (existsSync(file) && idIn(file) === id) return;
  // Other users of this machine must not look into it.
  mkdirSync(node.dataDir, { recursive: true, mode: 0o700 });
  writeWhole(file, nodeIdentityText(id, new Date().toISOString()));
}

/** How large a node's ring is, by the node's own file. Undefined if the node has no ring or no such file. */
export function keptRing({ dataDir }: LocalNode): { members: number; replicas: number } | undefined {
  const file = path.join(dataDir, "ring.json");
  if (!existsSync(file)) return undefined;
  const bytes = readFileSync(file);
  // The first line has the checksum.
  const document = parseJson(bytes.subarray(bytes.indexOf("\n") + 1));
  const ring = isObject(document) ? document["ring"] : undefined;
  if (!isObject(ring) || !Array.isArray(ring["members"]) || !isObject(ring["parameters"])) return undefined;
  const { replicas } = ring["parameters"];
  return typeof replicas === "number" ? { members: ring["members"].length, replicas } : undefined;
}

function identityFile(node: LocalNode): string {
  return path.join(node.dataDir, NODE_IDENTITY_FILE);
}

function idIn(file: string): string | undefined {
  const document = parseJson(readFileSync(file));
  return isObject(document) && typeof document["id"] === "string" ? document["id"] : undefined;
}
