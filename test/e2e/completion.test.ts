import { spawnSync } from "node:child_process";
import { expect } from "chai";
import { cli } from "../support/clients/run-cli.ts";

/**
 * For each shell, a script that prints the completions for `$line`. zsh only completes at a terminal, so its
 * script stubs out `_describe` and prints the candidates passed to it.
 */
const COMPLETION_SCRIPTS = {
  bash: `eval "$script"; COMP_WORDS=($line ''); COMP_CWORD=$((\${#COMP_WORDS[@]} - 1))
    _dynamokv; printf '%s\\n' "\${COMPREPLY[@]}"`,
  zsh: `compdef() { }; _describe() { print -l -- "\${offers[@]%%:*}" }; eval "$script"
    words=(\${=line} ''); CURRENT=$#words; _dynamokv`,
  fish: `echo "$script" | source; complete -C "$line "; complete -C "$line --"`,
};

describe("shell completion", () => {
  for (const [shell, driver] of Object.entries(COMPLETION_SCRIPTS)) {
    it(`${shell} completes the commands and options listed in the help`, async () => {
      const { out: script } = await cli(["completion", shell]);
      const complete = (line: string): string[] => {
        const run = spawnSync(shell, ["-c", driver], {
          env: { ...process.env, script, line },
          encoding: "utf8",
        });
        expect(run.stderr).to.equal("");
        return run.stdout.split("\n").map((each) => each.replace(/\t.*/, ""));
      };
      expect(complete("dynamokv")).to.include.members([
        "get",
        "ring",
        "completion",
        "--endpoint",
        "--version",
      ]);
      expect(complete("dynamokv ring")).to.include.members(["bootstrap", "join"]).and.not.include("get");
      const afterBucket = complete("dynamokv get ring");
      expect(afterBucket).to.include.members(["--sibling", "--endpoint"]).and.not.include("bootstrap");
    });
  }
});
