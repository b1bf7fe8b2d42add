import { generateKeyPairSync, randomBytes, sign } from "node:crypto";
import { once } from "node:events";
import { createServer } from "node:http";
import { text } from "node:stream/consumers";
import { setTimeout as pause } from "node:timers/promises";
import { expect } from "chai";
import { BalancedCluster, REAL_REDIS } from "./harness/balanced-cluster.ts";

const ISSUER = new URL("http://127.0.0.1:5556");
const REFRESH_SECONDS = 2;

const encode = (value: object): string => Buffer.from(JSON.stringify(value)).toString("base64url");

/** An OpenID Connect provider with one user. It accepts each refresh token once, so proxies need their lock. */
class IdentityProvider {
  readonly refreshes = { accepted: 0, rejected: 0 };
  readonly #keys = generateKeyPairSync("rsa", { modulusLength: 2_048 });
  readonly server = createServer((request, response) => {
    void text(request).then((form) => {
      const body =
        request.url === "/keys"
          ? { keys: [this.#keys.publicKey.export({ format: "jwk" })] }
          : this.#redeem(new URLSearchParams(form).get("refresh_token"));
      response.writeHead("error" in body ? 400 : 200, { "Content-Type": "application/json" });
      return response.end(JSON.stringify(body));
    });
  });

  #redeem(refreshToken: string | null): object {
    if (refreshToken === String(this.refreshes.accepted)) this.refreshes.accepted += 1;
    else if (refreshToken !== null) {
      this.refreshes.rejected += 1;
      return { error: "invalid_grant" };
    }
    const exp = Math.floor(Date.now() / 1_000) + 3_600;
    const claims = { iss: ISSUER.origin, aud: "shop", sub: "ada", email: "ada@example.com", exp };
    const signed = `${encode({ alg: "RS256" })}.${encode(claims)}`;
    return {
      access_token: "any",
      expires_in: 3_600,
      refresh_token: String(this.refreshes.accepted),
      id_token: `${signed}.${sign("sha256", Buffer.from(signed), this.#keys.privateKey).toString("base64url")}`,
    };
  }
}

async function load(url: string, cookie = ""): Promise<{ status: number; cookie: string; location: string }> {
  const response = await fetch(url, { headers: { cookie }, redirect: "manual" });
  await response.text();
  const cookies = response.headers.getSetCookie().map((line) => line.split(";")[0]);
  return {
    status: response.status,
    cookie: cookies.join("; "),
    location: response.headers.get("Location") ?? "",
  };
}

for (const target of ["Redis", "DynamoKV"])
  describe(`redis: three instances of oauth2-proxy, on ${target}`, () => {
    const cluster = new BalancedCluster(3);
    const provider = new IdentityProvider();
    const proxies: string[] = [];

    before(async () => {
      await once(provider.server.listen(Number(ISSUER.port), ISSUER.hostname), "listening");
      await (target === "Redis" ? cluster.startRealRedis() : cluster.start());
      const secret = randomBytes(16).toString("hex");
      for (const { redis } of cluster.nodes) {
        const command = `exec oauth2-proxy --http-address 127.0.0.1:$PORT --upstream static://200 --email-domain example.com \
          --provider oidc --client-id shop --client-secret any --skip-oidc-discovery --oidc-issuer-url ${ISSUER.origin} \
          --login-url ${ISSUER.origin}/login --redeem-url ${ISSUER.origin}/token --oidc-jwks-url ${ISSUER.origin}/keys \
          --cookie-secret ${secret} --cookie-secure=false --cookie-refresh ${REFRESH_SECONDS}s \
          --session-store-type redis --redis-connection-url redis://${target === "Redis" ? REAL_REDIS : redis}`;
        proxies.push(await cluster.serve({ argv: ["sh", "-c", command] }));
      }
    });
    after(async () => {
      await cluster.remove();
      provider.server.close();
    });

    it("keep a user logged in through concurrent cookie refreshes, until the logout", async () => {
      const start = await load(`${proxies[0]}/oauth2/start`);
      const state = encodeURIComponent(new URL(start.location).searchParams.get("state")!);
      const { cookie } = await load(`${proxies[1]}/oauth2/callback?code=any&state=${state}`, start.cookie);
      const statuses = (): Promise<number[]> =>
        Promise.all([...proxies, ...proxies].map(async (proxy) => (await load(proxy, cookie)).status));

      for (let round = 1; round <= 2; round++) {
        // The proxy rounds the current time down to a second.
        await pause((REFRESH_SECONDS + 1) * 1_000);
        expect(await statuses()).to.deep.equal(Array(6).fill(200));
        expect(provider.refreshes.accepted).to.be.at.least(round);
      }
      expect(provider.refreshes.rejected).to.equal(0);

      await load(`${proxies[2]}/oauth2/sign_out`, cookie);
      expect(await statuses()).to.deep.equal(Array(6).fill(403));
    });
  });
