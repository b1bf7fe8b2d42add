import { Errors } from "typebox/schema";
import { BINARY_SIBLINGS_TYPE, SIBLINGS_TYPE } from "../../../common/api/http.ts";

/** An HTTP response, with the method and target of its request. */
export interface RecordedResponse {
  readonly method: string;
  /** The path and query string. */
  readonly target: string;
  readonly status: number;
  readonly contentType: string;
  readonly text: string;
}

/** Validates responses against the OpenAPI document of a port. An undocumented field is an error too. */
export class OpenApiValidator {
  readonly #document: Document;
  readonly #paths: readonly { readonly pattern: RegExp; readonly operations: Operations }[];
  /** Caches the variants of the schemas that forbid additional properties. */
  readonly #strictSchemas = new Map<unknown, object>();

  constructor(document: object) {
    this.#document = document as Document;
    this.#paths = Object.entries(this.#document.paths).map(([path, operations]) => ({
      pattern: new RegExp(`^${path.replace(/\{[^}]*\}/g, "[^/]*")}$`),
      operations,
    }));
  }

  get operationIds(): string[] {
    return this.#paths.flatMap(({ operations }) =>
      Object.values(operations).map(({ operationId }) => operationId),
    );
  }

  operationOf({ method, target }: Pick<RecordedResponse, "method" | "target">): Operation | undefined {
    const path = target.split("?", 1)[0]!;
    return this.#paths.find(({ pattern }) => pattern.test(path))?.operations[method.toLowerCase()];
  }

  /**
   * Returns the ways in which the response differs from the document. Undocumented operations are not
   * checked.
   */
  differences(response: RecordedResponse): string[] {
    const { status, contentType, text } = response;
    const operation = this.operationOf(response);
    if (operation === undefined) return [];
    const documented = operation.responses[status] ?? operation.responses[`${Math.floor(status / 100)}XX`];
    if (documented === undefined) return [`status ${status} is not documented`];
    const type = contentType.split(";")[0]!;
    // The document does not list this type, so that generated clients do not ask for it.
    if (type === SIBLINGS_TYPE) return this.validateJson(this.#document.components.schemas["Siblings"], text);
    if (type === BINARY_SIBLINGS_TYPE) return [];
    const content = documented.content?.[type];
    // Stored values can have any content type.
    if (content === undefined && documented.content?.["*/*"] !== undefined) return [];
    if ((content === undefined) !== (text === "")) return [`the body has the undocumented type "${type}"`];
    return content !== undefined && type.endsWith("json") ? this.validateJson(content.schema, text) : [];
  }

  validateJson(schema: unknown, json: string): string[] {
    let strict = this.#strictSchemas.get(schema);
    if (strict === undefined) this.#strictSchemas.set(schema, (strict = this.#toStrict(schema) as object));
    const [, errors] = Errors(strict, JSON.parse(json));
    return errors.map(({ instancePath, message }) => `${instancePath} ${message}`);
  }

  /** Resolves the schema's references and forbids additional properties. */
  #toStrict(schema: unknown): unknown {
    if (Array.isArray(schema)) return schema.map((item) => this.#toStrict(item));
    if (typeof schema !== "object" || schema === null) return schema;
    const { $ref, ...own } = schema as Readonly<Record<string, unknown>>;
    if (typeof $ref === "string")
      return this.#toStrict(this.#document.components.schemas[$ref.split("/").at(-1)!]);
    const fields = Object.fromEntries(
      Object.entries(own).map(([name, field]) => [name, this.#toStrict(field)]),
    );
    return own["type"] === "object" && own["properties"] !== undefined
      ? { ...fields, additionalProperties: false }
      : fields;
  }
}

interface Document {
  readonly paths: Readonly<Record<string, Operations>>;
  readonly components: { readonly schemas: Readonly<Record<string, unknown>> };
}

type Operations = Readonly<Record<string, Operation>>;

interface Operation {
  readonly operationId: string;
  readonly responses: Readonly<
    Record<string, { readonly content?: Readonly<Record<string, { readonly schema: unknown }>> }>
  >;
}
