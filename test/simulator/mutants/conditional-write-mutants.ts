import type { Edit, Mutant } from "./mutant.ts";

const editing =
  (file: string) =>
  (search: string, replace: string): Edit => ({ file: `node/core/${file}`, search, replace });
const acceptor = editing("coordinator/conditional/acceptor.ts");
const proposer = editing("coordinator/conditional/proposer.ts");
const requests = editing("coordinator/conditional/conditional-request.ts");
const scripts = editing("coordinator/conditional/scripts.ts");
const OWNERS_SCRIPT = "test/unit/node/core/coordinator/conditional/owners.test.ts";

/** Mutants of conditional writes. */
export const CONDITIONAL_WRITE_MUTANTS: readonly Mutant[] = [
  {
    name: "accept_ignores_promise",
    breaks: "an owner stores a proposal below the ballot that it has promised",
    needs: ["owner_races", "default_quorums"],
    edits: [
      acceptor("const refusal = this.#promise(ballot, name);", "const refusal = this.#checkRing(ballot);"),
    ],
  },
  {
    name: "redis_get_skips_write_back",
    breaks: "a Redis GET returns a value that is on one owner, and the next GET returns the value before it",
    needs: ["owner_races", "default_quorums"],
    edits: [
      { file: "node/core/coordinator/get.ts", search: "needsWriteBack(request, read)", replace: "false" },
    ],
  },
  {
    name: "token_from_clock_alone",
    breaks: "a fencing token falls when the clocks are set back",
    needs: ["removal_races", "default_quorums"],
    edits: [requests("Math.max(last + 1, ", "Math.max(1, ")],
  },
  {
    name: "token_from_counter_alone",
    breaks: "fencing tokens start over when the key's row is collected",
    needs: ["removal_races", "default_quorums"],
    edits: [requests("1_000 * nowMs", "0")],
  },
  {
    name: "release_forgets_token",
    breaks: "the last fencing token is deleted with the value",
    needs: ["removal_races", "default_quorums"],
    edits: [
      requests(
        "return this.#written({ etag: NO_ENTITY_TAG,",
        "this.lastToken = 0; return this.#written({ etag: NO_ENTITY_TAG,",
      ),
    ],
  },
  {
    name: "repeat_gets_latest_token",
    breaks: "a retry gets the fencing token of the lease's next holder",
    needs: ["removal_races", "default_quorums"],
    edits: [
      requests(
        "this.#written(first)",
        "this.#written({ ...first, fencingToken: first.fencingToken && this.lastToken })",
      ),
    ],
  },
  {
    name: "eviction_keeps_floor",
    breaks: "an acceptor evicts promises without raising its floor",
    needs: ["owner_races", "default_quorums"],
    edits: [
      acceptor(
        "for (const evicted of this.#olderPromises.values()) this.#floor = maxBallot(this.#floor, evicted);",
        "",
      ),
    ],
  },
  {
    name: "prepare_overtakes_accept",
    breaks: "a prepare reads the row while an accept is still being written",
    needs: ["spare_owner", "owner_races"],
    edits: [acceptor("await this.#accepting.get(toLatin1(position));", "")],
  },
  {
    name: "proposal_not_adopted",
    breaks: "a proposer builds on the committed versions alone",
    needs: ["conditional_writes", "spare_owner", "proposer_cut_off"],
    edits: [proposer("merge(versions, decodeRecord(proposal))", "versions")],
  },
  {
    name: "no_request_log",
    breaks: "a repeated request is executed again",
    edits: [
      requests("requests.find((each) => each.requestHash === requestHash)", "requests.find(() => false)"),
    ],
  },
  {
    name: "repeat_not_logged",
    breaks: "a repeat that changes nothing leaves no entry in the log",
    edits: [requests("key.record !== record || isRetry", "key.record !== record")],
  },
  {
    name: "trimmed_log_trusted",
    breaks: "a request that is older than the log counts as new",
    edits: [requests("checkRequest({ ...log, trimmedMs }, {", "checkRequest(EMPTY_LOG, {")],
  },
  {
    name: "own_proposal_forgotten",
    breaks: "a proposer applies a request again that another has committed, once the log has dropped it",
    script: OWNERS_SCRIPT,
    edits: [requests("if (adopted !== undefined) return adopted.decision;", "")],
  },
  {
    name: "own_proposal_presumed_chosen",
    breaks: "a proposer acknowledges a request whose proposal another round has defeated",
    script: OWNERS_SCRIPT,
    edits: [requests("covers(before.record.vectorClock, dot)", "true")],
  },
  {
    name: "vote_digest_ignored",
    breaks: "a proposer takes its own record for that of a peer with another digest",
    script: OWNERS_SCRIPT,
    edits: [
      editing("coordinator/conditional/voters.ts")("compareBytes(mine.digest, vote.digest) === 0", "true"),
    ],
  },
  {
    name: "shortcut_on_majority",
    breaks: "a request that changes nothing is answered without a decision, although an owner is silent",
    needs: ["spare_owner", "owner_races"],
    edits: [proposer("isSafe ? promises.countHolders(found) : 0", "promises.countHolders(found)")],
  },
  {
    name: "expiry_not_decided",
    breaks: "an expired value is reported as absent without a decision",
    needs: ["conditional_writes", "wall_jump"],
    edits: [requests("key.removeIfExpired();", "")],
  },
  {
    name: "reply_before_commit",
    breaks: "the client is answered after the accept",
    needs: ["conditional_writes", "spare_owner"],
    edits: [
      proposer(
        "const tracker = await storeAndReplicate(",
        "const tracker = { reached: true };\nvoid storeAndReplicate(",
      ),
    ],
  },
  {
    name: "plain_read_sees_proposal",
    breaks: "a plain get returns a value that has only been proposed",
    needs: ["spare_owner", "owner_races"],
    edits: [
      editing("version/context.ts")(
        "const siblings = visibleValues(record, nowMs, hash);",
        "const proposal = record.consensus?.proposal;\n" +
          "const siblings = visibleValues(proposal ? decodeRecord(proposal) : record, nowMs, hash);",
      ),
    ],
  },
  {
    name: "plain_put_drops_consensus",
    breaks: "a plain put rebuilds the record without its consensus field",
    needs: ["owner_races", "default_quorums"],
    edits: [editing("version/record.ts")("retry)), consensus));", "retry)), undefined));")],
  },
  {
    name: "bound_not_durable",
    breaks: "a restarted owner has forgotten its promises",
    needs: ["spare_owner", "owner_races"],
    edits: [acceptor("deps.identity.opened().ballotBound ?? NO_BALLOT", "NO_BALLOT")],
  },
  {
    name: "recovering_node_votes",
    breaks: "an owner votes before it has recovered its lost disk",
    needs: ["spare_owner", "owner_races"],
    edits: [
      acceptor("order === 0 && this.#deps.mayVote()", "order === 0"),
      proposer(" &&\n      this.#deps.countsForQuorum(node)", ""),
    ],
  },
  {
    name: "floor_not_learned",
    breaks: "an owner that has lost its disk does not take over the promises of its peers",
    needs: ["spare_owner", "owner_races"],
    edits: [editing("repair/recovery/recovery.ts")("this.#deps.promises.raiseFloor(ballot)", "void ballot")],
  },
  {
    name: "vote_survives_restart",
    breaks: "a vote still counts after its owner has come back, possibly without its disk",
    needs: ["spare_owner", "owner_races"],
    edits: [
      proposer(
        " &&\n      granted.connection === this.#connections.get(node) &&\n      this.#deps.countsForQuorum(node)",
        "",
      ),
      proposer(
        'if (vote?.status === "granted") this',
        'if (vote?.status === "granted" && this.#deps.countsForQuorum(node)) this',
      ),
    ],
  },
  {
    name: "no_epoch_in_ballot",
    breaks: "the ballots of a new ring do not outrank those of the old one",
    needs: ["spare_owner", "owner_races", "ring_change", "fallback_nodes"],
    edits: [editing("version/consensus.ts")("a.epoch - b.epoch || ", "")],
  },
  {
    name: "no_joint_quorum",
    breaks: "during a ring change, a round needs only a majority of the owners that serve reads",
    needs: ["spare_owner", "owner_races", "ring_change", "fallback_nodes"],
    edits: [proposer("this.#plan.routes.writeSets.every(", "[this.#plan.routes.read].every(")],
  },
  {
    name: "sync_omits_consensus",
    breaks: "anti-entropy and transfers pull only the versions of a record",
    needs: ["spare_owner", "owner_races"],
    edits: [
      editing("repair/anti-entropy/sync.ts")(
        "const write = deps.store.store({ position, record, hintFor: [], ...options });",
        "const versions = encodeRecord({ ...decodeRecord(record), consensus: undefined });\n" +
          "const write = deps.store.store({ position, record: versions, hintFor: [], ...options });",
      ),
      editing("repair/anti-entropy/stream.ts")(
        "store.store({ position, record,",
        "store.store({ position, record: encodeRecord({ ...decodeRecord(record), consensus: undefined }),",
      ),
      ...["sync", "stream"].map((name) =>
        editing(`repair/anti-entropy/${name}.ts`)(
          "import { compareBytes }",
          'import { decodeRecord, encodeRecord } from "../../version/codec.ts";\nimport { compareBytes }',
        ),
      ),
    ],
  },
  {
    name: "sweep_ignores_silent_owner",
    breaks: "a decision expires although a silent owner may hold an older proposal",
    needs: ["spare_owner", "removal_races"],
    edits: [proposer("deps.isRingSettled(ring) && (await promises.awaitAll())", "deps.isRingSettled(ring)")],
  },
  {
    name: "sweep_ignores_former_owner",
    breaks: "a decision expires although a former owner may hold an older proposal",
    needs: ["spare_owner", "removal_races", "ring_change"],
    edits: [
      proposer("deps.isRingSettled(ring) && (await promises.awaitAll())", "(await promises.awaitAll())"),
      proposer("wasSettled && promises", "promises"),
    ],
  },
  {
    name: "decision_not_retained",
    breaks: "a decision about a key without values can be swept at once, with the log of its requests",
    edits: [proposer("Math.max(nowMs, retainUntilMs, ", "Math.max(retainUntilMs, ")],
  },
  {
    name: "gc_ignores_proposal",
    breaks: "tombstone GC compares only the versions of a record",
    needs: ["spare_owner", "removal_races"],
    edits: [
      editing("version/gc.ts")(
        "const consensus = summarize(local.consensus);",
        "const consensus = candidate.consensus;",
      ),
    ],
  },
  {
    name: "early_retry_not_logged",
    breaks:
      "a retry whose stamp is in the future gets outcome_unknown, and its first attempt is executed later",
    edits: [
      requests("if (refusal === outcomeUnknown)", "if (refusal === outcomeUnknown && stampMs <= nowMs)"),
    ],
  },
  {
    name: "round_never_open",
    breaks: "an owner vouches for a key although it has promised a ballot whose proposal it has not seen",
    needs: ["spare_owner", "owner_races"],
    edits: [acceptor("refusal === undefined && intent !== INTENT.read", "false")],
  },
  {
    name: "restart_closes_rounds",
    breaks: "an owner vouches for all keys before it has compared them with its peers",
    needs: ["spare_owner", "owner_races"],
    edits: [
      editing("coordinator/conditional/open-rounds.ts")(
        "if (rounds === undefined) return true;",
        "if (rounds === undefined) return false;",
      ),
    ],
  },
  {
    name: "full_disk_refuses_conditional_delete",
    breaks: "an owner whose disk is full prepares no round that can write",
    needs: ["storage_bounds"],
    edits: [acceptor("intent === INTENT.add &&", "intent !== INTENT.read &&")],
  },
  {
    name: "aborted_script_writes",
    breaks: "the writes of an aborted script take effect",
    needs: ["scripts"],
    edits: [scripts("if (!result.isAborted)", "if (true)")],
  },
  {
    name: "script_changes_shared_state",
    breaks: "a script works on the round's value, so later requests see writes that were discarded",
    needs: ["scripts"],
    edits: [scripts("initial.copy()", "initial"), scripts("state.copy()", "state")],
  },
  {
    name: "script_reads_start_of_round",
    breaks: "a script does not see the earlier requests of its round",
    needs: ["scripts"],
    edits: [requests("key.state()", "new KeyVersions(before.record, log.lastToken, round, deps).state()")],
  },
  {
    name: "script_applied_again",
    breaks: "a script that reaches a second round takes effect again",
    needs: ["scripts"],
    edits: [requests("if (logged !== undefined)", "if (logged !== undefined && execution === undefined)")],
  },
];
