// Puts and gets in a pod that has the Secret of its user: node cart.mjs
import { DynamoClient } from "dynamokv";

const client = DynamoClient.fromBinding();
await client.put(await client.get("carts-1", "ada"), "apples");
console.log((await client.get("carts-1", "ada")).text());
client.close();
