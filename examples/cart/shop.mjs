// Changes a cart: node shop.mjs CART [+ITEM | -ITEM | pay]…
import { randomUUID } from "node:crypto";
import process from "node:process";
import { DynamoClient } from "dynamokv";

const DAY_MS = 86_400_000;
const nodes = "http://127.0.0.1:8081,http://127.0.0.1:8082,http://127.0.0.1:8083";
const client = new DynamoClient({ endpoints: (process.env.DYNAMOKV_ENDPOINTS ?? nodes).split(",") });
const [name, ...changes] = process.argv.slice(2);

// A cart is { lines: { id: item }, removed: { id: time } }. Removals are recorded for a day, so that merging
// with an older sibling does not bring the item back.
function merge(siblings) {
  const cart = { lines: {}, removed: {} };
  for (const version of siblings.map((sibling) => sibling.json())) {
    if (version?.lines === undefined || version.removed === undefined)
      throw new Error(`${name} is not a cart; inspect it with \`dynamokv get shop ${name}\``);
    Object.assign(cart.lines, version.lines);
    Object.assign(cart.removed, version.removed);
  }
  for (const [id, time] of Object.entries(cart.removed)) {
    delete cart.lines[id];
    if (time < Date.now() - DAY_MS) delete cart.removed[id];
  }
  return cart;
}

async function remove(ids) {
  await client.update("shop", name, (siblings) => {
    const cart = merge(siblings);
    for (const id of ids) cart.removed[id] = Date.now();
    return cart;
  });
}

const readLines = async () => Object.entries(merge((await client.get("shop", name)).siblings).lines);

for (const change of changes) {
  if (change === "pay") {
    const paid = await readLines();
    // Charge here, outside `update`, whose callback may run several times.
    await remove(paid.map(([id]) => id));
  } else if (change.startsWith("-")) {
    await remove((await readLines()).flatMap(([id, item]) => (item === change.slice(1) ? [id] : [])));
  } else {
    const id = randomUUID();
    await client.update("shop", name, (siblings) => {
      const cart = merge(siblings);
      cart.lines[id] = change.slice(1);
      return cart;
    });
  }
}
const items = (await readLines()).map(([, item]) => item);
console.log(items.sort((a, b) => a.localeCompare(b)).join(" "));
