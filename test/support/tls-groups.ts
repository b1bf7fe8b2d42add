import { once } from "node:events";
import { connect } from "node:net";
import { Duplex, PassThrough } from "node:stream";
import { connect as connectTls } from "node:tls";
import { expect } from "chai";

/** Checks with real handshakes which key exchange a TLS server picks, and whether it costs an extra round trip. */

/** The OpenSSL configuration of a host on which servers send clients back for P-384, unless they name their groups. */
export const PREFER_P384 = `nodejs_conf = init
[init]
ssl_conf = ssl
[ssl]
system_default = defaults
[defaults]
Groups = P-384/X25519:P-256
`;

/** A HelloRetryRequest is a ServerHello whose random bytes begin like this (RFC 8446, section 4.1.3). */
const RETRY_RANDOM = Buffer.from("cf21ad74e59a6111", "hex");
/** The identifiers of the groups on the wire. */
const GROUP_IDS: Readonly<Record<string, string>> = {
  X25519: "001d",
  "P-256": "0017",
  "P-384": "0018",
  X25519MLKEM768: "11ec",
};

/** A client sends a key share for the first group that it offers. */
const CASES = [
  { offered: "X25519:P-256:P-384:P-521", chosen: "X25519", isSentBack: false },
  { offered: "P-256:X25519:P-384", chosen: "P-256", isSentBack: false },
  { offered: "P-384", chosen: "P-384", isSentBack: false },
  { offered: "X25519MLKEM768:X25519:P-384", chosen: "X25519MLKEM768", isSentBack: false },
  { offered: "X25519:X25519MLKEM768:P-384", chosen: "X25519MLKEM768", isSentBack: true },
];

/** Rejects unless the server on this loopback port sends a client back for nothing but ML-KEM. */
export async function expectGroups(port: number, servername: string): Promise<void> {
  for (const { offered, chosen, isSentBack } of CASES) {
    const received = await handshake(port, servername, offered);
    const subject = `${offered} to ${servername} on port ${port}`;
    expect(received.includes(RETRY_RANDOM), `sent back: ${subject}`).to.equal(isSentBack);
    // The key_share extension has the type 51 and a length, and begins with its group.
    const keyShare = new RegExp(`0033....${GROUP_IDS[chosen]}`);
    expect(keyShare.test(received.toString("hex")), `${chosen} chosen: ${subject}`).to.equal(true);
  }
}

/** Resolves to the bytes that the server has sent until the end of the handshake. */
async function handshake(port: number, servername: string, ecdhCurve: string): Promise<Buffer> {
  const chunks: Buffer[] = [];
  const tcp = connect(port, "127.0.0.1");
  const readable = tcp.pipe(new PassThrough());
  tcp.on("data", (chunk: Buffer) => chunks.push(chunk));
  const socket = Duplex.from({ readable, writable: tcp } as never);
  const secure = connectTls({ socket, servername, ecdhCurve, rejectUnauthorized: false });
  await once(secure, "secureConnect");
  // Closing the connection aborts the streams in between.
  secure.on("error", () => undefined);
  tcp.destroy();
  return Buffer.concat(chunks);
}
