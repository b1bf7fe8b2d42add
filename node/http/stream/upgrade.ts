import type { IncomingMessage, Server } from "node:http";
import { WebSocketServer } from "ws";
import { MAX_MESSAGE_BYTES, STREAM_PATH, STREAM_PROTOCOL } from "../../../common/api/stream.ts";
import type { Principal } from "../../core/auth/acl.ts";
import { rejectConnection, takeFromParser } from "../connections.ts";
import { HttpError } from "../errors.ts";
import { connectionState, hasBody, LINGER_MS } from "../request.ts";
import { Stream, type StreamDeps } from "./stream.ts";

interface UpgradeDeps extends StreamDeps {
  /** Applies the checks that every request on the port gets. Throws HttpError. */
  readonly authenticate: (upgrade: IncomingMessage) => Principal;
  /** Whether clients should move to other nodes. */
  readonly isLeaving: () => boolean;
}

/** Opens a stream for each request that the server upgrades. Create the server with `isStreamUpgrade`. */
export function acceptStreams(server: Server, deps: UpgradeDeps): void {
  const options = {
    maxPayload: MAX_MESSAGE_BYTES,
    closeTimeout: LINGER_MS,
    maxFragments: 1_024,
    maxBufferedChunks: 1_024,
  };
  const handshakes = new WebSocketServer({
    ...options,
    noServer: true,
    clientTracking: false,
    handleProtocols: () => STREAM_PROTOCOL,
  });
  handshakes.on("wsClientError", ({ message }, socket) =>
    rejectConnection(socket, new HttpError(400, "invalid_request", `invalid WebSocket upgrade: ${message}`)),
  );
  server.on("upgrade", (upgrade, _socket, head) => {
    const { socket } = upgrade;
    const connection = connectionState(socket);
    takeFromParser(socket);
    connection.lastActiveMs = performance.now();
    let user: string;
    try {
      user = checkUpgrade(upgrade, deps).name;
    } catch (error) {
      if (!(error instanceof HttpError)) throw error;
      if (error.code === "unauthenticated" || error.code === "forbidden") deps.observer.denied(error.code);
      return rejectConnection(socket, error);
    }
    handshakes.handleUpgrade(upgrade, socket, head, (webSocket) => {
      connection.stream = new Stream(webSocket, upgrade, user, deps);
    });
  });
}

/**
 * Any other request with an Upgrade header remains a plain request. So does one behind an unsent response, which frames
 * could not follow.
 */
export function isStreamUpgrade(request: IncomingMessage): boolean {
  const { last, isClosing } = connectionState(request.socket);
  const isNext = !isClosing && (last === undefined || last.response.writableFinished);
  const { method, url, headers } = request;
  return (
    isNext &&
    method === "GET" &&
    url === STREAM_PATH &&
    headers.upgrade?.toLowerCase() === "websocket" &&
    !hasBody(request)
  );
}

/** @throws HttpError */
function checkUpgrade(upgrade: IncomingMessage, { authenticate, isLeaving }: UpgradeDeps): Principal {
  const {
    origin,
    "sec-websocket-origin": oldOrigin,
    "sec-websocket-protocol": protocols = "",
  } = upgrade.headers;
  // Browsers apply no CORS to WebSockets, so any page could use a local node. But a page cannot omit its origin.
  if ((origin ?? oldOrigin) !== undefined)
    throw new HttpError(
      403,
      "forbidden",
      "a web page cannot open a stream: the upgrade must have no Origin header",
    );
  const principal = authenticate(upgrade);
  if (!protocols.split(",").some((each) => each.trim() === STREAM_PROTOCOL))
    throw new HttpError(
      400,
      "invalid_request",
      `a stream requires the WebSocket subprotocol ${STREAM_PROTOCOL}`,
    );
  if (isLeaving())
    throw new HttpError(
      503,
      "overloaded",
      "this node opens no streams now: send plain requests, or use another node",
    );
  return principal;
}
