import { expect } from "chai";
import { mayWriteTo } from "../../../../node/console/permissions.ts";
import { Principal } from "../../../../node/core/auth/acl.ts";

describe("console permissions", () => {
  it("offer a write in exactly the buckets where the node allows it", () => {
    const names = ["carts", "carts.doc", "carts.lww", "carts.eu", "carts.eu.doc", "car", ".doc", "é"];
    for (const name of ["*", "carts.*", ...names, ...names.map((each) => `${each}*`)])
      for (const permissions of [["read"], ["read", "write"]] as const)
        for (const bucket of names) {
          const buckets = [{ name, permissions }];
          const isAllowed = new Principal("ada", buckets).hasPermission("write", Buffer.from(bucket));
          expect(mayWriteTo({ admin: "write", buckets }, bucket), `${name}, ${bucket}`).to.equal(isAllowed);
          expect(mayWriteTo({ admin: "read", buckets }, bucket)).to.equal(false);
        }
  });
});
