import { API_GROUP, API_VERSION, KIND, specSchema } from "../api/v1beta1/cluster.ts";
import { restoreSpecSchema, restoreStatusSchema } from "../api/v1beta1/backup.ts";
import { BUCKET_KIND, bucketSpecSchema, bucketStatusSchema } from "../api/v1beta1/bucket.ts";
import { RESTORE_KIND } from "../api/v1beta1/restore.ts";
import type { Schema } from "../api/v1beta1/schema-type.ts";
import { statusSchema } from "../api/v1beta1/status-schema.ts";
import { USER_KIND, userSpecSchema, userStatusSchema } from "../api/v1beta1/user.ts";
import type { Clock } from "../clock.ts";
import { type ApiConnection, isNotFound } from "./api-connection.ts";

/**
 * Detects CRDs that are missing or older than the operator. The API server would drop the fields that such a
 * CRD lacks and omit their defaults, so the operator would act on a spec that nobody wrote. A newer CRD is
 * accepted, because several operators may share one.
 *
 * The schemas come from the API server's OpenAPI document, which every ServiceAccount may read. The operator
 * has no permissions on CRDs.
 */

export interface CrdCheckOptions {
  readonly api: ApiConnection;
  /** Called when `problem` changes. */
  readonly onChange: () => void;
  readonly onError: (message: string) => void;
  readonly clock: Clock;
}

export const OPENAPI_PATH = `/openapi/v3/apis/${API_GROUP}/${API_VERSION}`;
const INTERVAL_MS = 30_000;
/** The document lags a new CRD by a moment, and `helm upgrade --wait` is waiting. */
const PROBLEM_INTERVAL_MS = 2_000;
const MAX_LISTED_FIELDS = 3;

const EXPECTED: Readonly<Record<string, Schema>> = {
  [KIND]: { properties: { spec: specSchema, status: statusSchema } },
  [USER_KIND]: { properties: { spec: userSpecSchema, status: userStatusSchema } },
  [BUCKET_KIND]: { properties: { spec: bucketSpecSchema, status: bucketStatusSchema } },
  [RESTORE_KIND]: { properties: { spec: restoreSpecSchema, status: restoreStatusSchema } },
};

interface OpenApiDocument {
  readonly components?: { readonly schemas?: Readonly<Record<string, Schema>> };
}

export class CrdCheck {
  readonly #options: CrdCheckOptions;
  #problem: string | undefined;
  #cancel: (() => void) | undefined;
  #isStopped = false;

  constructor(options: CrdCheckOptions) {
    this.#options = options;
  }

  /** What is wrong with the CRDs and how to fix it. Undefined if nothing is known to be wrong. */
  get problem(): string | undefined {
    return this.#problem;
  }

  /** Resolves after the first check, and repeats it until `stop`. Never rejects. */
  async start(): Promise<void> {
    const { api, clock, onChange, onError } = this.#options;
    try {
      const document = await api
        .json<OpenApiDocument>({ method: "GET", path: OPENAPI_PATH })
        .catch((error: unknown) => {
          if (isNotFound(error)) return {};
          throw error;
        });
      const previous = this.#problem;
      this.#problem = findProblem(document);
      if (this.#problem !== previous) onChange();
    } catch (error) {
      onError(`failed to check the CRDs: ${String(error)}`);
    }
    const delayMs = this.#problem === undefined ? INTERVAL_MS : PROBLEM_INTERVAL_MS;
    if (!this.#isStopped) this.#cancel = clock.after(delayMs, () => void this.start());
  }

  stop(): void {
    this.#isStopped = true;
    this.#cancel?.();
  }
}

function findProblem({ components }: OpenApiDocument): string | undefined {
  const problems = Object.entries(EXPECTED).flatMap(([kind, expected]) => {
    const served =
      components?.schemas?.[`${API_GROUP.split(".").toReversed().join(".")}.${API_VERSION}.${kind}`];
    if (served === undefined) return [`the CRD of ${kind} is not installed`];
    const missing = findMissingFields(expected, served, "");
    if (missing.length === 0) return [];
    const listed = missing.slice(0, MAX_LISTED_FIELDS).join(", ");
    const rest = missing.length > MAX_LISTED_FIELDS ? ` and ${missing.length - MAX_LISTED_FIELDS} more` : "";
    return [`the CRD of ${kind} is older than the operator and lacks ${listed}${rest}`];
  });
  if (problems.length === 0) return undefined;
  return (
    `${problems.join("; ")}. The operator changes nothing until the CRDs of its version are installed: upgrade ` +
    "the Helm release that has crds.install=true, or if there is none, run " +
    "`kubectl apply --server-side --force-conflicts -f crds/`"
  );
}

/** The paths of the fields and enum values that `served` lacks. */
function findMissingFields(expected: Schema, served: Schema | undefined, path: string): readonly string[] {
  if (served === undefined) return [path];
  const values = (expected.enum ?? []).filter((value) => served.enum?.includes(value) === false);
  return [
    ...values.map((value) => `${path}=${value}`),
    ...(expected.items === undefined ? [] : findMissingFields(expected.items, served.items, path)),
    ...Object.entries(expected.properties ?? {}).flatMap(([name, field]) =>
      findMissingFields(field, served.properties?.[name], path === "" ? name : `${path}.${name}`),
    ),
  ];
}
