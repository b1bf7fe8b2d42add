import { PassThrough } from "node:stream";
import { Access } from "../../../node/core/auth/acl.ts";
import { encodeUtf8 } from "../../../node/core/codec/bytes.ts";
import type { DynamoNode } from "../../../node/core/node.ts";
import { defaultSettings } from "../../../node/core/settings.ts";
import { handleBatch, isBatchRequest } from "../../../node/http/batch.ts";
import { handleKv } from "../../../node/http/kv.ts";
import { defaultHttpLimits, type HttpObserver } from "../../../node/http/limits.ts";
import { type KvRequest, type Chunk, RequestContext } from "../../../node/http/request-context.ts";
import { type JsonResponse, type RequestParts, toJsonResponse } from "../api/json-requests.ts";
import { KeyClient, startNodes } from "./key-client.ts";
import type { ScenarioCluster } from "../api/scenario.ts";

/** After this time, the nodes have noticed a fault or its end, and a node that has started counts toward R. */
const NOTICE_MS = 3_000;

/** Runs a test on five new nodes in virtual time. It must await nothing but the cluster. */
export async function inVirtualTime(test: (cluster: ScenarioCluster) => Promise<unknown>): Promise<void> {
  const harness = await startNodes(5, ["membership", "antiEntropy", "tombstoneGc", "openRounds"]);
  const { nodes, network, loop } = harness;
  const wait = (ms: number) => new Promise<void>((resolve) => loop.after(ms, resolve));
  let offsetMs = nodes[0]!.core.clusterClock.nowMs() - loop.nowMs;
  const hasConverged = (): boolean => {
    const copies = nodes.flatMap(({ disk }) =>
      [...disk.data.rows.values()].map(({ record }) => record.join()),
    );
    return (
      copies.length === 3 * new Set(copies).size && nodes.every(({ disk }) => disk.hints.rows.size === 0)
    );
  };
  const cluster: ScenarioCluster = {
    repeatForMs: 0,
    send: (node, ...request) => serve(nodes[node]!.core, ...request),
    nowMs: () => Math.floor(loop.nowMs + offsetMs),
    wait,
    ownersOf: async (bucket, key) =>
      new KeyClient(harness, bucket, key).owners.map((each) => nodes.indexOf(each)),
    async partition(side, isSilent) {
      for (const [i, a] of nodes.entries())
        for (const [j, b] of nodes.entries())
          if (side.includes(i) !== side.includes(j)) network[isSilent ? "block" : "disconnect"](a.id, b.id);
      if (!isSilent) await wait(NOTICE_MS);
    },
    crash: (node) => (nodes[node]!.crash(), wait(NOTICE_MS)),
    start: (node) => (nodes[node]!.start(), wait(NOTICE_MS)),
    async heal() {
      network.heal();
      for (const node of nodes) if (!node.isUp) node.start();
      for (let polls = 0; polls === 0 || !hasConverged(); polls++) {
        if (polls === 100) throw new Error("the replicas have not converged");
        await wait(NOTICE_MS);
      }
    },
    skip(ms) {
      for (const node of nodes) node.hardwareClock.wallOffsetMs += ms;
      offsetMs += ms;
      return wait(NOTICE_MS);
    },
  };
  await harness.run(test(cluster));
}

const ANONYMOUS = new Access({ anonymous: "write", users: {} }).anonymous!;

/** Passes a request to the node's HTTP handlers without a socket, which needs real time. */
async function serve(
  node: DynamoNode,
  method: string,
  target: string,
  parts: RequestParts = {},
): Promise<JsonResponse> {
  const body = encodeUtf8(JSON.stringify(parts.body) ?? "");
  const sent = {
    "Content-Type": "application/json",
    "Content-Length": String(body.length),
    ...parts.headers,
  };
  const headers = Object.fromEntries(new Headers(sent));
  const request = {
    method,
    url: `/v1/${target}`,
    headers,
    socket: new PassThrough(),
  } as unknown as KvRequest;
  const received = { status: 0, headers: new Headers(), text: "" };
  class VirtualContext extends RequestContext {
    isAbandoned = false;
    mayWait = true;
    isGone = () => false;
    alwaysWaits = false;
    exceedsConnectionLimit = false;
    readBody = () => body;
    waitForTurn = () => undefined;
    release = () => this.free();
    abort() {}
    end(status: number, pairs: string[], chunk: Chunk = "") {
      this.endStreaming(status, pairs, [chunk].values());
    }
    endStreaming(status: number, pairs: string[], chunks: Iterator<Chunk>) {
      received.status = status;
      for (let i = 0; i < pairs.length; i += 2) received.headers.append(pairs[i]!, pairs[i + 1]!);
      for (const chunk of Iterator.from(chunks)) received.text += Buffer.from(chunk).toString();
    }
  }
  const observer = {
    responded() {},
    shed() {},
    handlerFailed(error: unknown) {
      throw error;
    },
  } as unknown as HttpObserver;
  const deps = {
    ...defaultSettings,
    listener: "client" as const,
    executor: node.executor,
    admission: node.admission,
    observer,
    limits: defaultHttpLimits,
    maxValueBytes: 1024 * 1024,
    nowMs: () => node.clusterClock.nowMs(),
    mustCloseConnection: () => false,
    onFlushed: () => undefined,
  };
  const handle = isBatchRequest(request) ? handleBatch : handleKv;
  await handle(new VirtualContext(request, deps), ANONYMOUS, deps);
  return toJsonResponse(received, received.text);
}
