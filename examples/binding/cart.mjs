// Writes and reads a key from a pod that mounts a DynamoUser's Secret: node cart.mjs
import { DynamoClient } from "dynamokv";

const client = DynamoClient.fromBinding();
await client.put("carts-1", "ada", "apples");
console.log((await client.get("carts-1", "ada")).text());
client.close();
