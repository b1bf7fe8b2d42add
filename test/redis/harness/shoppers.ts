import { randomUUID } from "node:crypto";
import { Agent, get, type IncomingMessage } from "node:http";
import { text } from "node:stream/consumers";
import { setTimeout as pause } from "node:timers/promises";
import type { Redis } from "ioredis";
import { mapConcurrently } from "../../../node/redis/commands/command.ts";

/** A user who sees an error reloads the page after this delay. */
const RELOAD_MS = 3_000;
const MAX_TRIES = 20;
const MAX_REQUEST_MS = 90_000;

interface Page {
  readonly body: string;
  readonly cookie: string;
}

/**
 * Simulates the users of one shop. They log in, click and log out, and count lost sessions and undone
 * logouts.
 */
export class Shoppers {
  readonly counts = { logins: 0, requests: 0, failed: 0, failedAgain: 0, sessionsLost: 0, logoutsUndone: 0 };
  readonly #url: string;
  readonly #agent = new Agent({ keepAlive: true, timeout: 4_000 });
  readonly #oldCookies: string[] = [];

  constructor(url: string) {
    this.#url = url;
  }

  /** Runs one user from login to logout. `think` waits between two clicks. */
  async shop(think: () => Promise<unknown>): Promise<void> {
    const user = randomUUID();
    const { cookie } = await this.#load(`/login/${user}`, "");
    await think();
    // Most clicks do not modify the session.
    const visitPage = Math.random() < 0.25 ? await this.#load("/visit", cookie) : undefined;
    await think();
    const namePage = await this.#load("/name", cookie);
    if (visitPage?.body.startsWith(`${user} `) === false || namePage.body !== user)
      this.counts.sessionsLost += 1;
    await Promise.all(["/name", "/logout"].map((page) => this.#load(page, cookie)));
    await think();
    await this.#checkLoggedOut(cookie);
    this.#oldCookies.push(cookie);
    this.counts.logins += 1;
  }

  /** Counts the logged-out sessions that this node still has. Call it after all users have logged out. */
  async checkLoggedOutSessions(node: Redis): Promise<void> {
    await mapConcurrently(this.#oldCookies, async (cookie) => {
      const found = await node.exists(keyOf(cookie));
      this.counts.logoutsUndone += found;
    });
  }

  /** Logs in a user who never logs out, and returns the session's key. */
  async loginPermanently(): Promise<string> {
    return keyOf((await this.#load("/login/ada", "")).cookie);
  }

  async #checkLoggedOut(cookie: string): Promise<void> {
    if ((await this.#load("/name", cookie)).body !== "nobody") this.counts.logoutsUndone += 1;
  }

  async #load(path: string, cookie: string): Promise<Page> {
    this.counts.requests += 1;
    for (let tries = 1; ; tries++) {
      try {
        return await this.#request(path, cookie);
      } catch (error) {
        if (tries === 1) this.counts.failed += 1;
        if (tries === 2) this.counts.failedAgain += 1;
        if (tries === MAX_TRIES) throw error;
        await pause(RELOAD_MS);
      }
    }
  }

  async #request(path: string, cookie: string): Promise<Page> {
    const options = { agent: this.#agent, headers: { cookie }, signal: AbortSignal.timeout(MAX_REQUEST_MS) };
    const response = await new Promise<IncomingMessage>((resolve, reject) => {
      get(this.#url + path, options, resolve).on("error", reject);
    });
    const body = await text(response);
    if (response.statusCode !== 200) throw new Error(`${this.#url}${path}: ${response.statusCode} ${body}`);
    return { body, cookie: response.headers["set-cookie"]?.[0]?.split(";")[0] ?? "" };
  }
}

/** Returns the key under which Express, Django or Flask stores the session for this cookie. */
function keyOf(cookie: string): string {
  return cookie
    .replace(/^connect\.sid=s%3A([^.]+).*/, "sess:$1")
    .replace(/^sessionid=/, ":1:django.contrib.sessions.cache")
    .replace(/^session=/, "session:");
}
