// @peculiar/x509 needs this polyfill to be loaded first.
import "reflect-metadata";
import { createPrivateKey, type KeyObject, webcrypto, X509Certificate } from "node:crypto";
import { isIP } from "node:net";
import type { SecureContext } from "node:tls";
import * as x509 from "@peculiar/x509";
import type { Log } from "../../common/log.ts";
import type { Timers } from "../core/ports/runtime.ts";
import { PEM_POLL_MS, readPemFile, secureContextOf } from "./pem.ts";
import { UnusableFile, watchFile } from "./watched-file.ts";

/**
 * A certificate that the node issues to itself with a CA key. It exists only in memory and is reissued
 * halfway through its lifetime, so it needs no manual renewal and cannot expire unnoticed.
 */
export interface AuthorityOptions {
  /** A PEM file with the CA's certificate and private key. */
  readonly authorityFile: string;
  /** Host names and IP addresses under which clients reach this node. */
  readonly names: readonly string[];
}

const DAY_MS = 24 * 60 * 60 * 1_000;
const LIFE_MS = 30 * DAY_MS;
/** The certificate is backdated so that clients with slow clocks accept it too. */
const EARLIER_MS = DAY_MS;

interface Content {
  readonly context: SecureContext;
  readonly certificate: X509Certificate;
  readonly madeMs: number;
  readonly authority: Buffer;
}

export class IssuedCertificate {
  readonly #options: AuthorityOptions;
  #content: Content;

  private constructor(options: AuthorityOptions, content: Content) {
    this.#options = options;
    this.#content = content;
  }

  /** Rejects with UnusableFile. */
  static async open(options: AuthorityOptions): Promise<IssuedCertificate> {
    const authority = await readPemFile(options.authorityFile);
    return new IssuedCertificate(options, await issue(options, authority, Date.now()));
  }

  get context(): SecureContext {
    return this.#content.context;
  }

  /** Unix time in milliseconds. Never later than the expiry of the CA certificate. */
  get endsMs(): number {
    return Date.parse(this.#content.certificate.validTo);
  }

  hasName(name: string): boolean {
    return this.#content.certificate.checkHost(name) !== undefined;
  }

  /**
   * Reissues the certificate if half of its lifetime has passed or the CA has changed, and returns whether it
   * did. Rejects with UnusableFile, leaving the current certificate in place.
   */
  async renew(nowMs: number): Promise<boolean> {
    const authority = await readPemFile(this.#options.authorityFile);
    const isYoung = Math.abs(nowMs - this.#content.madeMs) < LIFE_MS / 2;
    if (isYoung && authority.equals(this.#content.authority)) return false;
    this.#content = await issue(this.#options, authority, nowMs);
    return true;
  }
}

export interface IssuedWatchOptions {
  readonly certificate: IssuedCertificate;
  readonly timers: Pick<Timers, "after">;
  readonly log: Log;
  readonly everyMs?: number;
}

export function watchIssued({ certificate, timers, log, everyMs = PEM_POLL_MS }: IssuedWatchOptions): void {
  watchFile({
    everyMs,
    timers,
    look: async () => {
      if (!(await certificate.renew(Date.now()))) return;
      const until = new Date(certificate.endsMs).toISOString();
      const message = `this node made itself another certificate, which ends at ${until}`;
      log({ level: "info", event: "certificate_renewed", message });
    },
    refused: (problem) => {
      const until = new Date(certificate.endsMs).toISOString();
      const message = `this node keeps its certificate, which ends at ${until}: ${problem}`;
      log({ level: "error", event: "certificate_rejected", message });
    },
  });
}

async function issue(
  { authorityFile, names }: AuthorityOptions,
  authority: Buffer,
  nowMs: number,
): Promise<Content> {
  try {
    return { ...(await issueCertificate(authority, names, nowMs)), madeMs: nowMs, authority };
  } catch (error) {
    const why = error instanceof Error ? error.message : String(error);
    throw new UnusableFile(
      `${authorityFile} is no authority's certificate with its key, both as PEM without a password: ${why}`,
    );
  }
}

/** Issues a server certificate for `names`. Rejects unless `issuerPem` holds a CA certificate and its key. */
export async function issueCertificate(
  authority: Buffer,
  names: readonly string[],
  nowMs: number,
): Promise<Pick<Content, "context" | "certificate">> {
  const issuer = new X509Certificate(authority);
  const issuerKey = createPrivateKey(authority);
  if (!issuer.ca) throw new Error("the certificate is not that of an authority");
  if (!issuer.checkPrivateKey(issuerKey)) throw new Error("the key belongs to another certificate");
  const keys = await webcrypto.subtle.generateKey(OWN_KEY, true, ["sign", "verify"]);
  const signingKey = await signingKeyOf(issuerKey);
  const made = await x509.X509CertificateGenerator.create({
    issuer: new x509.X509Certificate(issuer.raw).subjectName,
    // Clients check the alternative names below. The subject is limited to 64 characters, too few for a host
    // name.
    subject: [{ CN: ["dynamokv"] }],
    notBefore: new Date(Math.max(nowMs - EARLIER_MS, Date.parse(issuer.validFrom))),
    notAfter: new Date(Math.min(nowMs + LIFE_MS, Date.parse(issuer.validTo))),
    publicKey: keys.publicKey,
    signingKey,
    signingAlgorithm: { ...signingKey.algorithm, hash: "SHA-256" } as webcrypto.EcdsaParams,
    extensions: [
      new x509.BasicConstraintsExtension(false, undefined, true),
      new x509.KeyUsagesExtension(x509.KeyUsageFlags.digitalSignature, true),
      new x509.ExtendedKeyUsageExtension([x509.ExtendedKeyUsage.serverAuth]),
      new x509.SubjectAlternativeNameExtension(
        names.map((name) => ({ type: isIP(name) === 0 ? "dns" : "ip", value: name })),
      ),
      await x509.SubjectKeyIdentifierExtension.create(keys.publicKey),
      await x509.AuthorityKeyIdentifierExtension.create(new x509.X509Certificate(issuer.raw)),
    ],
  });
  const key = await webcrypto.subtle.exportKey("pkcs8", keys.privateKey);
  const context = secureContextOf({
    cert: Buffer.from(`${made.toString("pem")}\n${issuer.toString()}`),
    key: Buffer.from(x509.PemConverter.encode(key, "PRIVATE KEY")),
  });
  return { context, certificate: new X509Certificate(Buffer.from(made.rawData)) };
}

const OWN_KEY = { name: "ECDSA", namedCurve: "P-256" };
const CURVES: Readonly<Record<string, string>> = { prime256v1: "P-256", secp384r1: "P-384" };

/** Converts a key to the WebCrypto form that @peculiar/x509 requires. */
function signingKeyOf(key: KeyObject): Promise<webcrypto.CryptoKey> {
  const { namedCurve = "" } = key.asymmetricKeyDetails ?? {};
  const curve = CURVES[namedCurve];
  if (key.asymmetricKeyType !== "rsa" && curve === undefined)
    throw new Error("the key must be RSA, or ECDSA on the curve P-256 or P-384");
  const algorithm =
    curve === undefined
      ? { name: "RSASSA-PKCS1-v1_5", hash: "SHA-256" }
      : { name: "ECDSA", namedCurve: curve };
  const bytes = key.export({ type: "pkcs8", format: "der" });
  return webcrypto.subtle.importKey("pkcs8", bytes, algorithm, false, ["sign"]);
}
