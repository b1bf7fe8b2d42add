import { expect } from "chai";
import { HttpRig } from "./http-rig.ts";
import { RawConnection, request } from "./raw-http.ts";

const operations = JSON.stringify({ operations: [{ op: "get", bucket: "b", key: "k" }] });
const REQUESTS = {
  get: request("GET", "/v1/kv/b/k"),
  put: request("PUT", "/v1/kv/b/k", [], "value"),
  batch: request("POST", "/v1/batch", ["Content-Type: application/json"], operations),
  scan: request("GET", "/v1/kv/b"),
};

describe("client port of a node that has left the ring", () => {
  let rig: HttpRig;

  beforeEach(async () => {
    rig = new HttpRig();
    await rig.start();
  });
  afterEach(() => rig.stop());

  for (const [kind, asked] of Object.entries(REQUESTS))
    it(`ends the connection with the answer to a ${kind}, so that a load balancer chooses again`, async () => {
      const connection = new RawConnection(rig);
      connection.write(asked);
      expect((await connection.answer()).headers.get("connection")).not.to.equal("close");
      rig.hasLeft = true;
      connection.write(asked);
      expect((await connection.answer()).headers.get("connection")).to.equal("close");
      await connection.closed();
    });
});
