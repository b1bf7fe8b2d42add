/** An Express shop. The example from the how-to page creates the application and its session middleware. */
import type { Express } from "express";
import type { Session } from "express-session";

type ShopSession = Session & { user?: string; visits?: number };

export function serveShop(app: Express): void {
  app.get("/login/:user", (request, response, next) => {
    (request.session as ShopSession).user = request.params.user;
    // Save explicitly; otherwise the response would be sent before it is known whether the session was
    // stored.
    request.session.save((error) => (error ? next(error) : response.end()));
  });
  app.get("/name", (request, response) => response.end((request.session as ShopSession).user ?? "nobody"));
  app.get("/visit", (request, response, next) => {
    const session: ShopSession = request.session;
    session.visits = (session.visits ?? 0) + 1;
    session.save((error) => (error ? next(error) : response.end(`${session.user} ${session.visits}`)));
  });
  app.get("/logout", (request, response, next) => {
    request.session.destroy((error) => (error ? next(error) : response.end()));
  });
  app.listen(Number(process.env["PORT"]), "127.0.0.1");
}
