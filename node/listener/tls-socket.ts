import type { Socket } from "node:net";
import { type SecureContext, type TlsOptions, TLSSocket, type TLSSocketOptions } from "node:tls";

/** It may change at any time. New connections get the new one. */
export interface Certificate {
  readonly context: SecureContext;
  /** What a client gets that asks for this host name. Missing: `context`. */
  readonly contextFor?: (name: string) => SecureContext;
}

/** The options of one connection. */
export function showing({ context, contextFor }: Certificate): TLSSocketOptions {
  if (contextFor === undefined) return { secureContext: context };
  return { secureContext: context, SNICallback: (name, done) => done(null, contextFor(name)) };
}

/** The server's side of TLS on an accepted connection. `error` also tells errors after the handshake. */
export function acceptTls(
  socket: Socket,
  options: TLSSocketOptions & Pick<TlsOptions, "pskCallback" | "ALPNProtocols">,
): TLSSocket {
  const secure = new TLSSocket(socket, { ...options, isServer: true });
  // Node tells later errors to nobody else, unless a tls.Server has made the socket. If it stops to, such a
  // connection falls silent, and is closed for that.
  return secure.on("_tlsError", (error: Error) => secure.destroy(error));
}
