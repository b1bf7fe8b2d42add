/** True if only programs on the same machine can connect to this host name or IP address. */
export function isLoopback(host: string): boolean {
  return /^(?:127\.[\d.]+$|::1$|(?:.*\.)?localhost$)/i.test(host);
}
