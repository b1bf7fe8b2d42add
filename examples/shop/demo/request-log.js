// Records what each request to the shop did in DynamoKV, so that the page can show it.
import { AsyncLocalStorage } from "node:async_hooks";
import { DynamoClient } from "dynamokv";

const MAX_REQUESTS = 9;

/** Newest first. Consecutive requests that did the same are one entry with a `count`. */
export const recentRequests = [];

const currentSteps = new AsyncLocalStorage();

/** Express middleware that adds the request to `recentRequests` once it has finished. */
export function logRequest(req, res, next) {
  const request = `${req.method} ${req.path}`;
  const steps = [];
  const start = performance.now();
  res.on("finish", () => {
    if (steps.length > 0)
      log({ request, status: res.statusCode, steps }, Math.round(performance.now() - start));
  });
  currentSteps.run(steps, next);
}

/** Adds a line such as "node-2 stopped" between the requests. */
export function logNotice(notice) {
  log({ notice });
}

function log(entry, ms) {
  const signature = JSON.stringify(entry);
  const count = recentRequests[0]?.signature === signature ? recentRequests.shift().count + 1 : 1;
  recentRequests.unshift({ ...entry, ms, count, signature });
  recentRequests.splice(MAX_REQUESTS);
}

/** A document reads through get(), and all its updates are built on its apply(). */
export class LoggingClient extends DynamoClient {
  get(bucket, ...rest) {
    return record("get", bucket, super.get(bucket, ...rest));
  }

  put(bucket, ...rest) {
    return record("put", bucket, super.put(bucket, ...rest));
  }

  renew(bucket, ...rest) {
    return record("renew", bucket, super.renew(bucket, ...rest));
  }

  delete(bucket, ...rest) {
    return record("delete", bucket, super.delete(bucket, ...rest));
  }

  document(bucket, ...rest) {
    const document = super.document(bucket, ...rest);
    const apply = document.apply.bind(document);
    document.apply = (operations) => record(operations[0].op, bucket, apply(operations));
    return document;
  }
}

async function record(operation, bucket, call) {
  const step = { text: `${operation} ${bucket.replace(/^shop-|s\.\w+$/g, "")}`, outcome: "ok" };
  currentSteps.getStore().push(step);
  try {
    return await call;
  } catch (error) {
    step.text += `: ${error.code}`;
    step.outcome = "failed";
    throw error;
  }
}
