import { expect } from "chai";
import { OpenApiValidator } from "../support/api/openapi-validator.ts";

/**
 * An HTTP client that validates each response against the OpenAPI document served by the same port. An
 * undocumented field is an error too.
 */
export class ValidatingClient {
  /** The IDs of the operations that have been called. */
  readonly calledOperations = new Set<string>();
  /** The ETag of the latest response. */
  lastEtag: string | null = null;
  readonly #url: string;
  readonly #validator: OpenApiValidator;
  readonly #headers: Readonly<Record<string, string>>;

  private constructor(url: string, document: object, headers: Readonly<Record<string, string>>) {
    this.#url = url;
    this.#validator = new OpenApiValidator(document);
    this.#headers = headers;
  }

  static async create(
    url: string,
    headers: Readonly<Record<string, string>> = {},
  ): Promise<ValidatingClient> {
    const response = await fetch(`${url}/openapi.json`);
    return new ValidatingClient(url, (await response.json()) as object, headers);
  }

  get operations(): string[] {
    return this.#validator.operationIds;
  }

  /** `target` is the documented path with its parameters filled in, and optionally a query string. */
  async request(
    [method, path]: readonly [method: string, path: string],
    { target = path, status, ...init }: { target?: string; status: number } & RequestInit,
  ): Promise<unknown> {
    const headers = { ...this.#headers, ...(init.headers as Readonly<Record<string, string>>) };
    const response = await fetch(this.#url + target, { ...init, method: method.toUpperCase(), headers });
    const text = await response.text();
    const description = `${method} ${target}: ${response.status} ${text.slice(0, 300)}`;
    expect(response.status, description).to.equal(status);
    const contentType = response.headers.get("content-type") ?? "";
    const received = { method, target, status, contentType, text };
    expect(this.#validator.differences(received), description).to.deep.equal([]);
    this.lastEtag = response.headers.get("etag");
    this.calledOperations.add(this.#validator.operationOf(received)!.operationId);
    return contentType.includes("json") ? (JSON.parse(text) as unknown) : text;
  }

  differences(schema: unknown, body: unknown): string[] {
    return this.#validator.validateJson(schema, JSON.stringify(body));
  }
}
