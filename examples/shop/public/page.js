// The shop's page. It reloads the cart every second, which picks up changes from other devices.
const $ = (id) => document.getElementById(id);
const price = (cents) => `$${(cents / 100).toFixed(2)}`;

const products = await send("GET", "/api/products");
/** Undefined while nobody is logged in. */
let cart;
/** Shown until the next action, and until the cart can be read again, respectively. */
let actionError, readError;
/** Counts reads of the cart, so that a late response is discarded. */
let reads = 0,
  shownRead = 0;
/** While this is true, the buttons that take products out of the cart are disabled. */
let isShrinking = false;

$("login").addEventListener("submit", (event) => {
  event.preventDefault();
  void act("POST", "/api/login", { user: event.target.user.value });
});
$("logout").addEventListener("click", () => void act("POST", "/api/logout"));
$("checkout").addEventListener(
  "click",
  () => void shrinkCart("POST", "/api/checkout", { items: cart.items }),
);
// Only Add is meant to be clicked in quick succession. Other buttons give way to a different one after a click.
document.addEventListener(
  "click",
  (event) => {
    if (event.detail < 2 || event.target.closest("#products, #conflict")) return;
    event.preventDefault();
    event.stopPropagation();
  },
  { capture: true },
);
// The two requests normally reach different nodes, which update the cart concurrently.
$("conflict").addEventListener("click", () => {
  void act("POST", "/api/cart/tea");
  void act("POST", "/api/cart/honey");
});
void poll(refreshCart);
void poll(refreshCluster);

async function poll(refresh) {
  await refresh().catch(() => ($("error").textContent = "The shop is not running. Start it with make shop."));
  setTimeout(() => void poll(refresh), 1000);
}

async function send(method, path, body) {
  const headers = { "Content-Type": "application/json" };
  const response = await fetch(path, { method, headers, body: JSON.stringify(body), cache: "no-store" });
  const result = await response.json().catch(() => undefined);
  if (response.ok) return result;
  throw Object.assign(new Error(result?.error ?? response.statusText), { status: response.status });
}

async function act(method, path, body) {
  actionError = undefined;
  await send(method, path, body).catch((error) => (actionError = error.message));
  await refreshCart();
  await refreshCluster();
}

/** The next line moves up under the pointer, so its button waits until a repeated click has passed. */
async function shrinkCart(method, path, body) {
  isShrinking = true;
  renderCart();
  await act(method, path, body).finally(() =>
    setTimeout(() => {
      isShrinking = false;
      renderCart();
    }, 700),
  );
}

async function refreshCart() {
  const read = ++reads;
  try {
    const current = await send("GET", "/api/cart");
    if (read < shownRead) return;
    cart = current;
    readError = undefined;
  } catch (error) {
    if (error.status === undefined) throw error;
    if (read < shownRead) return;
    if (error.status === 401) cart = undefined;
    readError = error.status === 401 ? undefined : error.message;
  }
  shownRead = read;
  renderCart();
}

function renderCart() {
  $("error").textContent = actionError ?? readError ?? "";
  $("login").hidden = cart !== undefined;
  $("cart").hidden = $("conflict").disabled = cart === undefined;
  render("products", products.map(productCard));
  if (cart === undefined) return;
  const groups = products
    .map((product) => ({ ...product, quantity: cart.items[product.id] }))
    .filter(({ quantity }) => quantity > 0);
  const total = groups.reduce((sum, { cents, quantity }) => sum + cents * quantity, 0);
  $("owner").textContent = `${cart.user}'s cart`;
  $("total").textContent = total > 0 ? `Total ${price(total)}` : "Your cart is empty.";
  $("checkout").disabled = total === 0 || isShrinking;
  render("lines", groups.map(cartLine));
}

async function refreshCluster() {
  render("nodes", (await send("GET", "/demo/nodes")).map(nodeCard));
  render("requests", (await send("GET", "/demo/requests")).map(requestRow));
}

function productCard({ id, name, icon, cents }) {
  return element("li", "card", [
    element("span", "icon", [icon]),
    element("div", "", [element("strong", "", [name]), element("p", "", [price(cents)])]),
    button("Add", name, cart !== undefined, () => act("POST", `/api/cart/${id}`)),
  ]);
}

function cartLine({ id, name, icon, cents, quantity }) {
  return element("li", "", [
    element("span", "", [`${icon} ${name} × ${quantity}`]),
    element("span", "", [price(cents * quantity)]),
    button("Remove", name, !isShrinking, () => shrinkCart("DELETE", `/api/cart/${id}`)),
  ]);
}

function nodeCard({ name, state, hints }) {
  const [label, command] = ["Up", "Stopping"].includes(state) ? ["Stop", "stop"] : ["Start", "start"];
  const note =
    hints > 0 ? `${hints} ${hints === 1 ? "key" : "keys"} to hand off` : state === "Up" ? "Serving" : "";
  return element("li", `card ${state}`, [
    element("div", "row", [element("strong", "", [name]), element("span", "state", [state])]),
    element("p", "", [note]),
    button(label, name, ["Up", "Down"].includes(state), () => act("POST", `/demo/nodes/${name}/${command}`)),
  ]);
}

function requestRow({ notice, request, status, steps, ms, count }) {
  if (notice) return element("tr", "", [Object.assign(element("td", "notice", [notice]), { colSpan: 3 })]);
  const chips = steps.map(({ text, outcome }) => element("span", `step ${outcome}`, [text]));
  return element("tr", "", [
    element("td", "", [
      element("code", "", [request]),
      element("small", "", [count > 1 ? ` ×${count}` : ""]),
    ]),
    element("td", "", chips),
    element("td", "", [
      element("b", status < 400 ? "ok" : "failed", [status]),
      element("small", "", [` ${ms} ms`]),
    ]),
  ]);
}

function button(label, subject, isEnabled, onclick) {
  const properties = { ariaLabel: `${label} ${subject}`, disabled: !isEnabled, onclick };
  return Object.assign(element("button", "", [label]), properties);
}

/** Strings become text nodes, so stored values cannot inject HTML. */
function element(tag, className, children) {
  const created = Object.assign(document.createElement(tag), { className });
  created.append(...children);
  return created;
}

/** Leaves unchanged elements in place, so that they keep the focus and do not miss a click. */
function render(id, children) {
  const previous = [...$(id).children];
  for (const [i, child] of children.entries()) {
    if (previous[i] === undefined) $(id).append(child);
    else if (!previous[i].isEqualNode(child)) previous[i].replaceWith(child);
  }
  for (const surplus of previous.slice(children.length)) surplus.remove();
}
