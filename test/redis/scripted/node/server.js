// Serves rate limiters and locks over HTTP, as ../../scripted-libraries.test.ts describes.
import fastifyRateLimit from "@fastify/rate-limit";
import { ExecutionError, Redlock as SesamecareRedlock } from "@sesamecare-oss/redlock";
import AsyncRatelimiter from "async-ratelimiter";
import express from "express";
import { rateLimit } from "express-rate-limit";
import Fastify from "fastify";
import { Redis } from "ioredis";
import { promisify } from "node:util";
import { RedisStore } from "rate-limit-redis";
import { RateLimiterRedis, RateLimiterRes } from "rate-limiter-flexible";
import Ratelimiter from "ratelimiter";
import { Mutex, Semaphore } from "redis-semaphore";
import Redlock from "redlock";

const LIMIT = 20;
const DAY_MS = 86_400_000;
const SEMAPHORE_OPTIONS = { lockTimeout: DAY_MS, acquireAttemptsLimit: 1 };

/** For libraries that throw an instance of `type` to say no. */
const refusal = (type) => (error) => {
  if (error instanceof type) return false;
  throw error;
};

const withRedlock = (redlock, errorType) => (key) =>
  redlock.acquire([key], DAY_MS).then(
    (lock) => ({
      extend: async () => (lock = await lock.extend(DAY_MS)),
      release: () => redlock.release(lock),
    }),
    refusal(errorType),
  );

/** Each takes a client, and returns a function from a key to a boolean or to the lock that it has acquired. */
const LIBRARIES = {
  "rate-limiter-flexible"(redis) {
    const limiter = new RateLimiterRedis({ storeClient: redis, points: LIMIT, duration: DAY_MS / 1_000 });
    return (key) => limiter.consume(key).then(() => true, refusal(RateLimiterRes));
  },
  "rate-limit-redis"(redis) {
    const middleware = rateLimit({
      store: new RedisStore({ sendCommand: (...words) => redis.call(...words) }),
      limit: LIMIT,
      windowMs: DAY_MS,
      keyGenerator: ({ query }) => query.key,
      handler: (_request, _response, next) => next(),
    });
    return async (_key, request) => {
      await promisify(middleware)(request, request.res);
      return request.rateLimit.used <= LIMIT;
    };
  },
  async "@fastify/rate-limit"(redis) {
    const app = Fastify();
    await app.register(fastifyRateLimit, {
      redis,
      max: LIMIT,
      timeWindow: DAY_MS,
      keyGenerator: ({ query }) => query.key,
    });
    app.get("/", () => "");
    return async (key) => {
      const { statusCode, body } = await app.inject({ url: "/", query: { key } });
      if (statusCode >= 500) throw new Error(body);
      return statusCode === 200;
    };
  },
  redlock: (redis) => withRedlock(new Redlock([redis], { retryCount: 0 }), Redlock.LockError),
  "@sesamecare-oss/redlock": (redis) =>
    withRedlock(new SesamecareRedlock([redis], { retryCount: 0 }), ExecutionError),
  "redis-semaphore Mutex": (redis) => async (key) => {
    const mutex = new Mutex(redis, key, SEMAPHORE_OPTIONS);
    const adopted = { ...SEMAPHORE_OPTIONS, identifier: mutex.identifier, acquiredExternally: true };
    const extend = () => new Mutex(redis, key, adopted).acquire();
    return (await mutex.tryAcquire()) && { extend, release: () => mutex.release() };
  },
  "redis-semaphore Semaphore": (redis) => (key) =>
    new Semaphore(redis, key, LIMIT, SEMAPHORE_OPTIONS).tryAcquire(),
  ratelimiter: (db) => async (id) => {
    const limiter = new Ratelimiter({ db, id });
    return (await promisify(limiter.get).call(limiter)).remaining > 0;
  },
  "async-ratelimiter": (db) => async (id) => (await new AsyncRatelimiter({ db }).get({ id })).remaining > 0,
};

const clients = [];
for (const url of process.env.REDIS_URLS.split(" ")) {
  const redis = new Redis(url).on("error", console.error);
  const libraries = {};
  for (const [name, create] of Object.entries(LIBRARIES)) libraries[name] = await create(redis);
  clients.push({ libraries, locks: new Map() });
}

async function answer(request) {
  const { library, client, action, key } = request.query;
  const { libraries, locks } = clients[client];
  if (action !== "try") {
    await locks.get(key)[action]();
    return true;
  }
  const result = await libraries[library](key, request);
  if (result) locks.set(key, result);
  return Boolean(result);
}

express()
  .use((request, response) =>
    answer(request)
      .catch(String)
      .then((body) => response.send(String(body))),
  )
  .listen(process.env.PORT, "127.0.0.1");
