import type { IssuedCertificate } from "./adapters/issued-certificate.ts";
import type { LifeTimers } from "./adapters/node-timers.ts";
import { ServedCertificate, watchCertificate } from "./adapters/served-certificate.ts";
import type { NodeConfig } from "./config/node-config.ts";
import type { Certificate } from "./listener/tls-socket.ts";
import type { Log } from "./telemetry/log.ts";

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
  const issuing = await import("./adapters/issued-certificate.ts");
  const certificate = await issuing.IssuedCertificate.open(authority);
  issuing.watchIssued({ certificate, ...around });
  return certificate;
}
