/**
 * undici ships types only for its main entry point. These files are private, and any release may move them, so
 * package.json pins undici exactly.
 */
declare module "undici/lib/dispatcher/pool.js" {
  import { Pool } from "undici";
  export = Pool;
}

declare module "undici/lib/core/connect.js" {
  import { buildConnector } from "undici";
  export = buildConnector;
}
