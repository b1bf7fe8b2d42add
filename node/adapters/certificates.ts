import { X509Certificate } from "node:crypto";
import type { SecureContext } from "node:tls";
import type { Log } from "../../common/log.ts";
import type { NodeConfig } from "../config/config.ts";
import type { Timers } from "../core/ports/runtime.ts";
import type { Certificate } from "../server/listener.ts";
import type { IssuedCertificate } from "./certificate-issuer.ts";
import { PEM_POLL_MS, readPemFile, secureContextOf } from "./pem.ts";
import type { LifeTimers } from "./runtime.ts";
import { UnusableFile, watchFile } from "./watched-file.ts";

/** Loads the TLS certificates of a node's client and admin ports and keeps them up to date. */


interface Around {
  readonly timers: LifeTimers;
  readonly log: Log;
}

/** Undefined means that the port serves plaintext HTTP. */
export interface NodeCertificates {
  readonly clients: (Certificate & { readonly endsMs: number }) | undefined;
  readonly administration: Certificate | undefined;
}

/**
 * Opens the certificate loaded from files, the self-issued certificate, or both. With both, the self-issued
 * one is served for the names it covers, so that programs inside the cluster always see the same CA, and the
 * one from files is served for all other (external) names.
 *
 * Rejects with UnusableFile.
 */
export async function openCertificates(
  { certificate: files, authority }: Pick<NodeConfig, "certificate" | "authority">,
  around: Around,
): Promise<NodeCertificates> {
  const served = files && (await ServedCertificate.open(files));
  if (served !== undefined) watchCertificate({ files: files!, certificate: served, ...around });
  const issued = authority && (await openIssued(authority, around));
  if (served === undefined || issued === undefined)
    return { clients: served ?? issued, administration: served ?? issued };
  const clients = {
    get context() {
      return issued.context;
    },
    // Report the certificate that an administrator has to renew.
    get endsMs() {
      return served.endsMs;
    },
    contextFor: (name: string) => (issued.hasName(name) ? issued : served).context,
  };
  return { clients, administration: issued };
}

/** Imports the issuer lazily, because its signing library costs memory and startup time. */
async function openIssued(
  authority: NonNullable<NodeConfig["authority"]>,
  around: Around,
): Promise<IssuedCertificate> {
  const issuing = await import("./certificate-issuer.ts");
  const certificate = await issuing.IssuedCertificate.open(authority);
  issuing.watchIssued({ certificate, ...around });
  return certificate;
}

/** The PEM files with the certificate that this node presents to clients, and its key. */
export interface CertificateFiles {
  readonly certificateFile: string;
  readonly keyFile: string;
}

const DAY_MS = 24 * 60 * 60 * 1_000;
const WARNS_BEFORE_DAYS = 14;

interface Content {
  readonly context: SecureContext;
  readonly endsMs: number;
  readonly bytes: Buffer;
}

/**
 * A certificate that is reloaded when its files change, so that renewal needs no restart. New connections get
 * the new certificate, and open connections are unaffected.
 */
export class ServedCertificate {
  #content: Content;

  private constructor(content: Content) {
    this.#content = content;
  }

  /** Rejects with UnusableFile. */
  static async open(files: CertificateFiles): Promise<ServedCertificate> {
    return new ServedCertificate(await read(files));
  }

  get context(): SecureContext {
    return this.#content.context;
  }

  /** Unix time in milliseconds. */
  get endsMs(): number {
    return this.#content.endsMs;
  }

  /**
   * Reloads the files and returns whether they changed. Rejects with UnusableFile, keeping the old
   * certificate.
   */
  async renew(files: CertificateFiles): Promise<boolean> {
    const content = await read(files);
    if (content.bytes.equals(this.#content.bytes)) return false;
    this.#content = content;
    return true;
  }
}

export interface CertificateWatchOptions {
  readonly files: CertificateFiles;
  readonly certificate: ServedCertificate;
  readonly timers: Pick<Timers, "after">;
  readonly log: Log;
  readonly everyMs?: number;
}

export function watchCertificate(options: CertificateWatchOptions): void {
  const { files, certificate, timers, log, everyMs = PEM_POLL_MS } = options;
  let daysLeftSaid = WARNS_BEFORE_DAYS;
  const warnOnceADay = (): void => {
    const daysRemaining = Math.floor((certificate.endsMs - Date.now()) / DAY_MS);
    if (daysRemaining < daysLeftSaid) {
      const until = new Date(certificate.endsMs).toISOString();
      const message = `the certificate ${files.certificateFile} ${daysRemaining < 0 ? "ended" : "ends"} at ${until}: renew it, and clients go on`;
      log({ level: daysRemaining < 0 ? "error" : "warn", event: "certificate_renewal_overdue", message, daysRemaining });
    }
    daysLeftSaid = Math.min(WARNS_BEFORE_DAYS, daysRemaining);
  };
  warnOnceADay();
  watchFile({
    everyMs,
    timers,
    look: async () => {
      if (await certificate.renew(files)) {
        const until = new Date(certificate.endsMs).toISOString();
        const message = `new connections get the certificate that ends at ${until}`;
        log({ level: "info", event: "certificate_renewed", message });
      }
      warnOnceADay();
    },
    refused: (problem) => {
      const message = `this node keeps the certificate that it has: ${problem}`;
      log({ level: "error", event: "certificate_rejected", message });
    },
  });
}

async function read({ certificateFile, keyFile }: CertificateFiles): Promise<Content> {
  const cert = await readPemFile(certificateFile);
  const key = await readPemFile(keyFile);
  try {
    const endsMs = Date.parse(new X509Certificate(cert).validTo);
    return { context: secureContextOf({ cert, key }), endsMs, bytes: Buffer.concat([cert, key]) };
  } catch (error) {
    const why = error instanceof Error ? error.message : String(error);
    throw new UnusableFile(
      `${certificateFile} and ${keyFile} are no certificate and its key, both as PEM without a password: ${why}`,
    );
  }
}
