import { expect } from "chai";
import { DocumentedPort } from "./documented-port.ts";

/**
 * An HTTP client that validates each response against the OpenAPI document served by the same port. An
 * undocumented field is an error too.
 */
export class DocumentedAnswers {
  /** The IDs of the operations that have been called. */
  readonly asked = new Set<string>();
  readonly #url: string;
  readonly #port: DocumentedPort;
  readonly #headers: Readonly<Record<string, string>>;

  private constructor(url: string, document: object, headers: Readonly<Record<string, string>>) {
    this.#url = url;
    this.#port = new DocumentedPort(document);
    this.#headers = headers;
  }

  static async of(url: string, headers: Readonly<Record<string, string>> = {}): Promise<DocumentedAnswers> {
    const answer = await fetch(`${url}/openapi.json`);
    return new DocumentedAnswers(url, (await answer.json()) as object, headers);
  }

  get operations(): string[] {
    return this.#port.operationIds;
  }

  /** `target` is the documented path with its parameters filled in, and optionally a query string. */
  async ask(
    [method, path]: readonly [method: string, path: string],
    { target = path, status, ...init }: { target?: string; status: number } & RequestInit,
  ): Promise<unknown> {
    const headers = { ...this.#headers, ...(init.headers as Readonly<Record<string, string>>) };
    const answer = await fetch(this.#url + target, { ...init, method: method.toUpperCase(), headers });
    const text = await answer.text();
    const what = `${method} ${target}: ${answer.status} ${text.slice(0, 300)}`;
    expect(answer.status, what).to.equal(status);
    const contentType = answer.headers.get("content-type") ?? "";
    const got = { method, target, status, contentType, text };
    expect(this.#port.differences(got), what).to.deep.equal([]);
    this.asked.add(this.#port.operationOf(got)!.operationId);
    return contentType.includes("json") ? (JSON.parse(text) as unknown) : text;
  }

  differences(schema: unknown, body: unknown): string[] {
    return this.#port.differencesFrom(schema, JSON.stringify(body));
  }
}
