import { expect } from "chai";
import * as fc from "fast-check";
import { keyPath } from "../../../client/http.ts";
import { parseKvTarget } from "../../../node/http/params.ts";

describe("keyPath", () => {
  it("round-trips any bytes through the node's path parser", () => {
    const name = (maxLength: number): fc.Arbitrary<Uint8Array> => fc.uint8Array({ minLength: 1, maxLength });
    fc.assert(
      fc.property(name(255), name(1024), (bucket, key) => {
        const target = parseKvTarget(keyPath({ bucket, key }));
        expect(Buffer.compare(target.bucket, bucket)).to.equal(0);
        expect(Buffer.compare(target.key, key)).to.equal(0);
      }),
    );
  });

  it("leaves readable names unchanged and encodes '.' and '..'", () => {
    expect(keyPath({ bucket: "carts", key: "user-1.json" })).to.equal("/v1/kv/carts/user-1.json");
    expect(keyPath({ bucket: ".", key: ".." })).to.equal("/v1/kv/%2E/%2E%2E");
  });
});
