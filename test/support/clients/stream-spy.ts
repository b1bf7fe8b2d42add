import { randomUUID } from "node:crypto";
import { channel } from "node:diagnostics_channel";
import { DynamoClient, type DynamoClientOptions } from "../../../client/client.ts";
import type { HttpRequest, HttpResponse } from "../../../client/http.ts";
import { Stream } from "../../../client/stream.ts";

/** Publishes the attempts that the Node.js client sends on streams, as undici does with plain requests. */

export const STREAMED_CHANNEL = "test:streamed";

export interface StreamedAttempt {
  readonly request: HttpRequest;
  readonly response: Promise<HttpResponse | undefined>;
}

const streamed = channel(STREAMED_CHANNEL);
// oxlint-disable-next-line typescript/unbound-method
const { send } = Stream.prototype;
Stream.prototype.send = function (head, request) {
  const response = send.call(this, head, request);
  streamed.publish({ request, response } satisfies StreamedAttempt);
  return response;
};

/** A client stays with the endpoint of its first call, which is random. Returns one that has chosen `endpoint`. */
export async function openClientAt(endpoint: string, options: DynamoClientOptions): Promise<DynamoClient> {
  for (;;) {
    const client = new DynamoClient(options);
    const key = randomUUID();
    let chosen: string | undefined;
    const listener = (message: unknown): void => {
      const { request } = message as StreamedAttempt;
      if (request.path.includes(key)) chosen = request.endpoint;
    };
    streamed.subscribe(listener);
    await client.get("first", key).finally(() => streamed.unsubscribe(listener));
    if (chosen === endpoint) return client;
    client.close();
    if (chosen === undefined) throw new Error("the client has used no stream");
  }
}
