import type { Express } from "express";
import { Access } from "../../../../../node/core/auth/acl.ts";
import { AdminAuth } from "../../../../../node/http/admin/auth.ts";
import { createHandlers, type HandlerDeps } from "../../../../../node/http/admin/handlers.ts";
import { serveRoutes } from "../../../../../node/http/admin/router.ts";
import { addErrorHandlers, createApp } from "../../../../../node/http/express.ts";
import { Authenticator } from "../../../../../node/server/authenticator.ts";

/** Authentication for the admin port of a cluster with this secret and no users. */
function adminAuth(secret: Uint8Array): AdminAuth {
  const authenticator = new Authenticator({
    access: () => new Access({ anonymous: "none", users: {} }),
    clusterKeys: () => [secret],
    nowMs: () => Date.now(),
    observer: { recordAnonymousAccess: () => {} },
    audit: { authenticationFailed: () => {} },
  });
  return new AdminAuth(() => [secret], authenticator);
}

/** The admin API of such a cluster. Only the routes that need no more than `deps` work. */
export function adminApp(secret: Uint8Array, deps: Partial<HandlerDeps>): Express {
  const app = createApp(() => true);
  const auth = adminAuth(secret);
  const ring = () => deps.status?.ring();
  const handlers = createHandlers(deps as HandlerDeps, auth);
  app.use(auth.protectApi, serveRoutes(handlers, { auth, ring, forward: () => Promise.resolve({}) }));
  addErrorHandlers(app, () => {});
  return app;
}
