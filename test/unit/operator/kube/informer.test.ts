import type { V1ConfigMap } from "@kubernetes/client-node";
import { expect } from "chai";
import { ApiConnection } from "../../../../operator/kube/api-connection.ts";
import { RESOURCES } from "../../../../operator/kube/client.ts";
import { Informer } from "../../../../operator/kube/informer.ts";
import { until } from "../../../support/until.ts";
import { ApiServerDouble } from "../../../support/operator/double/api-server-double.ts";
import { JumpingClock } from "../../../support/operator/double/jumping-clock.ts";
import { StatusError } from "../../../support/operator/double/object-store.ts";

describe("operator: Informer", () => {
  let api: ApiServerDouble;
  let informer: Informer<V1ConfigMap>;
  let changedNames: string[];
  let errors: string[];
  let connection: ApiConnection;
  let clock: JumpingClock;

  beforeEach(async () => {
    api = new ApiServerDouble();
    changedNames = [];
    errors = [];
    clock = new JumpingClock();
    connection = new ApiConnection(await api.start());
    informer = new Informer({
      api: connection,
      resource: RESOURCES.configMaps,
      namespaces: [],
      onChange: ({ metadata }) => changedNames.push(metadata!.name!),
      onError: (message) => errors.push(message),
      clock,
    });
  });

  afterEach(async () => {
    informer.stop();
    await api.stop();
  });

  function create(name: string): void {
    api.objects.create({ apiVersion: "v1", kind: "ConfigMap", metadata: { name, namespace: "shop" } });
  }

  it("lists the existing objects and then follows changes", async () => {
    create("before");
    informer.start();
    await informer.synced;
    expect(informer.get("shop", "before")?.metadata?.name).to.equal("before");
    create("after");
    await until(() => changedNames.includes("after"));
    api.objects.delete("ConfigMap", "shop", "before");
    await until(() => informer.list().length === 1);
  });

  it("survives 500 responses, which stop the library's informer", async () => {
    let remainingFailures = 3;
    api.beforeRead = () => {
      if (remainingFailures-- > 0) throw new StatusError(500, "InternalError", "injected");
    };
    create("one");
    informer.start();
    await until(() => changedNames.includes("one"));
    expect(errors).to.have.length(3);
  });

  it("relists when its resourceVersion has expired and detects deletions that it missed", async () => {
    create("one");
    create("two");
    informer.start();
    await informer.synced;
    api.watchesPaused = true;
    api.objects.delete("ConfigMap", "shop", "one");
    let isTooOld = true;
    api.beforeRead = (isWatch) => {
      if (!isWatch || !isTooOld) return;
      isTooOld = false;
      throw new StatusError(410, "Expired", "too old resource version");
    };
    api.disconnectWatches();
    await until(() => informer.list().length === 1);
    expect(changedNames.filter((name) => name === "one")).to.have.length(2);
  });

  for (const ending of ["without an error", "as expired"]) {
    it(`backs off if every watch ends at once ${ending}, and then follows changes again`, async () => {
      let watches = 0;
      api.endsWatches = true;
      api.beforeRead = (isWatch) => {
        if (!isWatch) return;
        watches += 1;
        if (ending === "as expired" && api.endsWatches) throw new StatusError(410, "Expired", "too old");
      };
      informer.start();
      await until(() => watches >= 10);
      expect(clock.monotonicMs()).to.be.above(60_000);
      api.endsWatches = false;
      create("one");
      await until(() => changedNames.includes("one"));
    });
  }

  it("continues after a handler throws", async () => {
    informer.stop();
    informer = new Informer({
      api: connection,
      resource: RESOURCES.configMaps,
      namespaces: [],
      onChange: ({ metadata }) => {
        changedNames.push(metadata!.name!);
        throw new Error("injected");
      },
      onError: (message) => errors.push(message),
      clock: new JumpingClock(),
    });
    informer.start();
    await informer.synced;
    create("one");
    create("two");
    await until(() => changedNames.includes("two"));
    expect(errors.every((message) => message.includes("injected"))).to.equal(true);
  });
});
