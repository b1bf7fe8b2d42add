// Must come first: @peculiar/x509 uses tsyringe, which throws on load without this polyfill.
import "reflect-metadata";
import { BlockList, isIP } from "node:net";
import { AsnConvert } from "@peculiar/asn1-schema";
import {
  GeneralName,
  GeneralSubtree,
  GeneralSubtrees,
  id_ce_nameConstraints,
  NameConstraints,
} from "@peculiar/asn1-x509";
import { Extension, X509Certificate } from "@peculiar/x509";

/**
 * X.509 name constraints (RFC 5280, section 4.2.1.10), which limit the hosts that a CA can sign for. A name is
 * a host name, a wildcard such as `*.example.com`, or an IP address.
 */

/**
 * Builds the critical extension that limits a CA to `names`. They must include a host name and an IP address,
 * because a type of name that is not listed remains unconstrained.
 */
export function nameConstraintsExtension(names: readonly string[]): Extension {
  const hosts = names.filter((name) => isIP(name) === 0).map((name) => name.toLowerCase());
  const addresses = names.filter((name) => isIP(name) !== 0);
  const permitted = [
    ...[...new Set(hosts.map((host) => host.replace(/^\*\./, "")))].map((dNSName) => ({ dNSName })),
    ...addresses.map((address) => ({ iPAddress: `${address}/${isIP(address) === 4 ? 32 : 128}` })),
  ];
  // Permitting a host also permits its subdomains, and a Service may be named like a top-level domain.
  const excluded = hosts
    .filter((host) => !host.startsWith("*.") && !hosts.some((other) => other.endsWith(`.${host}`)))
    .filter((host) => !hasWildcardNearby(host, hosts))
    .map((host) => ({ dNSName: `.${host}` }));
  const toSubtrees = (bases: readonly Partial<GeneralName>[]): GeneralSubtrees =>
    new GeneralSubtrees(bases.map((base) => new GeneralSubtree({ base: new GeneralName(base) })));
  const constraints = new NameConstraints({
    permittedSubtrees: toSubtrees(permitted),
    ...(excluded.length === 0 ? {} : { excludedSubtrees: toSubtrees(excluded) }),
  });
  return new Extension(id_ce_nameConstraints, true, AsnConvert.serialize(constraints));
}

/**
 * Whether a wildcard lies anywhere below the host's parent domain. Go 1.24 would reject the entire certificate
 * if that host's subdomains were excluded: it takes `*.b.example` to conflict with `.a.example`.
 */
function hasWildcardNearby(host: string, hosts: readonly string[]): boolean {
  const dot = host.indexOf(".");
  return dot !== -1 && hosts.some((other) => other.startsWith("*.") && other.endsWith(host.slice(dot)));
}

/** Returns the names that any CA in `pem` may not sign for. Throws if a certificate is malformed. */
export function findForbiddenNames(pem: string, names: readonly string[]): readonly string[] {
  const constraints = splitCertificates(pem).flatMap((certificate) => {
    const extension = new X509Certificate(certificate).getExtension(id_ce_nameConstraints);
    return extension === null ? [] : [AsnConvert.parse(extension.value, NameConstraints)];
  });
  return names.filter((name) =>
    constraints.some(({ permittedSubtrees, excludedSubtrees }) => {
      const permitted = matchSubtrees(permittedSubtrees, name);
      const isPermitted = permitted.length === 0 || permitted.includes(true);
      return !isPermitted || matchSubtrees(excludedSubtrees, name).includes(true);
    }),
  );
}

/** The certificates in a PEM text, in order, each ending with a newline. Keys are skipped. */
export function splitCertificates(pem: string): readonly string[] {
  const blocks = pem.match(/-----BEGIN CERTIFICATE-----[^-]+-----END CERTIFICATE-----/g) ?? [];
  return blocks.map((block) => `${block.replaceAll("\r", "")}\n`);
}

/** For each subtree of the name's type, whether it contains the name. */
function matchSubtrees(subtrees: GeneralSubtrees | undefined, name: string): readonly boolean[] {
  return Array.from(subtrees ?? []).flatMap(({ base: { dNSName, iPAddress } }) => {
    if (isIP(name) === 0) return dNSName === undefined ? [] : [isInDomain(name, dNSName)];
    return iPAddress === undefined ? [] : [isInSubnet(name, iPAddress)];
  });
}

/** A domain with a leading dot contains only its subdomains. */
function isInDomain(name: string, domain: string): boolean {
  const suffix = domain === "" || domain.startsWith(".") ? domain : `.${domain}`;
  const host = name.toLowerCase();
  return host === domain.toLowerCase() || host.endsWith(suffix.toLowerCase());
}

function isInSubnet(address: string, cidr: string): boolean {
  const [network = "", bits] = cidr.split("/");
  if (isIP(network) !== isIP(address)) return false;
  const family = isIP(address) === 4 ? "ipv4" : "ipv6";
  const subnet = new BlockList();
  subnet.addSubnet(network, Number(bits), family);
  return subnet.check(address, family);
}
