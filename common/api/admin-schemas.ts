import * as admin from "./admin.ts";
import * as auth from "./auth.ts";
import * as cluster from "./cluster.ts";
import * as replicas from "./replicas.ts";
import * as ring from "./ring.ts";
import * as sizes from "./sizes.ts";
import * as top from "./top.ts";

export type Schemas = typeof admin &
  typeof auth &
  typeof cluster &
  typeof replicas &
  typeof ring &
  typeof sizes &
  typeof top;

/** Every schema that a route of the admin API can name (routes.ts). */
export const SCHEMAS: Schemas = { ...admin, ...auth, ...cluster, ...replicas, ...ring, ...sizes, ...top };
