// @peculiar/x509 needs this polyfill to be loaded first.
import "reflect-metadata";
import { createPrivateKey, type KeyObject, webcrypto, X509Certificate } from "node:crypto";
import { isIP } from "node:net";
import type { SecureContext } from "node:tls";
import * as x509 from "@peculiar/x509";
import type { Log } from "../../common/log.ts";
import { findForbiddenNames, splitCertificates } from "../../common/name-constraints.ts";
import type { Timers } from "../core/ports/runtime.ts";
import { PEM_POLL_MS, readPemFile, createServerContext } from "./pem.ts";
import { type ReloadError, UnusableFile, watchFile } from "./watched-file.ts";

/**
 * A certificate that the node issues to itself with a CA key. It exists only in memory and is reissued
 * halfway through its lifetime, so it needs no manual renewal and cannot expire unnoticed.
 */
export interface IssuerOptions {
  /** A PEM file with the CA's certificate, the rest of its chain if it is not a root, and its private key. */
  readonly issuerFile: string;
  /** Host names and IP addresses under which clients reach this node. */
  readonly names: readonly string[];
}

const DAY_MS = 24 * 60 * 60 * 1_000;
const LIFETIME_MS = 30 * DAY_MS;
/** The certificate is backdated so that clients with slow clocks accept it too. */
const BACKDATE_MS = DAY_MS;

interface CertificateState {
  readonly context: SecureContext;
  readonly certificate: X509Certificate;
  /** The names that were left out because the CA's name constraints forbid them. */
  readonly omittedNames: readonly string[];
  readonly issuedAtMs: number;
  readonly issuerPem: Buffer;
}

export class IssuedCertificate {
  readonly #options: IssuerOptions;
  #state: CertificateState;

  private constructor(options: IssuerOptions, state: CertificateState) {
    this.#options = options;
    this.#state = state;
  }

  /** Rejects with UnusableFile. */
  static async open(options: IssuerOptions): Promise<IssuedCertificate> {
    const issuerPem = await readPemFile(options.issuerFile);
    return new IssuedCertificate(options, await issue(options, issuerPem, Date.now()));
  }

  get context(): SecureContext {
    return this.#state.context;
  }

  /** Unix time in milliseconds. Never later than the expiry of the CA certificate. */
  get expiresAtMs(): number {
    return Date.parse(this.#state.certificate.validTo);
  }

  get omittedNames(): readonly string[] {
    return this.#state.omittedNames;
  }

  /** What the CA lacks for clients that verify with OpenSSL's X509_V_FLAG_X509_STRICT. */
  get missingForStrictClients(): string[] {
    const issuer = new x509.X509Certificate(new X509Certificate(this.#state.issuerPem).raw);
    const requirements = {
      "a key usage extension": issuer.getExtension(x509.KeyUsagesExtension) !== null,
      "critical basic constraints": issuer.getExtension(x509.BasicConstraintsExtension)?.critical === true,
      "a subject key identifier": issuer.getExtension(x509.SubjectKeyIdentifierExtension) !== null,
    };
    return Object.entries(requirements).flatMap(([requirement, isMet]) => (isMet ? [] : requirement));
  }

  hasName(name: string): boolean {
    return this.#state.certificate.checkHost(name) !== undefined;
  }

  /**
   * Reissues the certificate if half of its lifetime has passed or the CA has changed, and returns whether it
   * did. Rejects with UnusableFile, leaving the current certificate in place.
   */
  async renew(nowMs: number): Promise<boolean> {
    const issuerPem = await readPemFile(this.#options.issuerFile);
    const isFresh = Math.abs(nowMs - this.#state.issuedAtMs) < LIFETIME_MS / 2;
    if (isFresh && issuerPem.equals(this.#state.issuerPem)) return false;
    this.#state = await issue(this.#options, issuerPem, nowMs);
    return true;
  }
}

export interface IssuedWatchOptions {
  readonly certificate: IssuedCertificate;
  readonly timers: Pick<Timers, "after">;
  readonly log: Log;
  readonly intervalMs?: number;
}

export function watchIssuedCertificate({
  certificate,
  timers,
  log,
  intervalMs = PEM_POLL_MS,
}: IssuedWatchOptions): ReloadError {
  const warnAboutCa = (): void => {
    const missing = certificate.missingForStrictClients;
    if (missing.length > 0)
      log({
        level: "warn",
        event: "certificate_authority_nonconforming",
        message: `the CA lacks ${missing.join(" and ")}, so strict clients such as Python 3.13 reject it`,
        action: "replace the CA, as described in docs/security.md#with-a-private-ca",
      });
    if (certificate.omittedNames.length === 0) return;
    const message =
      `the certificate does not cover ${certificate.omittedNames.join(", ")}, which the CA's name ` +
      "constraints forbid. Replace the CA if clients use these names";
    log({ level: "warn", event: "certificate_names_omitted", message });
  };
  warnAboutCa();
  return watchFile({
    intervalMs,
    timers,
    reload: async () => {
      if (!(await certificate.renew(Date.now()))) return;
      const validUntil = new Date(certificate.expiresAtMs).toISOString();
      const message = `issued a new certificate, valid until ${validUntil}`;
      log({ level: "info", event: "certificate_renewed", message });
      warnAboutCa();
    },
    onError: (problem) => {
      const validUntil = new Date(certificate.expiresAtMs).toISOString();
      const message = `cannot renew the certificate; keeping the current one, valid until ${validUntil}: ${problem}`;
      log({ level: "error", event: "certificate_rejected", message });
    },
  });
}

async function issue(
  { issuerFile, names }: IssuerOptions,
  issuerPem: Buffer,
  nowMs: number,
): Promise<CertificateState> {
  try {
    return { ...(await issueCertificate(issuerPem, names, nowMs)), issuedAtMs: nowMs, issuerPem };
  } catch (error) {
    const reason = error instanceof Error ? error.message : String(error);
    throw new UnusableFile(
      `${issuerFile} must contain a CA certificate and its unencrypted key in PEM format: ${reason}`,
    );
  }
}

/**
 * Issues a server certificate for those of `names` that the CA may sign for, because clients reject the whole
 * certificate if one name is forbidden. Rejects unless `issuerPem` holds a CA certificate and its key.
 */
export async function issueCertificate(
  issuerPem: Buffer,
  names: readonly string[],
  nowMs: number,
): Promise<Pick<CertificateState, "context" | "certificate" | "omittedNames">> {
  const issuer = new X509Certificate(issuerPem);
  const issuerKey = createPrivateKey(issuerPem);
  if (!issuer.ca) throw new Error("the certificate is not a CA certificate");
  if (!issuer.checkPrivateKey(issuerKey)) throw new Error("the key does not match the certificate");
  const omittedNames = findForbiddenNames(issuerPem.toString(), names);
  const permittedNames = names.filter((name) => !omittedNames.includes(name));
  if (permittedNames.length === 0) throw new Error(`its name constraints forbid ${names.join(", ")}`);
  const keys = await webcrypto.subtle.generateKey(KEY_ALGORITHM, true, ["sign", "verify"]);
  const signingKey = await importSigningKey(issuerKey);
  const parsedIssuer = new x509.X509Certificate(issuer.raw);
  // Tools compute this identifier differently, and clients find the CA only if it matches.
  const issuerKeyId = parsedIssuer.getExtension(x509.SubjectKeyIdentifierExtension)?.keyId;
  const issued = await x509.X509CertificateGenerator.create({
    issuer: parsedIssuer.subjectName,
    // Clients check the alternative names below. The subject is limited to 64 characters, too few for a host
    // name.
    subject: [{ CN: ["dynamokv"] }],
    notBefore: new Date(Math.max(nowMs - BACKDATE_MS, Date.parse(issuer.validFrom))),
    notAfter: new Date(Math.min(nowMs + LIFETIME_MS, Date.parse(issuer.validTo))),
    publicKey: keys.publicKey,
    signingKey,
    signingAlgorithm: { ...signingKey.algorithm, hash: "SHA-256" } as webcrypto.EcdsaParams,
    extensions: [
      new x509.BasicConstraintsExtension(false, undefined, true),
      new x509.KeyUsagesExtension(x509.KeyUsageFlags.digitalSignature, true),
      new x509.ExtendedKeyUsageExtension([x509.ExtendedKeyUsage.serverAuth]),
      new x509.SubjectAlternativeNameExtension(
        permittedNames.map((name) => ({ type: isIP(name) === 0 ? "dns" : "ip", value: name })),
      ),
      await x509.SubjectKeyIdentifierExtension.create(keys.publicKey),
      ...(issuerKeyId === undefined ? [] : [new x509.AuthorityKeyIdentifierExtension(issuerKeyId)]),
    ],
  });
  const key = await webcrypto.subtle.exportKey("pkcs8", keys.privateKey);
  const context = createServerContext({
    cert: Buffer.from(`${issued.toString("pem")}\n${splitCertificates(issuerPem.toString()).join("")}`),
    key: Buffer.from(x509.PemConverter.encode(key, "PRIVATE KEY")),
  });
  return { context, certificate: new X509Certificate(Buffer.from(issued.rawData)), omittedNames };
}

const KEY_ALGORITHM = { name: "ECDSA", namedCurve: "P-256" };
const CURVES: Readonly<Record<string, string>> = { prime256v1: "P-256", secp384r1: "P-384" };

/** Converts a key to the WebCrypto form that @peculiar/x509 requires. */
function importSigningKey(key: KeyObject): Promise<webcrypto.CryptoKey> {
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
