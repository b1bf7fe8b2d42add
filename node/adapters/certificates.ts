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

interface Around {
  readonly timers: LifeTimers;
  readonly log: Log;
}

/** Undefined: the port speaks plain HTTP. */
export interface NodeCertificates {
  readonly clients: (Certificate & { readonly endsMs: number }) | undefined;
  readonly administration: Certificate | undefined;
}

/**
 * A node can have a certificate from files, and one that it makes with the key of an authority. If it has
 * both, the names of the second one get that. So programs inside the cluster always see the same authority.
 * The first one is for names that only the outside knows.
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
    // The one that a person must renew.
    get endsMs() {
      return served.endsMs;
    },
    contextFor: (name: string) => (issued.hasName(name) ? issued : served).context,
  };
  return { clients, administration: issued };
}

/** The library that signs takes memory and time to load, so a node without an authority does without it. */
async function openIssued(
  authority: NonNullable<NodeConfig["authority"]>,
  around: Around,
): Promise<IssuedCertificate> {
  const issuing = await import("./certificate-issuer.ts");
  const certificate = await issuing.IssuedCertificate.open(authority);
  issuing.watchIssued({ certificate, ...around });
  return certificate;
}

/** The certificate that this node shows to clients, and its key. Both are PEM files. */
export interface CertificateFiles {
  readonly certificateFile: string;
  readonly keyFile: string;
}

const DAY_MS = 24 * 60 * 60 * 1_000;
const WARNS_BEFORE_DAYS = 14;

/** What a pair of files has in it. */
interface Content {
  readonly context: SecureContext;
  readonly endsMs: number;
  readonly bytes: Buffer;
}

/**
 * Changes when the files do. New connections get the new certificate, and open ones stay. So a renewal needs
 * no restart.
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

  /** Milliseconds since 1970. */
  get endsMs(): number {
    return this.#content.endsMs;
  }

  /** Rejects with UnusableFile. Then the former certificate stays. */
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
