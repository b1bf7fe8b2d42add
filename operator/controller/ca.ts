// Must come first: @peculiar/x509 uses tsyringe, which throws on load without this polyfill.
import "reflect-metadata";
import { createPrivateKey, webcrypto, X509Certificate } from "node:crypto";
import type { V1Secret } from "@kubernetes/client-node";
import * as x509 from "@peculiar/x509";
import { CA_FIELD, ISSUER_FIELD, LOOPBACK_NAMES } from "../../common/api/deployment.ts";
import {
  findForbiddenNames,
  nameConstraintsExtension,
  splitCertificates,
} from "../../common/name-constraints.ts";
import type { DynamoCluster } from "../api/v1beta1/cluster.ts";
import { isConflict } from "../kube/api-connection.ts";
import { RESOURCES } from "../kube/client.ts";
import type { NodeClients, NodeCredentials } from "../kube/node-clients.ts";
import type { PolledCache } from "../kube/polled-cache.ts";
import type { CertificatesState, ObservedState } from "../observe/state.ts";
import { certificateNames, clientHost, nodesServiceName } from "../resources/metadata.ts";
import { encodeSecretData, readSecretField } from "../kube/secret-data.ts";
import { ReconcileError } from "./errors.ts";

/**
 * Manages a cluster's CA, which is either generated or copied from `tls.ca.secretName`.
 *
 * A rotation never presents a certificate that clients cannot verify:
 *
 * 1. Add the new root to `ca.crt`, and wait until the Secrets of all users have it. Those in other namespaces are
 *    awaited for at most `tls.ca.overlapSeconds`, or a team could keep a leaked CA in use.
 * 2. Wait for `tls.ca.overlapSeconds`, during which applications load it.
 * 3. Replace `issuer.pem`, and wait until every node presents a certificate from it.
 * 4. Remove the old root from `ca.crt`.
 *
 * All progress is stored in the CA's Secret, so a rotation survives a restart of the operator.
 */

/** A CA that nodes can issue certificates with. */
interface Issuer {
  /** The CA's certificate, the rest of its chain up to the root, and its private key. */
  readonly pem: string;
  /** The `tls.ca.generation` that it was generated for. Undefined if it was provided. */
  readonly generation: number | undefined;
}

/** The cluster's names that an issuer may not sign for, and its validity in Unix time. */
interface IssuerLimits {
  readonly forbidden: readonly string[];
  readonly validFromMs: number;
  readonly validToMs: number;
}

/** The content of the CA's Secret. */
interface CaState {
  /** The roots that clients trust, as PEM. */
  readonly bundle: string;
  readonly current: Issuer;
  /** With the Unix times at which its root was added to the bundle, and at which the users' Secrets had it. */
  readonly next?: (Issuer & { readonly addedAtMs: number; readonly distributedAtMs?: number }) | undefined;
  /** The bundle has roots that are to be removed once no node depends on them. */
  readonly hasOldRoots: boolean;
}

/** The Secret's key for the parts of CaState that pods do not mount. */
const ROTATION_FIELD = "rotation.json";
const DAY_MS = 24 * 60 * 60 * 1_000;
const DEFAULT_OVERLAP_SECONDS = 86_400;
/** The overlap ends this long before the current CA expires, which leaves the nodes time to switch. */
const SWITCH_MARGIN_MS = 600_000;
const EXPIRY_WARNING_MS = 14 * DAY_MS;
const MAX_LISTED = 5;

export class CaReconciler {
  readonly #cache: PolledCache;
  readonly #nodes: NodeClients;
  /** Parsing certificates takes milliseconds, so each version of a Secret is inspected once per set of names. */
  readonly #inspected = new WeakMap<V1Secret, { readonly names: string; readonly limits: IssuerLimits }>();

  constructor(cache: PolledCache, nodes: NodeClients) {
    this.#cache = cache;
    this.#nodes = nodes;
  }

  /**
   * Advances a rotation by at most one stage, and checks the certificates. `observed.users` must have been
   * reconciled with the `ca.crt` of `secret`. Never rejects, because the nodes keep serving meanwhile.
   */
  async reconcile(
    observed: ObservedState,
    secret: V1Secret,
    credentials: NodeCredentials,
  ): Promise<CertificatesState> {
    const { cluster } = observed;
    try {
      const state = parseState(secret);
      const limits = this.#inspect(cluster, secret, state.current);
      const isForeign = requiredNames(cluster).some((name) => limits.forbidden.includes(name));
      const { changed, progress } = await this.#rotate(observed, state, { credentials, isForeign });
      if (changed !== undefined)
        await this.#cache
          .patch(cluster, secret, { data: encodeSecretData(formatState(changed)) })
          .catch((error: unknown) => {
            // The next reconcile starts from the newer Secret.
            if (!isConflict(error)) throw error;
          });
      return (await this.#checkTlsSecret(cluster)) ?? progress ?? checkIssuer(cluster, state.current, limits);
    } catch (error) {
      const message = error instanceof Error ? error.message : String(error);
      return { reason: error instanceof ReconcileError ? "CAInvalid" : "RotationFailed", message };
    }
  }

  #inspect(cluster: DynamoCluster, secret: V1Secret, issuer: Issuer): IssuerLimits {
    const names = [...requiredNames(cluster), ...(cluster.spec.tls.names ?? [])];
    const known = this.#inspected.get(secret);
    if (known?.names === names.join()) return known.limits;
    const limits = {
      forbidden: findForbiddenNames(issuer.pem, names),
      validFromMs: Date.parse(new X509Certificate(issuer.pem).validFrom),
      validToMs: expiresAtMs(issuer),
    };
    this.#inspected.set(secret, { names: names.join(), limits });
    return limits;
  }

  /** `isForeign` means that the current CA cannot sign for the cluster, as after a copy to another namespace. */
  async #rotate(
    { cluster, users, pods }: ObservedState,
    state: CaState,
    { credentials, isForeign }: { readonly credentials: NodeCredentials; readonly isForeign: boolean },
  ): Promise<{ readonly changed?: CaState; readonly progress?: CertificatesState }> {
    const provided = await readProvidedIssuer(cluster, this.#cache);
    const isDesired = ({ pem, generation = -1 }: Issuer): boolean =>
      provided === undefined ? generation >= (cluster.spec.tls.ca?.generation ?? 0) : pem === provided.pem;
    const { bundle, current, next } = state;
    if (isForeign) {
      // No client can verify the nodes, so there is nothing to overlap with, and no reason to trust the old CA.
      const issuer = provided ?? (await generateIssuer(cluster));
      const message = `replacing the CA, whose name constraints forbid ${clientHost(cluster)}`;
      return {
        changed: { bundle: rootOf(issuer), current: issuer, hasOldRoots: true },
        progress: { reason: "SwitchingNodes", message },
      };
    }
    if (isDesired(current)) {
      if (!state.hasOldRoots) return {};
      const root = rootOf(current);
      const lagging = await this.#nodes.findUnverified(pods, { ...credentials, ca: root });
      if (lagging.length === 0)
        return {
          changed: { bundle: root, current, hasOldRoots: false },
          progress: { reason: "SwitchingNodes", message: "removing the old CA" },
        };
      const message = `waiting for a certificate from the new CA on ${formatList(lagging)}. The old CA is removed afterwards`;
      return { progress: { reason: "SwitchingNodes", message } };
    }
    const distributing = (detail: string): CertificatesState => ({
      reason: "DistributingCA",
      message: `adding the new CA to the users' Secrets${detail}`,
    });
    if (next === undefined || !isDesired(next)) {
      const issuer = provided ?? (await generateIssuer(cluster));
      const roots = new Set([...splitCertificates(bundle), rootOf(issuer)]);
      const changed = {
        bundle: [...roots].join(""),
        current,
        next: { ...issuer, addedAtMs: Date.now() },
        hasOldRoots: true,
      };
      return { changed, progress: distributing("") };
    }
    // Clients already trust an intermediate CA that was renewed under the same root.
    const deadlineMs = rootOf(next) === rootOf(current) ? 0 : expiresAtMs(current) - SWITCH_MARGIN_MS;
    const { overlapSeconds = DEFAULT_OVERLAP_SECONDS } = cluster.spec.tls.ca ?? {};
    const lacking = users?.secretsWithoutCa;
    const awaitsTeams = Date.now() < next.addedAtMs + overlapSeconds * 1_000;
    const outdated = lacking?.filter(
      (name) => awaitsTeams || name.startsWith(`${cluster.metadata.namespace}/`),
    );
    // A Secret can lose the new CA again, or be created without it. The overlap then starts over.
    if (next.distributedAtMs !== undefined && outdated !== undefined && outdated.length > 0) {
      const changed = {
        ...state,
        next: { pem: next.pem, generation: next.generation, addedAtMs: next.addedAtMs },
      };
      return { changed, progress: distributing("") };
    }
    const switchAtMs = Math.min(deadlineMs, (next.distributedAtMs ?? Infinity) + overlapSeconds * 1_000);
    if (Date.now() >= switchAtMs)
      return {
        changed: { bundle, current: next, hasOldRoots: true },
        progress: { reason: "SwitchingNodes", message: "switching the nodes to the new CA" },
      };
    if (next.distributedAtMs !== undefined) {
      const exceptions = lacking?.length ? ` except ${formatList(lacking)}` : "";
      const message =
        `all Secrets${exceptions} have the new CA, and the nodes switch to it at ${new Date(switchAtMs).toISOString()}. ` +
        "Until then, restart the applications that read ca.crt only at startup. To switch earlier, lower " +
        "tls.ca.overlapSeconds";
      return { progress: { reason: "WaitingForApplications", message } };
    }
    if (outdated === undefined) return { progress: distributing("") };
    if (outdated.length === 0)
      return {
        changed: { ...state, next: { ...next, distributedAtMs: Date.now() } },
        progress: distributing(""),
      };
    const detail = `. Waiting for ${formatList(outdated)}. If another controller manages such a Secret, update ca.crt at its source`;
    return { progress: distributing(detail) };
  }

  /** Running nodes keep their certificate if this Secret is unusable, but they could not start again. */
  async #checkTlsSecret(cluster: DynamoCluster): Promise<CertificatesState | undefined> {
    const { secretName: name } = cluster.spec.tls;
    if (name === undefined) return undefined;
    const { namespace } = cluster.metadata;
    const secret = await this.#cache.get<V1Secret>(cluster, RESOURCES.secrets, { namespace, name });
    const problem =
      secret === undefined
        ? "it does not exist"
        : findProblem(() => {
            const certificate = parseKeyPair(readKeyPair(secret));
            assertValidNow(certificate);
          });
    if (problem === undefined) return undefined;
    const message = `Secret ${name} (tls.secretName) is unusable: ${problem}. Correct it before a node restarts`;
    return { reason: "CertificateInvalid", message };
  }
}

/** The names by which clients and the operator verify the nodes. */
function requiredNames(cluster: DynamoCluster): readonly string[] {
  return [clientHost(cluster), `*.${nodesServiceName(cluster)}.${cluster.metadata.namespace}.svc`];
}

function checkIssuer(
  cluster: DynamoCluster,
  issuer: Issuer,
  { forbidden, validFromMs, validToMs }: IssuerLimits,
): CertificatesState {
  const advice =
    issuer.generation === undefined
      ? `Put a new CA into Secret ${cluster.spec.tls.ca?.secretName}`
      : `To generate a new CA, set tls.ca.generation: ${issuer.generation + 1}`;
  const expiry = new Date(validToMs).toISOString();
  // Some CAs are meant to live for only a few days.
  if (validToMs - Date.now() < Math.min(EXPIRY_WARNING_MS, (validToMs - validFromMs) / 4))
    return { reason: "CAExpiring", message: `the CA is valid only until ${expiry}. ${advice}` };
  if (forbidden.length === 0) return { reason: "UpToDate", message: `the CA is valid until ${expiry}` };
  const message = `the CA's name constraints forbid ${formatList(forbidden)}, so the nodes omit these names. ${advice}`;
  return { reason: "NameNotPermitted", message };
}

function formatList(names: readonly string[]): string {
  const rest = names.length > MAX_LISTED ? ` and ${names.length - MAX_LISTED} more` : "";
  return names.slice(0, MAX_LISTED).join(", ") + rest;
}

/** The data of a new cluster's CA Secret. Rejects with ReconcileError or ApiError. */
export async function initialCaData(
  cluster: DynamoCluster,
  cache: PolledCache,
): Promise<Record<string, string>> {
  const current = (await readProvidedIssuer(cluster, cache)) ?? (await generateIssuer(cluster));
  return formatState({ bundle: rootOf(current), current, hasOldRoots: false });
}

/** Why the CA's Secret is invalid, or undefined if it is valid. */
export function findCaSecretProblem(secret: V1Secret): string | undefined {
  return findProblem(() => {
    const { bundle, current } = parseState(secret);
    if (splitCertificates(bundle).length === 0 || !current.pem.includes("PRIVATE KEY"))
      throw new Error(
        `it must contain ${CA_FIELD} with the CA certificate, and ${ISSUER_FIELD} with the certificate and its private key`,
      );
    assertIssuer(current.pem);
    const last = new X509Certificate(rootOf(current));
    if (!splitCertificates(bundle).some((root) => last.verify(new X509Certificate(root).publicKey)))
      throw new Error(
        `${CA_FIELD} does not contain the root of ${ISSUER_FIELD}, so clients would not trust the nodes`,
      );
  });
}

function parseState(secret: V1Secret): CaState {
  // A Secret that was created or restored by hand has no rotation state.
  const text = readSecretField(secret, ROTATION_FIELD) || '{"generation":0,"hasOldRoots":false}';
  const { generation, ...rest } = JSON.parse(text) as Pick<Issuer, "generation"> &
    Pick<CaState, "next" | "hasOldRoots">;
  const current = { pem: readSecretField(secret, ISSUER_FIELD), generation };
  return { bundle: readSecretField(secret, CA_FIELD), current, ...rest };
}

function formatState({ bundle, current: { pem, generation }, ...rest }: CaState): Record<string, string> {
  return {
    [CA_FIELD]: bundle,
    [ISSUER_FIELD]: pem,
    [ROTATION_FIELD]: JSON.stringify({ generation, ...rest }),
  };
}

/**
 * Reads `tls.ca.secretName`, which has the format that cert-manager writes. Resolves with undefined if the
 * field is unset. Rejects with ReconcileError if the nodes or their clients could not use the CA.
 */
async function readProvidedIssuer(cluster: DynamoCluster, cache: PolledCache): Promise<Issuer | undefined> {
  const name = cluster.spec.tls.ca?.secretName;
  if (name === undefined) return undefined;
  const { namespace } = cluster.metadata;
  const secret = await cache.get<V1Secret>(cluster, RESOURCES.secrets, { namespace, name });
  if (secret === undefined)
    throw new ReconcileError(
      "SecretMissing",
      `Secret ${name} (tls.ca.secretName) does not exist. Create it with tls.crt and tls.key`,
    );
  const [certificates, key] = [readSecretField(secret, "tls.crt"), readSecretField(secret, "tls.key")];
  let pem = "";
  const problem = findProblem(() => {
    assertIssuer(readKeyPair(secret));
    pem = buildChain(splitCertificates(certificates + readSecretField(secret, CA_FIELD))).join("") + key;
    const forbidden = findForbiddenNames(pem, requiredNames(cluster));
    if (forbidden.length > 0) throw new Error(`its name constraints forbid ${forbidden.join(", ")}`);
  });
  if (problem === undefined) return { pem, generation: undefined };
  throw new ReconcileError(
    "SecretInvalid",
    `Secret ${name} (tls.ca.secretName) is unusable: ${problem}. Correct it`,
  );
}

/** The chain from the first certificate to its root. Throws if it is incomplete or not valid now. */
function buildChain(pems: readonly string[]): readonly string[] {
  const [first, ...others] = pems;
  const certificate = new X509Certificate(first!);
  assertValidNow(certificate);
  if (certificate.verify(certificate.publicKey)) return [first!];
  const parent = others.find((pem) => certificate.verify(new X509Certificate(pem).publicKey));
  if (parent === undefined)
    throw new Error(`the chain of tls.crt is incomplete. Add its root CA as ${CA_FIELD}`);
  const constraints = new x509.X509Certificate(parent).getExtension(x509.BasicConstraintsExtension);
  if (constraints?.pathLength === 0) throw new Error("its parent CA does not permit intermediate CAs");
  return [first!, ...buildChain([parent, ...others.filter((pem) => pem !== parent)])];
}

/** Makes the same checks as a node (node/adapters/certificate-issuer.ts). */
function assertIssuer(pem: string): void {
  const { ca, publicKey } = parseKeyPair(pem);
  if (!ca) throw new Error("the certificate is not a CA certificate");
  const curve = publicKey.asymmetricKeyDetails?.namedCurve ?? "";
  if (publicKey.asymmetricKeyType !== "rsa" && !["prime256v1", "secp384r1"].includes(curve))
    throw new Error("the key must be RSA, or ECDSA on the curve P-256 or P-384");
}

function readKeyPair(secret: V1Secret): string {
  const [certificate, key] = [readSecretField(secret, "tls.crt"), readSecretField(secret, "tls.key")];
  if (splitCertificates(certificate).length === 0 || !key.includes("PRIVATE KEY"))
    throw new Error("it must contain tls.crt and tls.key in PEM format");
  return `${certificate}\n${key}`;
}

function parseKeyPair(pem: string): X509Certificate {
  const certificate = new X509Certificate(pem);
  if (!certificate.checkPrivateKey(createPrivateKey(pem)))
    throw new Error("the key does not match the certificate");
  return certificate;
}

function assertValidNow({ subject, validFrom, validTo }: X509Certificate): void {
  if (Date.now() < Date.parse(validFrom) || Date.now() > Date.parse(validTo))
    throw new Error(`the certificate ${subject} is valid only from ${validFrom} to ${validTo}`);
}

function findProblem(check: () => void): string | undefined {
  try {
    check();
    return undefined;
  } catch (error) {
    return error instanceof Error ? error.message : String(error);
  }
}

function rootOf({ pem }: Issuer): string {
  return splitCertificates(pem).at(-1)!;
}

function expiresAtMs({ pem }: Issuer): number {
  return Math.min(...splitCertificates(pem).map((each) => Date.parse(new X509Certificate(each).validTo)));
}

async function generateIssuer(cluster: DynamoCluster): Promise<Issuer> {
  const { namespace, name } = cluster.metadata;
  const generation = cluster.spec.tls.ca?.generation ?? 0;
  // Some TLS libraries try only the first trusted CA with a matching name, so each generation has its own.
  const commonName = `DynamoKV ${generation} ${namespace}/${name}`;
  const { certificate, key } = await generateCa(commonName, certificateNames(cluster));
  return { pem: certificate + key, generation };
}

/** A CA that issues the certificates of one cluster's nodes. Both fields are PEM. */
export interface CertificateAuthority {
  readonly certificate: string;
  readonly key: string;
}

const ALGORITHM = { name: "ECDSA", namedCurve: "P-256", hash: "SHA-256" };
/** The last time that X.509's UTCTime format can represent, so the CA never needs to be renewed. */
const NOT_AFTER = new Date("2049-12-31T23:59:59Z");

/**
 * Generates a self-signed CA that can sign only for `permittedNames` and the loopback names, so that a
 * compromised node cannot impersonate other servers. `name` is its common name, truncated to 64 characters.
 */
export async function generateCa(
  name: string,
  permittedNames: readonly string[],
): Promise<CertificateAuthority> {
  const keys = await webcrypto.subtle.generateKey(ALGORITHM, true, ["sign", "verify"]);
  const certificate = await x509.X509CertificateGenerator.createSelfSigned({
    name: [{ CN: [name.slice(0, 64)] }],
    // Backdated to tolerate clock skew.
    notBefore: new Date(Date.now() - 2 * DAY_MS),
    notAfter: NOT_AFTER,
    keys,
    signingAlgorithm: ALGORITHM,
    extensions: [
      // Path length 0: the CA can issue node certificates but no intermediate CAs.
      new x509.BasicConstraintsExtension(true, 0, true),
      new x509.KeyUsagesExtension(x509.KeyUsageFlags.keyCertSign, true),
      // Name constraints do not cover the identities in client, email and code signing certificates.
      new x509.ExtendedKeyUsageExtension([x509.ExtendedKeyUsage.serverAuth]),
      nameConstraintsExtension([...LOOPBACK_NAMES, ...permittedNames]),
      await x509.SubjectKeyIdentifierExtension.create(keys.publicKey),
    ],
  });
  const key = await webcrypto.subtle.exportKey("pkcs8", keys.privateKey);
  return {
    certificate: `${certificate.toString("pem")}\n`,
    key: `${x509.PemConverter.encode(key, "PRIVATE KEY")}\n`,
  };
}
