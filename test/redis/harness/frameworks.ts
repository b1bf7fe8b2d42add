/** Applications that are configured verbatim from the examples on the how-to page. */
import { type Command, INSTALLED, readExample, PYTHON } from "./programs.ts";

const DIRECTORY = "test/redis/applications";

function python(file: string, heading: string): Command {
  return {
    argv: [PYTHON, `${DIRECTORY}/${file}`],
    env: { EXAMPLE: readExample("Python") + readExample(heading) },
  };
}

function node(heading: string, rest: string): Command {
  return { argv: [process.execPath, "--input-type=module", "--eval", readExample(heading) + rest] };
}

/** Servers with the routes /login/USER, /name, /visit and /logout. */
export const SHOPS = {
  Express: node("Express", `import { serveShop } from "./${DIRECTORY}/express-shop.ts"; serveShop(app);`),
  Django: python("django_shop.py", "Django"),
  "django-redis": python("django_shop.py", "django-redis"),
  Flask: python("flask_shop.py", "Flask"),
};

/**
 * Has the same routes, but is not among the shops that race with logouts: Spring Session writes on every
 * request, which can recreate a deleted session on any Redis server.
 */
export const SPRING_SHOP: Command = {
  argv: [
    "java",
    "-cp",
    `${INSTALLED}/spring/jars/*:${INSTALLED}/spring/classes`,
    "shop.SpringShop",
    "--server.address=127.0.0.1",
    "--server.port=${PORT}",
    `--${readExample("Spring Session").trim()}`,
  ],
};

const laravelSettings = readExample("Laravel").trim().split("\n");

/** Programs that take the argument `use` or `clear`. */
export const CACHES = {
  Django: SHOPS.Django,
  Rails: {
    argv: ["ruby", `${DIRECTORY}/rails_shop.rb`],
    env: { EXAMPLE: readExample("Rails"), RAILS_ENV: "production" },
  },
  Laravel: { argv: ["env", ...laravelSettings, "php", `${DIRECTORY}/laravel_shop.php`] },
} satisfies Record<string, Command>;

/** Older versions of the adapter keep the names of all keys in one set, and do not clear those that it cannot hold. */
export const MANY_CACHED_KEYS = node(
  "Nest, cache-manager and Keyv",
  `for (let i = 0; i < 21; i++)
     await Promise.all(Array.from({ length: 100 }, (_, n) => cache.set(i + "-" + n, "old", 1_000)));
   await cache.set("tea", "green");
   const before = await cache.get("tea");
   await cache.clear();
   console.log(before, (await cache.get("tea")) ?? "gone");
   await cache.disconnect();`,
);

export const CACHE_MANAGER = node(
  "Nest, cache-manager and Keyv",
  `await cache.mset([{ key: "tea", value: "green" }, { key: "jam", value: "red" }]);
   await cache.del("jam");
   console.log(await cache.get("tea"), (await cache.get("jam")) ?? "gone");
   await cache.disconnect();`,
);
