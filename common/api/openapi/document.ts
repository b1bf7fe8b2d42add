import type { TSchema } from "typebox";

/** Builds an OpenAPI document from the operations of a port and the schemas in this directory. */
export interface Api {
  readonly title: string;
  readonly description: string;
  /** Whether the port authenticates users. A cluster may additionally allow anonymous access. */
  readonly hasUsers?: boolean;
  readonly paths: Readonly<Record<string, Readonly<Record<string, Operation>>>>;
}

export interface Operation {
  readonly operationId: string;
  readonly summary: string;
  readonly description?: string;
  readonly parameters?: readonly Parameter[];
  readonly requestBody?: { readonly required: true; readonly content: Content };
  /** By HTTP status. Any other response is an error. */
  readonly responses: Readonly<Record<string, OperationResponse>>;
  /** The error codes that are specific to this operation, by HTTP status. */
  readonly errors?: Readonly<Record<number, string | Omit<OperationResponse, "content">>>;
  /** Whether the operation requires an administrator or the admin token. */
  readonly needsToken?: boolean;
}

export interface Parameter {
  readonly name: string;
  readonly in: "path" | "query" | "header";
  readonly required?: boolean;
  readonly description: string;
  readonly schema: TSchema;
}

export interface OperationResponse {
  readonly description: string;
  readonly headers?: Readonly<Record<string, { readonly description: string; readonly schema: TSchema }>>;
  readonly content?: Content;
}

/** By media type. */
export type Content = Readonly<Record<string, { readonly schema: TSchema }>>;

export const json = (schema: TSchema): Content => ({ "application/json": { schema } });

/** `error` is the schema of every response that an operation does not list. */
export function openApiDocument(
  { title, description, hasUsers = false, paths }: Api,
  error: TSchema,
): object {
  const schemas: Record<string, unknown> = {};
  const errorResponse: OperationResponse = {
    description: "An error. `code` is machine-readable.",
    content: json(error),
  };
  const toOpenApiOperation = ({
    needsToken = false,
    responses,
    errors = {},
    ...operation
  }: Operation): object => ({
    ...operation,
    ...(needsToken ? { security: [{ administrator: [] }, { token: [] }] } : {}),
    responses: {
      ...responses,
      ...Object.fromEntries(
        Object.entries(errors).map(([status, each]) => [
          status,
          { ...errorResponse, ...(typeof each === "string" ? { description: each } : each) },
        ]),
      ),
      "4XX": errorResponse,
      "5XX": errorResponse,
    },
  });
  const anyNeedsToken = Object.values(paths).some((path) =>
    Object.values(path).some((operation) => operation.needsToken),
  );
  const schemes = {
    ...(anyNeedsToken ? { administrator: ADMINISTRATOR, token: TOKEN } : {}),
    ...(hasUsers ? { user: USER } : {}),
  };
  const operations = Object.entries(paths).map(([path, methods]) => [
    path,
    Object.fromEntries(
      Object.entries(methods).map(([method, operation]) => [method, toOpenApiOperation(operation)]),
    ),
  ]);
  return {
    openapi: "3.1.0",
    info: { title, description, version: "1", license: { name: "Apache-2.0", identifier: "Apache-2.0" } },
    // The node that serves the document.
    servers: [{ url: "/" }],
    security: hasUsers ? [{ user: [] }, {}] : [],
    paths: extractSchemas(Object.fromEntries(operations), schemas),
    components: { schemas, ...(Object.keys(schemes).length === 0 ? {} : { securitySchemes: schemes }) },
  };
}

const ADMINISTRATOR = {
  type: "http",
  scheme: "basic",
  description: "The name and password of a user with an admin permission. See docs/users.md.",
};

const TOKEN = {
  type: "http",
  scheme: "bearer",
  description: "The admin token, derived from the cluster secret. See docs/http.md.",
};

const USER = {
  type: "http",
  scheme: "basic",
  description: "The name and password of a cluster user. See docs/users.md.",
};

/**
 * Moves each titled schema into `schemas` and replaces it with a `$ref`, so that generated clients get named
 * types, and gives each number a format.
 */
function extractSchemas(value: unknown, schemas: Record<string, unknown>): unknown {
  if (Array.isArray(value)) return value.map((item) => extractSchemas(item, schemas));
  if (typeof value !== "object" || value === null) return value;
  const fields = Object.fromEntries(
    Object.entries(value).map(([name, field]) => [name, extractSchemas(field, schemas)]),
  );
  if (fields["type"] === "integer" || fields["type"] === "number") fields["format"] ??= formatOf(fields);
  const { title } = fields;
  if (typeof title !== "string") return fields;
  schemas[title] ??= fields;
  return { $ref: `#/components/schemas/${title}` };
}

/** Without a format, generators choose 32 bits, which fit neither a time in milliseconds nor a size in bytes. */
function formatOf({ type, minimum = -Infinity, maximum = Infinity }: Record<string, unknown>): string {
  if (type === "number") return "double";
  return Number(minimum) >= -(2 ** 31) && Number(maximum) < 2 ** 31 ? "int32" : "int64";
}
