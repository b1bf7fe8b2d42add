import { expect } from "chai";
import { isPredecessor, parseOperatorConfig } from "../../../operator/config.ts";

const REQUIRED_ENV = {
  DYNAMOKV_OPERATOR_NAMESPACE: "dynamokv",
  DYNAMOKV_OPERATOR_IMAGE: "example/dynamokv:1",
};

function configOf(env: Record<string, string> = {}) {
  const parsed = parseOperatorConfig({ ...REQUIRED_ENV, ...env });
  if (!parsed.ok) throw new Error(parsed.problems.join());
  return parsed.config;
}

describe("operator: configuration", () => {
  it("requires a namespace and an image, and reports all errors at once", () => {
    const parsed = parseOperatorConfig({ DYNAMOKV_LOG_LEVEL: "loud", DYNAMOKV_OPERATOR_HEALTH_PORT: "x" });
    expect(parsed).to.have.property("problems").that.has.length(4);
  });

  it("gives each process a unique identity", () => {
    expect(configOf().identity).not.to.equal(configOf().identity);
  });

  it("recognizes only an earlier process of the same pod as its predecessor", () => {
    const env = { DYNAMOKV_OPERATOR_POD: "operator-abc" };
    const config = configOf(env);
    expect(isPredecessor(config, configOf(env).identity)).to.equal(true);
    expect(isPredecessor(config, config.identity)).to.equal(false);
    expect(isPredecessor(config, configOf({ DYNAMOKV_OPERATOR_POD: "operator-abcd" }).identity)).to.equal(
      false,
    );
    expect(isPredecessor(configOf(), configOf().identity)).to.equal(false);
  });
});
