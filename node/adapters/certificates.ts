import { X509Certificate } from "node:crypto";
import type { SecureContext } from "node:tls";
import type { Log } from "../../common/log.ts";
import type { NodeConfig } from "../config/config.ts";
import type { Timers } from "../core/ports/runtime.ts";
import type { Certificate } from "../server/listener.ts";
import type { IssuedCertificate } from "./certificate-issuer.ts";
import { PEM_POLL_MS, readPemFile, createServerContext } from "./pem.ts";
import type { ScopedTimers } from "./runtime.ts";
import { type ReloadError, UnusableFile, watchFile } from "./watched-file.ts";

/** Loads the TLS certificates of a node's client and admin ports and keeps them up to date. */

interface CertificateDeps {
  readonly timers: ScopedTimers;
  readonly log: Log;
}

/** Undefined means that the port serves plaintext HTTP. */
export interface NodeCertificates {
  readonly clients: (Certificate & { readonly expiresAtMs: number }) | undefined;
  readonly admin: Certificate | undefined;
  /** Why the node still serves an earlier certificate, or "". It could not restart with the current files. */
  readonly renewalError: ReloadError;
}

/**
 * Opens the certificate loaded from files, the self-issued certificate, or both. With both, the self-issued
 * one is served for the names it covers, so that programs inside the cluster always see the same CA, and the
 * one from files is served for all other (external) names.
 *
 * Rejects with UnusableFile.
 */
export async function openCertificates(
  { certificate: files, issuer }: Pick<NodeConfig, "certificate" | "issuer">,
  deps: CertificateDeps,
): Promise<NodeCertificates> {
  const fromFiles = files && (await FileCertificate.open(files));
  const filesError = fromFiles && watchCertificate({ files, certificate: fromFiles, ...deps });
  const [issued, issuerError] = issuer ? await openIssued(issuer, deps) : [];
  const renewalError = (): string => [filesError?.(), issuerError?.()].filter(Boolean).join("; ");
  if (fromFiles === undefined || issued === undefined)
    return { clients: fromFiles ?? issued, admin: fromFiles ?? issued, renewalError };
  const clients = {
    get context() {
      return issued.context;
    },
    // Report the certificate that an administrator has to renew.
    get expiresAtMs() {
      return fromFiles.expiresAtMs;
    },
    contextFor: (name: string) => (issued.hasName(name) ? issued : fromFiles).context,
  };
  return { clients, admin: issued, renewalError };
}

/** Imports the issuer lazily, because its signing library costs memory and startup time. */
async function openIssued(
  issuer: NonNullable<NodeConfig["issuer"]>,
  deps: CertificateDeps,
): Promise<[IssuedCertificate, ReloadError]> {
  const issuerModule = await import("./certificate-issuer.ts");
  const certificate = await issuerModule.IssuedCertificate.open(issuer);
  return [certificate, issuerModule.watchIssuedCertificate({ certificate, ...deps })];
}

/** The PEM files with the certificate that this node presents to clients, and its key. */
export interface CertificateFiles {
  readonly certificateFile: string;
  readonly keyFile: string;
}

const DAY_MS = 24 * 60 * 60 * 1_000;
const EXPIRY_WARNING_DAYS = 14;

interface CertificateState {
  readonly context: SecureContext;
  readonly expiresAtMs: number;
  readonly bytes: Buffer;
}

/**
 * A certificate that is reloaded when its files change, so that renewal needs no restart. New connections get
 * the new certificate, and open connections are unaffected.
 */
export class FileCertificate {
  #state: CertificateState;

  private constructor(state: CertificateState) {
    this.#state = state;
  }

  /** Rejects with UnusableFile. */
  static async open(files: CertificateFiles): Promise<FileCertificate> {
    return new FileCertificate(await readCertificate(files));
  }

  get context(): SecureContext {
    return this.#state.context;
  }

  /** Unix time in milliseconds. */
  get expiresAtMs(): number {
    return this.#state.expiresAtMs;
  }

  /**
   * Reloads the files and returns whether they changed. Rejects with UnusableFile, keeping the old
   * certificate.
   */
  async renew(files: CertificateFiles): Promise<boolean> {
    const state = await readCertificate(files);
    if (state.bytes.equals(this.#state.bytes)) return false;
    this.#state = state;
    return true;
  }
}

export interface CertificateWatchOptions {
  readonly files: CertificateFiles;
  readonly certificate: FileCertificate;
  readonly timers: Pick<Timers, "after">;
  readonly log: Log;
  readonly intervalMs?: number;
}

export function watchCertificate(options: CertificateWatchOptions): ReloadError {
  const { files, certificate, timers, log, intervalMs = PEM_POLL_MS } = options;
  let lastDaysRemaining = EXPIRY_WARNING_DAYS;
  const warnOnceADay = (): void => {
    const daysRemaining = Math.floor((certificate.expiresAtMs - Date.now()) / DAY_MS);
    if (daysRemaining < lastDaysRemaining) {
      const validUntil = new Date(certificate.expiresAtMs).toISOString();
      const message =
        `certificate ${files.certificateFile} ${daysRemaining < 0 ? "expired" : "expires"} at ${validUntil}; ` +
        "renew it to keep serving clients";
      log({
        level: daysRemaining < 0 ? "error" : "warn",
        event: "certificate_renewal_overdue",
        message,
        daysRemaining,
      });
    }
    lastDaysRemaining = Math.min(EXPIRY_WARNING_DAYS, daysRemaining);
  };
  warnOnceADay();
  return watchFile({
    intervalMs,
    timers,
    reload: async () => {
      if (await certificate.renew(files)) {
        const validUntil = new Date(certificate.expiresAtMs).toISOString();
        const message = `reloaded the certificate for new connections, valid until ${validUntil}`;
        log({ level: "info", event: "certificate_renewed", message });
      }
      warnOnceADay();
    },
    onError: (problem) => {
      const message = `cannot reload the certificate; keeping the current one: ${problem}`;
      log({ level: "error", event: "certificate_rejected", message });
    },
  });
}

async function readCertificate({ certificateFile, keyFile }: CertificateFiles): Promise<CertificateState> {
  const cert = await readPemFile(certificateFile);
  const key = await readPemFile(keyFile);
  try {
    const expiresAtMs = Date.parse(new X509Certificate(cert).validTo);
    return { context: createServerContext({ cert, key }), expiresAtMs, bytes: Buffer.concat([cert, key]) };
  } catch (error) {
    const reason = error instanceof Error ? error.message : String(error);
    throw new UnusableFile(
      `${certificateFile} and ${keyFile} must contain a certificate and its unencrypted key in PEM ` +
        `format: ${reason}`,
    );
  }
}
