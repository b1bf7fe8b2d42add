// Adds items to a cart: node cart.mjs CART ITEM…
import process from "node:process";
import { DynamoClient } from "dynamokv";

const nodes = "http://127.0.0.1:8081,http://127.0.0.1:8082,http://127.0.0.1:8083";
const client = new DynamoClient({ endpoints: (process.env.DYNAMOKV_ENDPOINTS ?? nodes).split(",") });
const [cart, ...items] = process.argv.slice(2);

// The callback receives the key's siblings: none for a new cart, several after concurrent writes.
const entry = await client.update("carts", cart, (siblings) => {
  if (siblings.length > 1) console.error(`merging ${siblings.length} versions of the cart`);
  const all = siblings.flatMap((sibling) => sibling.json());
  return [...new Set([...all, ...items])].sort((a, b) => a.localeCompare(b));
});
console.log(entry.json().join(" "));
