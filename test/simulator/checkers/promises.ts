import type { Acceptor } from "../../../node/core/coordinator/conditional/acceptor.ts";
import { type Ballot, compareBallots, maxBallot, NO_BALLOT } from "../../../node/core/version/consensus.ts";
import { toRowKey } from "../../support/virtual/world/simulated-disk.ts";

/**
 * C7: an acceptor grants no ballot below one that it had granted for the key when the request arrived. A client would
 * notice only if both rounds then got a majority. phases/conditional-races.ts covers the promises of earlier processes.
 */
export function checkPromises(acceptor: Acceptor, report: (detail: string) => void): void {
  const granted = new Map<string, Ballot>();
  const observe =
    <Request extends { ballot: Ballot; position: Uint8Array }, Result>(
      vote: (request: Request) => Promise<Result>,
      isGranted: (result: Result) => boolean,
    ) =>
    (request: Request): Promise<Result> => {
      const [{ ballot }, rowKey] = [request, toRowKey(request.position)];
      const promised = granted.get(rowKey) ?? NO_BALLOT;
      const voting = vote(request);
      void voting.then((result) => {
        if (!isGranted(result)) return;
        granted.set(rowKey, maxBallot(ballot, granted.get(rowKey) ?? NO_BALLOT));
        if (compareBallots(ballot, promised) < 0)
          report(`granted ${JSON.stringify(ballot)} after ${JSON.stringify(promised)}`);
      });
      return voting;
    };
  acceptor.promise = observe(acceptor.promise.bind(acceptor), (refusal) => refusal === undefined);
  acceptor.accept = observe(acceptor.accept.bind(acceptor), ({ status }) => status === "granted");
}
