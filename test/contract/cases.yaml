# The cases of the client contract (docs/clients.md), which every client must pass.
#
# A case has a new client with `endpoints` scripted servers (default: 1), and `closed` addresses at which nothing
# listens. Their cluster time is an hour ahead of the machine's. The case runs once for each of its `calls` (default:
# every kind of write), and makes the calls of its `steps` in order.
#
# A client that has streams runs a case `over` "both" transports (the default), only "plain" or only the "stream", or over
# "either", which then means the stream. Others run all but the "stream" cases. streams.ts has what concerns only streams.
#
# With `tls`, the servers use TLS. With `ca`, which is the default then, the client has their CA, or an "empty" file.
# `address` is the form in which the client gets each endpoint, with HOST for its host and port. It is split at commas,
# like DYNAMOKV_ENDPOINTS. The client always has the password "s3cret", which no error may contain.
# The fields of a step are:
#
#   requests  what the call must send, in order, and what it gets in response. `/v1/time` is served, but not listed.
#     attempt     the attempt number. It is required for a write.
#     to          the server: A is the one that the client has used first, then B and C
#     stamp       "same" as in the previous request. Otherwise it must be the present cluster time.
#     connection  "reused" from earlier requests, "new", or "idle" since the call made `meanwhile`
#     gets        "ok", "hang up" (closes the connection), "silence", "garbage" (not HTTP), "half" (of a body),
#                 "too much" (like "ok", but one byte over 64 MiB, in chunks), or a response with `status`, `code`,
#                 `maybeApplied`, `headers` and `body`. After "silence" the client must reset the connection.
#                 On a stream, "silence" confirms no cancellation, and `Connection: close` is `go away`.
#     afterMs     delays the response. `atMostInFlight` in the step bounds how many are delayed at a time.
#     skipMs      sets cluster time forward, and reports it in the response
#     minTimeoutMs  the least `timeout_ms` that the request may have
#   told      what the caller is told: "ok" (the default), or the `code` and `maybeApplied` of an error
#   times     makes that many calls, each with its own key, and `atOnce` (default: 16) at a time
#   always    instead of `requests`: the response to every request. `atMost` bounds their number.
#   breaks    from now on, the first server that gets a request gives this response to all, and none of them is listed.
#             `atMostBroken` bounds their number.
#   waitMs    waits before the step
#   repeats   the application repeats the write that has just failed
#   cancels   the application cancels the call when the last request has arrived
#   meanwhile the application makes another call, which succeeds, when the first request has arrived
#
# All requests of a call must have the same ID, context, condition, query and body, and no other call may have that ID.

responses:
  - &isolated { status: 503, code: quorum_unreachable, maybeApplied: false }
  - &uncertain { status: 503, code: quorum_unreachable, maybeApplied: true }
  - &overloaded { status: 503, code: overloaded, maybeApplied: false }
  - &noRing { status: 503, code: no_ring, maybeApplied: false }
  - &refusedStamp { status: 409, code: stamp_refused, maybeApplied: false }
  - &later { Retry-After: 3600 }
  - &laterElsewhere { Retry-After: 3600, Connection: close }

cases:
  # Rules 1 to 4: all attempts of a write are one write.

  - name: calls have different IDs, and share a connection
    steps:
      - requests: [{ attempt: 1, gets: ok }]
      - requests: [{ attempt: 1, connection: reused, gets: ok }]

  - name: an attempt that may have been applied is followed by a retry with its stamp
    steps:
      - requests:
          - { attempt: 1, gets: *uncertain, skipMs: 600000 }
          - { attempt: 2, stamp: same, gets: hang up }
          - { attempt: 3, stamp: same, gets: { <<: *overloaded, maybeApplied: true } }
          - { attempt: 4, stamp: same, gets: ok }

  - name: a lost response on a connection that was reused is followed by a retry, and not by the same attempt
    steps:
      - requests: [{ attempt: 1, gets: ok }]
      - requests:
          - { attempt: 1, connection: reused, gets: hang up }
          - { attempt: 2, stamp: same, connection: new, gets: ok }

  - name: an attempt that was not applied does not count, and the next one has a new stamp
    steps:
      - requests:
          - { attempt: 1, gets: *isolated }
          - { attempt: 1, gets: *noRing }
          - { attempt: 1, gets: *overloaded }
          - { attempt: 1, gets: ok }
      - requests:
          - { attempt: 1, gets: { status: 503, code: storage_failed, maybeApplied: false } }
          - { attempt: 1, gets: { status: 503, code: read_only, maybeApplied: false }, skipMs: 600000 }
          - { attempt: 1, gets: { status: 429, body: too many requests } }
          - { attempt: 1, gets: ok }

  - name: nor does a retry that was not applied
    steps:
      - requests:
          - { attempt: 1, gets: hang up }
          - { attempt: 2, stamp: same, gets: *isolated, skipMs: 600000 }
          - { attempt: 2, stamp: same, gets: ok }

  - name: nor does a connection that was refused
    closed: 2
    steps:
      - { times: 4, requests: [{ attempt: 1, gets: ok }] }

  - name: a gateway's error counts, even if its JSON resembles that of a node
    steps:
      - requests:
          - { attempt: 1, gets: { status: 502, body: <h1>Bad Gateway</h1> } }
          - { attempt: 2, stamp: same, gets: { status: 503, code: NoResponse } }
          - { attempt: 3, stamp: same, gets: { status: 504, code: NoResponse } }
          - { attempt: 4, stamp: same, gets: ok }

  - name: a first attempt whose stamp was refused is sent again in cluster time
    steps:
      - requests:
          - { attempt: 1, gets: *refusedStamp, skipMs: 600000 }
          - { attempt: 1, gets: *refusedStamp, skipMs: -1200000 }
          - { attempt: 1, gets: ok }

  - name: every attempt of a renewal is a first one, with a new stamp
    calls: [renew]
    steps:
      - requests:
          - { attempt: 1, gets: *uncertain, skipMs: 600000 }
          - { attempt: 1, gets: *refusedStamp, skipMs: 600000 }
          - { attempt: 1, gets: ok }

  - name: a retry whose stamp was refused is not sent again
    steps:
      - requests:
          - { attempt: 1, gets: hang up }
          - { attempt: 2, stamp: same, gets: *refusedStamp, skipMs: 600000 }
        told: { code: stamp_refused, maybeApplied: true }

  - name: an attempt without a response is reset, and leaves time for a retry
    timeoutMs: 4000
    calls: [put]
    steps:
      - requests:
          - { attempt: 1, gets: silence }
          - { attempt: 2, stamp: same, connection: new, gets: ok }

  - name: a call that is canceled resets its connection, and is not retried
    steps:
      - cancels: true
        requests: [{ attempt: 1, gets: silence }]
        told: { code: aborted, maybeApplied: true }

  - name: so does one over TLS
    tls: true
    calls: [put]
    steps:
      - cancels: true
        requests: [{ attempt: 1, gets: silence }]
        told: { code: aborted, maybeApplied: true }

  - name: and an attempt over TLS that times out
    tls: true
    timeoutMs: 4000
    calls: [put]
    steps:
      - requests:
          - { attempt: 1, gets: silence }
          - { attempt: 2, stamp: same, connection: new, gets: ok }

  # Rules 5 to 8: one bad node fails no call.

  - name: a 4xx status is not retried
    steps:
      - requests: [{ attempt: 1, gets: { status: 400, code: invalid_ttl } }]
        told: { code: invalid_ttl, maybeApplied: false }
      - requests:
          - { attempt: 1, connection: reused, gets: hang up }
          - { attempt: 2, stamp: same, gets: { status: 409, code: outcome_unknown, maybeApplied: true } }
        told: { code: outcome_unknown, maybeApplied: true }

  - name: a call ends at its deadline
    timeoutMs: 3000
    calls: [put]
    steps:
      - { always: silence, atMost: 5, told: { code: timeout, maybeApplied: true } }

  - name: an attempt gets most of a short timeout
    timeoutMs: 1300
    calls: [get]
    steps:
      - requests: [{ minTimeoutMs: 650, gets: ok }]

  - name: a timeout leaves the idle connections to an endpoint that answers other requests
    over: plain
    timeoutMs: 4000
    calls: [put]
    steps:
      - meanwhile: true
        requests:
          - { attempt: 1, gets: silence }
          - { attempt: 2, stamp: same, connection: idle, gets: ok }

  - name: every endpoint is tried before any is tried again, whatever Retry-After says
    endpoints: 3
    calls: [get, put]
    steps:
      - requests:
          - { to: A, attempt: 1, gets: { <<: *isolated, headers: *later } }
          - { to: B, attempt: 1, gets: { <<: *overloaded, headers: *later } }
          - { to: C, attempt: 1, gets: { <<: *isolated, headers: *later } }
        told: { code: quorum_unreachable, maybeApplied: false }

  - name: a single endpoint gets three quick retries, on a new connection if it has closed the last
    calls: [get, put]
    steps:
      - requests:
          - { attempt: 1, gets: { <<: *isolated, headers: *laterElsewhere } }
          - { attempt: 1, connection: new, gets: { <<: *noRing, headers: *laterElsewhere } }
          - { attempt: 1, connection: new, gets: { <<: *isolated, headers: *laterElsewhere } }
          - { attempt: 1, connection: new, gets: { <<: *isolated, headers: *later } }
        told: { code: quorum_unreachable, maybeApplied: false }

  - name: they count as one of the four retries
    calls: [get]
    steps:
      - requests: [&refused { gets: *isolated }, *refused, *refused, *refused, *refused, *refused, *refused]
        told: { code: quorum_unreachable, maybeApplied: false }

  - name: an overloaded endpoint gets no retry before its Retry-After
    calls: [get, put]
    steps:
      - requests: [{ attempt: 1, gets: { <<: *overloaded, headers: *later } }]
        told: { code: overloaded, maybeApplied: false }

  - name: a node without peers fails no call, and is avoided
    endpoints: 3
    calls: [get, put]
    steps:
      - { breaks: *isolated, times: 400, always: ok, atMostBroken: 60 }

  - name: so is a node that is not in the ring
    endpoints: 3
    calls: [put]
    steps:
      - { breaks: *noRing, times: 400, always: ok, atMostBroken: 60 }

  - name: so is a node that has stopped responding
    endpoints: 3
    timeoutMs: 4000
    calls: [put]
    steps:
      - { breaks: silence, times: 400, always: ok, atMostBroken: 60 }

  - name: a bad node behind a load balancer does not exhaust the budget
    calls: [get]
    steps:
      - { times: 400, requests: [{ gets: *isolated }, { gets: ok }] }

  - name: calls that fail on every endpoint, as with an unreachable pr, do not make others fail
    endpoints: 3
    calls: [get]
    steps:
      - { breaks: *isolated, always: ok }
      - { times: 100, always: *isolated, told: { code: quorum_unreachable, maybeApplied: false } }
      - { waitMs: 1000, times: 6, always: ok }

  - name: the budget limits the retries of calls that a cluster sheds
    endpoints: 3
    calls: [get]
    steps:
      - { times: 200, always: *overloaded, atMost: 420, told: { code: overloaded, maybeApplied: false } }

  - name: and of calls that miss their quorum everywhere
    endpoints: 3
    calls: [get]
    steps:
      - times: 200
        always: *isolated
        atMost: 420
        told: { code: quorum_unreachable, maybeApplied: false }

  - name: even if every endpoint has failed before
    endpoints: 3
    calls: [get]
    steps:
      - { always: hang up, told: { code: connection_lost, maybeApplied: false } }
      - times: 200
        always: *isolated
        atMost: 420
        told: { code: quorum_unreachable, maybeApplied: false }

  # Rules 9 and 10: the caller is told the truth.

  - name: a write may have been applied if any of its five attempts may have been, and can be repeated
    steps:
      - requests:
          - { attempt: 1, gets: *uncertain }
          - { attempt: 2, stamp: same, gets: *overloaded }
          - { attempt: 2, stamp: same, gets: *overloaded }
          - { attempt: 2, stamp: same, gets: *overloaded }
          - { attempt: 2, stamp: same, gets: *overloaded, skipMs: 600000 }
        told: { code: overloaded, maybeApplied: true }
      - repeats: true
        requests: [{ attempt: 2, stamp: same, gets: { status: 403, code: forbidden } }]
        told: { code: forbidden, maybeApplied: true }

  - name: a write that reached no node was not applied
    endpoints: 0
    closed: 2
    steps:
      - { requests: [], told: { code: unreachable, maybeApplied: false } }

  - name: a value that is too large was not applied
    calls: [put]
    steps:
      - requests:
          - { attempt: 1, gets: hang up }
          - { attempt: 2, stamp: same, gets: { status: 413, code: value_too_large } }
        told: { code: value_too_large, maybeApplied: false }

  - name: a false condition settles the earlier attempts, but only with an ETag
    calls: [conditional put]
    steps:
      - requests:
          - { attempt: 1, gets: hang up }
          - attempt: 2
            stamp: same
            gets: { status: 412, code: precondition_failed, headers: { ETag: '"2"' } }
        told: { code: precondition_failed, maybeApplied: false }
      - requests:
          - { attempt: 1, gets: hang up }
          - { attempt: 2, stamp: same, gets: { status: 412, code: precondition_failed } }
        told: { code: precondition_failed, maybeApplied: true }

  - name: a get is never reported as applied
    calls: [get]
    steps:
      - always: { status: 502, body: <h1>Bad Gateway</h1> }
        atMost: 7
        told: { code: server_error, maybeApplied: false }

  - name: no answer of a proxy passes for a missing key or a value
    calls: [get]
    steps:
      - requests: [{ gets: { status: 404 } }]
        told: &invalid { code: invalid_response, maybeApplied: false }
      - { requests: [{ gets: { status: 404, body: '{"error": "no route"}' } }], told: *invalid }
      - { requests: [{ gets: { status: 200, body: <h1>Sign in</h1> } }], told: *invalid }
      - { requests: [{ gets: { status: 302, headers: { Location: /login } } }], told: *invalid }
      - requests: [{ gets: { status: 404, code: not_found } }]
        told: { code: not_found, maybeApplied: false }

  - name: nor does a response that was cut off
    calls: [get]
    steps:
      - requests: [{ gets: half }, { gets: ok }]

  - name: no answer of a proxy passes for a successful write
    steps:
      - requests: [{ attempt: 1, gets: { status: 307, headers: { Location: /login } } }]
        told: { code: invalid_response, maybeApplied: false }
      - requests: [{ attempt: 1, gets: { status: 200, body: <h1>Sign in</h1> } }]
        told: { code: invalid_response }

  # Rules 11 to 14: the application comes to no harm. real-nodes.ts has what a script cannot show.

  - name: calls beyond 64 wait in a queue, for longer than their timeout if necessary
    over: either
    timeoutMs: 6000
    calls: [get]
    steps:
      - { times: 448, atOnce: 448, atMostInFlight: 64, requests: [{ gets: ok, afterMs: 1000 }] }

  - name: a response over 64 MiB is refused, and not fetched again
    calls: [get]
    steps:
      - { requests: [{ gets: too much }], told: *invalid }
      - requests: [{ gets: ok }]

  - name: an endpoint without a scheme means https if the client has a CA
    tls: true
    address: HOST
    calls: [get]
    steps:
      - requests: [{ gets: ok }]

  - name: and http if it has none
    address: HOST
    calls: [get]
    steps:
      - requests: [{ gets: ok }]

  - name: an http endpoint together with a CA is refused
    over: either
    ca: true
    calls: [get]
    steps: &refusedEndpoint
      - { requests: [], told: { code: invalid_argument } }

  - { name: also in capitals, ca: true, address: "HTTP://HOST", calls: [get], steps: *refusedEndpoint }

  - { name: an empty CA is refused, ca: empty, address: HOST, calls: [get], steps: *refusedEndpoint }

  - name: an endpoint with a password is refused, and not quoted
    over: either
    address: http://shop:s3cret@HOST
    calls: [get]
    steps: *refusedEndpoint

  - { name: also without a user, address: "http://:s3cret@HOST", calls: [get], steps: *refusedEndpoint }
  - { name: also without a scheme, address: "shop:s3cret@HOST", calls: [get], steps: *refusedEndpoint }
  - {
      name: also with another scheme,
      address: "rediss://:s3cret@HOST",
      calls: [get],
      steps: *refusedEndpoint,
    }
  - { name: also in a query, address: "http://HOST?password=s3cret", calls: [get], steps: *refusedEndpoint }

  - name: also if a slash makes the password look like a port and a path
    over: either
    address: http://localhost:1/s3cret@HOST
    calls: [get]
    steps: *refusedEndpoint

  - name: also if a comma in the password splits the endpoint in two
    over: either
    ca: true
    address: http://localhost:1/s3cret,more@HOST
    calls: [get]
    steps: *refusedEndpoint

  - name: the error about a server that does not speak HTTP does not quote the request's credentials
    over: plain
    calls: [get]
    steps:
      - { always: garbage, told: { maybeApplied: false } }

# The order of the queue (rule 11). Each case has a new client, and a server that takes 500 ms for a put, so 64 calls in
# flight make 128 a second. Without a deadline, every put must succeed. The fields of a case are:
#
#   over             as above, but the default is "either"
#   window           the stream's (default: 1,024)
#   times            the number of puts. One starts `everyMs`, or whenever fewer than `atOnce` are pending.
#   deadlineMs       the application gives each put up after this long
#   atLeast          how many must succeed `withinMs` of their start (default: all)
#   atMostAbandoned  bounds the requests that the client resets or cancels (default: 0)
#   sharedEvery      one of this many puts writes the same key. These must arrive in order.
#   before           groups of other puts, which start first, 50 ms apart, and may fail. The server needs `takesMs` for each.

overload:
  - name: at twice the capacity, fresh calls overtake the others, which are served later
    times: 1280
    everyMs: 4
    withinMs: 1200
    atLeast: 320

  - name: calls that are about to be given up are not sent
    times: 1536
    everyMs: 4
    deadlineMs: 1500
    withinMs: 2000
    atLeast: 500
    atMostAbandoned: 48

  - name: callers in a loop starve no other caller
    times: 1280
    atOnce: 128
    withinMs: 6000

  - name: a fresh call does not overtake a write to its key
    times: 640
    everyMs: 4
    sharedEvery: 10
    withinMs: 20000

  - name: a late write is not passed over for a later one to its key
    times: 768
    everyMs: 4
    sharedEvery: 10
    deadlineMs: 1500
    withinMs: 2000
    atLeast: 250
    atMostAbandoned: 128

  - name: after a cancellation, free slots do not wait for a slow call to end
    over: both
    before: [{ times: 1, takesMs: 4000 }, { times: 63 }, { times: 1, deadlineMs: 400 }]
    times: 2
    everyMs: 150
    withinMs: 3000
    atMostAbandoned: 1

  - name: stale calls do not use up a window, and writes to a key keep their order in it
    over: stream
    window: 16
    times: 448
    everyMs: 8
    sharedEvery: 10
    deadlineMs: 1500
    withinMs: 2000
    atLeast: 80
    atMostAbandoned: 32

# The cases of the section "Routing". Each has a new process, whose client reads a binding with one endpoint. That serves a
# table of `members` scripted servers (default: 6), with three replicas. A member refuses a request for another cluster.
# Every call for a key must succeed. The other fields of a case are:
#
#   over      as above, but the default is "either"
#   zone      the endpoint's. With it, the members are spread over zone-0, zone-1 and zone-2.
#   key       the binding's key `routing` (default: "true"), or null if it has none
#   variable  DYNAMOKV_ROUTING
#   option    the client's option
#   proxy     the application passes the endpoint itself, and the binding has another one
#   also      with `proxy`, a second endpoint, in which PORT is the port of the first
#   password  the binding has a user and a password
#   warnings  how often the client must say that routing does not work
#
# The fields of a step are:
#
#   members        from now on, they respond with "ok", "slow", "hang up" or an error, or even to probes with "silence",
#                  or they are "closed"
#   table          from now on, it has these fields, or is "refused", or has "first owners down" or "unknown hosts"
#   timesOut       instead of the calls, makes a listing, while the endpoint answers nothing but requests for the table
#   gathers        the endpoint withholds its responses until this many requests are waiting there
#   waitMs         waits before the calls
#   call           the kind of its calls (default: put), each of which has its own key
#   settles        makes calls until 64 in a row reach only this server
#   times          instead, makes that many calls (default: 1), one after the other or `atOnce`
#   to             the servers that each of them must reach, in order. `attempt` is the number of the last request.
#   hotKey         the calls have the same key, and must begin at this many servers
#   endpointFails  the endpoint sheds this many requests of each call
#   atMostRouted, atMostConnections  bound the calls that begin at a member, and the connections that one has had at once

routing:
  - name: a plain call goes to the owner in the endpoint's zone, and a conditional one to the first owner
    over: both
    zone: zone-1
    steps:
      - { call: get, settles: owner in the zone }
      - { call: put, times: 20, to: [owner in the zone] }
      - { call: delete, times: 20, to: [owner in the zone] }
      - { call: consistent get, settles: first owner }
      - { call: conditional put, times: 20, to: [first owner] }

  - name: a hot key's gets use all of its owners, but its writes and consistent gets do not
    warnings: 0
    steps:
      - { call: get, settles: first owner }
      - { call: get, times: 8, hotKey: 1, to: [first owner] }
      - { call: get, times: 60, hotKey: 3 }
      - { call: put, times: 30, hotKey: 1, to: [first owner] }
      - { call: consistent get, times: 30, hotKey: 1, to: [first owner] }

  - name: they stay in the zone
    zone: zone-1
    steps:
      - { call: get, settles: owner in the zone }
      - { call: get, times: 60, hotKey: 1, to: [owner in the zone] }

  - name: without an owner in the zone, it goes to the first one that is reachable
    zone: elsewhere
    steps:
      - { table: first owners down, settles: second owner }

  - name: the option switches routing on, also for other endpoints than the binding's
    proxy: true
    option: true
    variable: "false"
    steps: [&routed { settles: first owner }]

  - name: so does the variable
    key: null
    variable: "true"
    steps: [*routed]

  - name: routing is off for a binding without the key
    key: null
    steps: &unrouted
      - { to: [endpoint] }
      - { waitMs: 300, times: 100, to: [endpoint] }

  - { name: or with other endpoints than the binding's, proxy: true, steps: *unrouted }
  - { name: or by the variable, variable: "false", steps: *unrouted }
  - { name: or by the option, option: false, steps: *unrouted }
  - { name: or if every member owns every key, members: 3, steps: *unrouted }
  - { name: or if a password would go to the members in the clear, password: true, steps: *unrouted }

  - name: members are not reached over http if any endpoint is https
    proxy: true
    option: true
    also: https://127.0.0.1:1
    steps: *unrouted

  - name: the table is fetched beside 64 calls in flight
    steps: [{ gathers: 65, call: get, times: 64, atOnce: true, to: [endpoint] }]

  - name: a table that is refused fails no call
    warnings: 1
    steps: [{ table: refused }, { waitMs: 300, times: 100, to: [endpoint] }]

  - name: nor does one that is malformed
    steps: [{ table: { owners: [[99, 98]] } }, { waitMs: 300, times: 100, to: [endpoint] }]

  - name: nor one whose addresses do not resolve
    warnings: 1
    steps: [{ table: unknown hosts }, { waitMs: 300, times: 100, to: [endpoint] }]

  - name: no call waits for members that have never responded
    warnings: 1
    steps: [{ members: silence }, { waitMs: 300, times: 100, to: [endpoint] }]

  - name: if all members fall silent, one call waits
    timeoutMs: 6000
    steps:
      - *routed
      - { members: silence, to: [first owner, endpoint], attempt: 2 }
      - { times: 100, to: [endpoint] }

  - name: a silent member leaves time for the endpoints, even if they have timed out before
    proxy: true
    option: true
    also: http://localhost:PORT
    timeoutMs: 4000
    steps:
      - *routed
      - { timesOut: true }
      - { members: silence, call: get }

  - name: members that refuse connections fail no call
    over: both
    steps: [*routed, { members: closed, times: 100, to: [endpoint] }]

  - name: a routed attempt that may have been applied counts as an attempt, but not as a retry
    over: both
    steps:
      - *routed
      - members: hang up
        endpointFails: 4
        to: [first owner, endpoint, endpoint, endpoint, endpoint, endpoint]
        attempt: 2

  - name: a member that has failed is avoided until the next table, and then used again
    steps:
      - *routed
      # Each member fails once, and once more if a table arrives meanwhile.
      - { members: *isolated, times: 100, attempt: 1, atMostRouted: 12 }
      - { members: ok, settles: first owner }

  - name: a member that is overloaded is not avoided
    steps: [*routed, { members: *overloaded, times: 30, to: [first owner, endpoint], attempt: 1 }]

  - name: a member that is not ready, or belongs to another cluster, costs a hop
    steps:
      - *routed
      - { members: { status: 421, code: misdirected_request }, to: [first owner, endpoint], attempt: 1 }

  - name: a table expires, and the next one may be another cluster's
    steps:
      - *routed
      - { table: { clusterId: second }, waitMs: 11000, to: [endpoint] }
      - *routed

  - name: a client opens two connections to each of 100 members
    over: plain
    members: 100
    steps:
      - *routed
      # One more may be on its way out, or be left over from a probe.
      - { members: slow, times: 1000, atOnce: true, atMostConnections: 3 }
