import type { TSchema } from "typebox";

/** An OpenAPI document, made from the operations of a port and the schemas of this folder. */
export interface Api {
  readonly title: string;
  readonly description: string;
  /** Whether the port has users. A cluster may also let clients in without. */
  readonly hasUsers?: boolean;
  readonly paths: Readonly<Record<string, Readonly<Record<string, Operation>>>>;
}

export interface Operation {
  readonly operationId: string;
  readonly summary: string;
  readonly description?: string;
  readonly parameters?: readonly Parameter[];
  readonly requestBody?: { readonly required: true; readonly content: Content };
  /** By status. Every other answer is an error. */
  readonly responses: Readonly<Record<string, Answer>>;
  /** Whether a request needs the admin token. */
  readonly needsToken?: boolean;
}

export interface Parameter {
  readonly name: string;
  readonly in: "path" | "query" | "header";
  readonly required?: boolean;
  readonly description: string;
  readonly schema: TSchema;
}

export interface Answer {
  readonly description: string;
  readonly headers?: Readonly<Record<string, { readonly description: string; readonly schema: TSchema }>>;
  readonly content?: Content;
}

/** By media type. */
export type Content = Readonly<Record<string, { readonly schema: TSchema }>>;

export const json = (schema: TSchema): Content => ({ "application/json": { schema } });

/** `error` is the schema of every answer that an operation does not name. */
export function openApiDocument(
  { title, description, hasUsers = false, paths }: Api,
  error: TSchema,
): object {
  const schemas: Record<string, unknown> = {};
  const failed: Answer = { description: "An error. `code` is for programs.", content: json(error) };
  const operationOf = ({ needsToken = false, responses, ...operation }: Operation): object => ({
    ...operation,
    ...(needsToken ? { security: [{ token: [] }] } : {}),
    responses: { ...responses, "4XX": failed, "5XX": failed },
  });
  const needToken = Object.values(paths).some((path) => Object.values(path).some((one) => one.needsToken));
  const schemes = { ...(needToken ? { token: TOKEN } : {}), ...(hasUsers ? { user: USER } : {}) };
  const operations = Object.entries(paths).map(([path, methods]) => [
    path,
    Object.fromEntries(Object.entries(methods).map(([method, one]) => [method, operationOf(one)])),
  ]);
  return {
    openapi: "3.1.0",
    info: { title, description, version: "1", license: { name: "Apache-2.0", identifier: "Apache-2.0" } },
    // The node that serves the document.
    servers: [{ url: "/" }],
    security: hasUsers ? [{ user: [] }, {}] : [],
    paths: withReferences(Object.fromEntries(operations), schemas),
    components: { schemas, ...(Object.keys(schemes).length === 0 ? {} : { securitySchemes: schemes }) },
  };
}

const TOKEN = {
  type: "http",
  scheme: "bearer",
  description: "Made from the cluster secret: see docs/reference/http-api.md.",
};

const USER = {
  type: "http",
  scheme: "basic",
  description: "A user of the cluster: see docs/how-to/users.md.",
};

/** Moves each schema with a title into `schemas`, and refers to it. So generated programs can name it. */
function withReferences(value: unknown, schemas: Record<string, unknown>): unknown {
  if (Array.isArray(value)) return value.map((item) => withReferences(item, schemas));
  if (typeof value !== "object" || value === null) return value;
  const fields = Object.fromEntries(
    Object.entries(value).map(([name, field]) => [name, withReferences(field, schemas)]),
  );
  const { title } = fields;
  if (typeof title !== "string") return fields;
  schemas[title] ??= fields;
  return { $ref: `#/components/schemas/${title}` };
}
