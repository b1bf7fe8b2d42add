// The shop's HTTP API. It keeps no state of its own, so any number of copies can serve the same users.
import { DynamoError } from "dynamokv";
import express from "express";
import { Carts } from "./cart.js";
import { Sessions } from "./sessions.js";

const PRODUCTS = [
  { id: "apples", name: "Apples", icon: "🍎", cents: 240 },
  { id: "bread", name: "Bread", icon: "🥖", cents: 320 },
  { id: "cheese", name: "Cheese", icon: "🧀", cents: 560 },
  { id: "honey", name: "Honey", icon: "🍯", cents: 750 },
  { id: "milk", name: "Milk", icon: "🥛", cents: 130 },
  { id: "tea", name: "Tea", icon: "🍵", cents: 410 },
];

export function shopRoutes(client) {
  const sessions = new Sessions(client);
  const carts = new Carts(client);
  // A checkout sends the whole cart, which can exceed the default of 100 kB.
  const routes = express.Router().use(express.json({ limit: "2mb" }));

  routes.get("/products", (req, res) => res.json(PRODUCTS));

  routes.post("/login", async (req, res) => {
    // Keyboards encode an accent in different ways, and all of them must lead to the same cart.
    const user = typeof req.body?.user === "string" ? req.body.user.trim().normalize() : "";
    if (!/^[^\p{Control}\p{Surrogate}]{1,32}$/u.test(user))
      return res.status(400).json({ error: "A name has 1 to 32 characters." });
    // A real shop checks the password here, and sets `secure` on the cookie.
    res.cookie("shop_session", await sessions.start(user), { httpOnly: true, sameSite: "strict" });
    res.sendStatus(204);
  });

  routes.post("/logout", async (req, res) => {
    await sessions.end(tokenOf(req));
    res.clearCookie("shop_session").sendStatus(204);
  });

  // The remaining routes require a session.
  routes.use(async (req, res, next) => {
    req.user = await sessions.resume(tokenOf(req));
    if (req.user === undefined) return res.status(401).json({ error: "Please log in." });
    next();
  });

  routes.get("/cart", async (req, res) => {
    res.json({ user: req.user, items: await carts.read(req.user) });
  });

  routes.post("/cart/:product", async (req, res) => {
    const { product } = req.params;
    if (!PRODUCTS.some(({ id }) => id === product))
      return res.status(404).json({ error: "No such product." });
    await carts.add(req.user, product);
    res.sendStatus(204);
  });

  routes.delete("/cart/:product", async (req, res) => {
    await carts.remove(req.user, req.params.product);
    res.sendStatus(204);
  });

  routes.post("/checkout", async (req, res) => {
    const items = req.body?.items;
    const quantities = items instanceof Object ? Object.values(items) : [];
    if (quantities.length === 0 || !quantities.every((each) => Number.isSafeInteger(each) && each > 0))
      return res.status(400).json({ error: "Send the items of the cart." });
    // A real shop charges here, with an idempotency key, because two devices may order at once.
    await carts.checkOut(req.user, items);
    res.sendStatus(204);
  });

  routes.use((error, req, res, next) => {
    if (error instanceof DynamoError && error.status === 400)
      return res.status(400).json({ error: "The request is not valid. Please reload the page." });
    if (error.code === "outcome_unknown")
      return res.status(409).json({ error: "Your cart may have changed. Please reload the page." });
    if (!(error instanceof DynamoError && error.retriable)) return next(error);
    // The client has already tried the other nodes, so too few of them are available.
    const advice = error.maybeApplied ? "Your change may have been saved anyway." : "Please try again.";
    res.status(503).json({ error: `Too few nodes are available. ${advice}` });
  });

  return routes;
}

function tokenOf(req) {
  return /(?:^|; )shop_session=(\w+)/.exec(req.get("Cookie"))?.[1] ?? "";
}
