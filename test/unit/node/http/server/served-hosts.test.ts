import { expect } from "chai";
import { ServedHosts } from "../../../../../node/http/server/served-hosts.ts";

/** http-standard.ts tests, over real sockets, what a loopback listener serves by default. */
describe("served hosts", () => {
  const status = (listen: string, host: string, names: string[] = []): number | undefined =>
    new ServedHosts(listen, names).refusal(host)?.status;

  it("are few on every address of the loopback, and all elsewhere", () => {
    for (const listen of ["127.0.0.1", "127.9.9.9", "::1", "localhost"])
      expect(status(listen, "shop.example"), listen).to.equal(421);
    for (const listen of ["0.0.0.0", "::", "10.0.0.1", "node-1.example", "127.rack.example"])
      expect(status(listen, "shop.example"), listen).to.equal(undefined);
  });

  it("are also those that the node was told", () => {
    const names = ["host.docker.internal", "Shop.Example"];
    expect(status("127.0.0.1", "host.docker.internal:8081", names)).to.equal(undefined);
    expect(status("127.0.0.1", "shop.EXAMPLE", names)).to.equal(undefined);
    expect(status("127.0.0.1", "other.example", names)).to.equal(421);
    expect(status("127.0.0.1", "sub.shop.example", names)).to.equal(421);
  });

  it("are only those that a node in a container was told", () => {
    expect(status("0.0.0.0", "shop.example", ["localhost"])).to.equal(421);
    for (const host of ["localhost:8081", "127.0.0.1:8081", "172.17.0.2:8081"])
      expect(status("0.0.0.0", host, ["localhost"]), host).to.equal(undefined);
  });

  it("are one and well-formed, on any address", () => {
    for (const host of ["a, b", "a b", "a/b", "a@b", "a:b", "[::1"])
      expect(status("0.0.0.0", host), host).to.equal(400);
  });
});
