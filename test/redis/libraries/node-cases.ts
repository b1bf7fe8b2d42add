/** Sends each input line as a command, with tab-separated arguments, and prints one line per reply. */
import { text } from "node:stream/consumers";
import { Redis } from "ioredis";
import { createClient } from "redis";

const url = process.env["REDIS_URL"]!;
const client = process.argv[2] === "ioredis" ? new Redis(url) : await createClient({ url }).connect();
for (const line of (await text(process.stdin)).split("\n").slice(0, -1)) {
  const [command = "", ...args] = line.split("\t");
  const reply: Promise<unknown> =
    client instanceof Redis ? client.call(command, ...args) : client.sendCommand([command, ...args]);
  console.log(
    await reply.then(
      (value) => JSON.stringify(value),
      (error: Error) => `error ${error.message}`,
    ),
  );
}
if (client instanceof Redis) client.disconnect();
else client.destroy();
