/**
 * Renders the endpoint and CRD reference pages from the OpenAPI documents and the CRD schemas, and the table
 * of settings. The pages are plain Markdown and are committed, so that they can be read on GitHub and are
 * searchable on the site. `npm run reference`, `npm run openapi` and `npm run crds` run this file.
 */
import { readFileSync, writeFileSync } from "node:fs";
import { isDeepStrictEqual } from "node:util";
import { adminDocument } from "../common/api/openapi/admin-api.ts";
import { clientDocument } from "../common/api/openapi/client-api.ts";
import { settingsTable } from "../node/config/settings.ts";
import { CRDS } from "../operator/api/crds.ts";

/** The parts of JSON Schema, as used by OpenAPI and Kubernetes, that the pages show. */
interface Schema {
  readonly $ref?: string;
  readonly type?: string;
  readonly description?: string;
  readonly default?: unknown;
  readonly const?: unknown;
  readonly enum?: readonly unknown[];
  readonly minimum?: number;
  readonly maximum?: number;
  readonly anyOf?: readonly Schema[];
  readonly items?: Schema;
  readonly required?: readonly string[];
  readonly properties?: Readonly<Record<string, Schema>>;
  readonly patternProperties?: Readonly<Record<string, Schema>>;
  readonly additionalProperties?: Schema | boolean;
  readonly "x-kubernetes-int-or-string"?: boolean;
  readonly "x-kubernetes-preserve-unknown-fields"?: boolean;
}

interface Message {
  readonly description?: string;
  readonly headers?: Readonly<Record<string, { readonly description: string }>>;
  readonly content?: Readonly<Record<string, { readonly schema: Schema }>>;
}

interface Operation {
  readonly summary: string;
  readonly description?: string;
  readonly security?: unknown;
  readonly parameters?: readonly {
    readonly name: string;
    readonly in: string;
    readonly required?: boolean;
    readonly description: string;
    readonly schema: Schema;
  }[];
  readonly requestBody?: Message;
  readonly responses: Readonly<Record<string, Message>>;
}

interface Endpoint {
  readonly heading: string;
  readonly operation: Operation;
}

/** The cells of a table's row. The first is the name of what the row describes. */
type Row = readonly string[];

const PARAMETER_COLUMNS = ["Parameter", "In", "Type", "Description"];
const HEADER_COLUMNS = ["Response header", "Description"];

interface OpenApiDocument {
  readonly info: { readonly description: string };
  readonly paths: Readonly<Record<string, Readonly<Record<string, Operation>>>>;
  readonly components: { readonly schemas: Readonly<Record<string, Schema>> };
}

/** Returns the text of each generated page, by its path from the project root. */
export function referencePages(): Record<string, string> {
  return {
    "docs/reference/client-api.md": renderApi("Client API", "openapi-client.json", clientDocument()),
    "docs/reference/admin-api.md": renderApi(
      "Admin API",
      "openapi-admin.json",
      adminDocument(),
      clientDocument(),
    ),
    "docs/reference/crds.md": renderCrds(),
    "docs/reference/settings.md": renderSettings(),
  };
}

/** Replaces only the table, because the rest of that page is written by hand. */
function renderSettings(): string {
  const rows = settingsTable
    .filter(({ hidden }) => !hidden)
    .map(({ env, flag, required, default: initial = "", description }) => [
      code(env),
      code(flag),
      required ? "**required**" : initial === "" ? "" : code(String(initial)),
      description,
    ]);
  return readFileSync(new URL("reference/settings.md", import.meta.url), "utf8").replace(
    /^\| Variable .*(?:\n\|.*)*/m,
    () => table(["Variable", "Flag", "Default", "Meaning"], rows),
  );
}

/** @param client the client API, to whose page this one links for the endpoints and schemas that both have */
function renderApi(title: string, file: string, document: object, client?: object): string {
  const { info, components } = document as OpenApiDocument;
  const endpoints = listEndpoints(document);
  const clientEndpoints = client === undefined ? [] : listEndpoints(client);
  const clientSchemas = (client as OpenApiDocument | undefined)?.components.schemas ?? {};
  const referToOriginal = ({ heading, operation }: Endpoint): string[] | undefined => {
    if (clientEndpoints.some((other) => other.heading === heading && isSame(other.operation, operation)))
      return [referToClientApi(heading)];
    const forKey = endpoints.find((other) => isSameForItem(other.operation, operation));
    const sortRows = parameterRows(operation).filter(([name]) => name === code("sort"));
    return (
      forKey && [
        `The same as ${linkTo(forKey.heading)}, with one more parameter:`,
        table(PARAMETER_COLUMNS, sortRows),
      ]
    );
  };
  const originals = endpoints.filter((endpoint) => referToOriginal(endpoint) === undefined);
  const shared = {
    parameters: findSharedRows(originals.flatMap(({ operation }) => parameterRows(operation))),
    headers: findSharedRows(originals.flatMap(({ operation }) => headerRows(operation))),
  };
  const schemas = Object.entries(components.schemas).toSorted(([a], [b]) => a.localeCompare(b, "en"));
  return page(title, "common/api by `npm run openapi`", [
    `${info.description} This page is generated from [${file}](${file}). See ` +
      "[HTTP](../http.md) for contexts, retries, authentication, errors and limits.",
    table(
      ["Endpoint", "Purpose"],
      endpoints.map(({ heading, operation }) => [linkTo(heading), operation.summary]),
    ),
    ...endpoints.flatMap(({ heading, operation }) => [
      `## ${heading}`,
      `${operation.summary}.${operation.security === undefined ? "" : " Requires an [administrator](../http.md#authentication)."}`,
      ...(referToOriginal({ heading, operation }) ?? renderOperation(operation, shared)),
    ]),
    ...renderSharedRows("Common parameters", PARAMETER_COLUMNS, shared.parameters),
    ...renderSharedRows("Common response headers", HEADER_COLUMNS, shared.headers),
    "## Schemas",
    ...schemas.flatMap(([name, schema]) => [
      `### ${name}`,
      ...(isDeepStrictEqual(schema, clientSchemas[name])
        ? [referToClientApi(name)]
        : [describe(schema), fieldTable(listFields(schema))]),
    ]),
  ]);
}

function listEndpoints(document: object): Endpoint[] {
  return Object.entries((document as OpenApiDocument).paths).flatMap(([path, methods]) =>
    Object.entries(methods).map(([method, operation]) => ({
      heading: code(`${method.toUpperCase()} ${path}`),
      operation,
    })),
  );
}

function referToClientApi(heading: string): string {
  return `The same as in ${linkTo(heading, "the client API", "client-api.md")}.`;
}

function isSame(a: Operation, b: Operation): boolean {
  const nothingShared = { parameters: [], headers: [] };
  return isDeepStrictEqual(renderOperation(a, nothingShared), renderOperation(b, nothingShared));
}

/** The description is not compared, because that of an item's operation only refers to the key's. */
function isSameForItem(forKey: Operation, forItem: Operation): boolean {
  const parameters = forItem.parameters?.filter(({ name }) => name !== "sort") ?? [];
  return (
    parameters.length < (forItem.parameters?.length ?? 0) &&
    isSame({ ...forKey, description: "" }, { ...forItem, description: "", parameters })
  );
}

function renderOperation(operation: Operation, shared: Record<"parameters" | "headers", Row[]>): string[] {
  const { description = "", requestBody } = operation;
  return [
    description,
    ...renderRows("Common parameters", PARAMETER_COLUMNS, parameterRows(operation), shared.parameters),
    requestBody === undefined ? "" : `Request body: ${formatBody(requestBody)}`,
    table(
      ["Status", "Body", "Description"],
      listResponses(operation).map(([status, response]) => [
        status,
        formatBody(response),
        response.description ?? "",
      ]),
    ),
    ...renderRows("Common response headers", HEADER_COLUMNS, headerRows(operation), shared.headers),
  ];
}

/** The 4XX and 5XX entries are the same for all operations, and the conventions page covers them. */
function listResponses({ responses }: Operation): [string, Message][] {
  return Object.entries(responses).filter(([status]) => !status.endsWith("XX"));
}

function parameterRows({ parameters = [] }: Operation): Row[] {
  return parameters.map((parameter) => [
    code(parameter.name),
    parameter.in,
    formatType(parameter.schema),
    describe({ ...parameter.schema, description: parameter.description }, parameter.required),
  ]);
}

function headerRows(operation: Operation): Row[] {
  const headers = new Map(
    listResponses(operation).flatMap(([, response]) => Object.entries(response.headers ?? {})),
  );
  return [...headers].map(([name, header]) => [code(name), header.description]);
}

/** Returns the rows that occur more than once. If a name has several meanings, only its most frequent one counts. */
function findSharedRows(rows: readonly Row[]): Row[] {
  return [...Map.groupBy(rows, ([name]) => name).values()].flatMap((named) => {
    const meanings = [...Map.groupBy(named, (row) => row.join("|")).values()];
    const mostFrequent = meanings.toSorted((a, b) => b.length - a.length)[0]!;
    return mostFrequent.length > 1 ? [mostFrequent[0]!] : [];
  });
}

/** Names the rows that the section `heading` describes, and shows the others in full. */
function renderRows(heading: string, columns: Row, rows: readonly Row[], shared: readonly Row[]): string[] {
  const isShared = (row: Row): boolean => shared.some((each) => isDeepStrictEqual(each, row));
  const names = rows.filter(isShared).map(([name]) => name);
  return [
    names.length === 0 ? "" : `${linkTo(heading)}: ${names.join(", ")}.`,
    table(
      columns,
      rows.filter((row) => !isShared(row)),
    ),
  ];
}

function renderSharedRows(heading: string, columns: Row, rows: readonly Row[]): string[] {
  return rows.length === 0 ? [] : [`## ${heading}`, table(columns, rows)];
}

function formatBody({ content = {} }: Message): string {
  const types = Object.entries(content).map(([mediaType, { schema }]) => {
    if (mediaType.endsWith("json")) return formatType(schema);
    return mediaType.startsWith("text/") ? "text" : "bytes";
  });
  return [...new Set(types)].join(" or ");
}

function renderCrds(): string {
  return page("CRD reference", "operator/api by `npm run crds`", [
    "The fields of the operator's custom resources, generated from their schemas. `kubectl explain dyn.spec` " +
      "shows the same descriptions. The [operator reference](operator.md) explains phases, conditions and events.",
    ...CRDS.flatMap(({ spec: { group, names, versions } }) => {
      const { name: version, schema } = versions[0]!;
      const root = schema.openAPIV3Schema as Schema;
      return [
        `## ${names.kind}`,
        `${root.description} API version: ${code(`${group}/${version}`)}.`,
        ...["spec", "status"].flatMap((part) =>
          renderSection(`${names.kind} ${part}`, root.properties![part]!),
        ),
      ];
    }),
  ]);
}

/** Renders an object's fields. The cluster's spec is long, so each of its objects gets its own section. */
function renderSection(heading: string, schema: Schema): string[] {
  const nested = heading === "DynamoCluster spec" ? Object.entries(schema.properties!) : [];
  const sections = nested.filter(([, field]) => listFields(field).length > 0);
  const fields = listFields(schema).flatMap((field): Field[] => {
    const section = sections.find(([name]) => field.path.split(/[.[]/)[0] === name);
    if (section === undefined) return [field];
    return field.path === section[0] ? [{ ...field, link: `spec.${field.path}` }] : [];
  });
  return [
    `### ${heading}`,
    schema.description ?? "",
    fieldTable(fields),
    ...sections.flatMap(([name, field]) => renderSection(`spec.${name}`, field)),
  ];
}

interface Field {
  /** Such as `nodes[].id`. */
  readonly path: string;
  readonly schema: Schema;
  readonly required: boolean;
  /** The heading of the section that describes the field's own fields. */
  readonly link?: string;
}

/** Lists the fields of an object, or of the objects in a list, map or union, with nested fields flattened. */
function listFields(schema: Schema, prefix = ""): Field[] {
  // A pass-through type, such as a container, declares only the fields that the operator validates.
  if (schema["x-kubernetes-preserve-unknown-fields"]) return [];
  const nest = (suffix: string): string => (prefix === "" ? "" : prefix + suffix);
  if (schema.items) return listFields(schema.items, nest("[]"));
  if (schema.anyOf) return schema.anyOf.flatMap((variant) => listFields(variant, prefix));
  const values = mapValues(schema);
  if (values) return listFields(values, nest(".*"));
  return Object.entries(schema.properties ?? {}).flatMap(([name, field]) => {
    const path = nest(".") + name;
    return [
      { path, schema: field, required: schema.required?.includes(name) ?? false },
      ...listFields(field, path),
    ];
  });
}

/** Returns the schema of a map's values, or undefined if `schema` is not a map. */
function mapValues({ patternProperties = {}, additionalProperties }: Schema): Schema | undefined {
  return typeof additionalProperties === "object"
    ? additionalProperties
    : Object.values(patternProperties)[0];
}

function fieldTable(fields: readonly Field[]): string {
  // Mark whichever is the exception in this table: the required fields or the optional ones.
  const mostlyRequired = fields.filter(({ required }) => required).length > fields.length / 2;
  return table(
    ["Field", "Type", "Description"],
    fields.map(({ path, schema, required, link }) => [
      link === undefined ? code(path) : linkTo(link, code(path)),
      formatType(schema),
      mostlyRequired ? `${required ? "" : "_Optional._ "}${describe(schema)}` : describe(schema, required),
    ]),
  );
}

function formatType(schema: Schema): string {
  if (schema.$ref) return linkTo(schema.$ref.split("/").at(-1)!);
  if (schema["x-kubernetes-int-or-string"]) return "quantity";
  if (schema.const !== undefined) return code(JSON.stringify(schema.const));
  if (schema.anyOf) return [...new Set(schema.anyOf.map(formatType))].join(" or ");
  if (schema.items) return `list of ${formatType(schema.items)}`;
  const values = mapValues(schema);
  if (values) return `map of ${formatType(values)}`;
  return schema.type ?? typeof schema.enum?.[0];
}

function describe(schema: Schema, required = false): string {
  const { description, minimum, maximum, default: initial } = schema;
  const choices = schema.enum ?? schema.items?.enum;
  const formatNumber = (value: number): string => value.toLocaleString("en-US");
  return [
    required && "**Required.**",
    description,
    choices && `One of ${choices.map((choice) => code(String(choice))).join(", ")}.`,
    minimum !== undefined &&
      maximum !== undefined &&
      `Range: ${formatNumber(minimum)} to ${formatNumber(maximum)}.`,
    // An object's default only repeats the defaults of its fields.
    initial !== undefined &&
      typeof initial !== "object" &&
      `Default: ${code(JSON.stringify(initial).replaceAll('"', ""))}.`,
  ]
    .filter(Boolean)
    .join(" ");
}

function page(title: string, source: string, blocks: readonly string[]): string {
  const all = [`# ${title}`, `<!-- Generated from ${source}; do not edit. -->`, ...blocks];
  return `${all.filter(Boolean).join("\n\n")}\n`;
}

/** Returns an empty string if there are no rows. */
function table(header: Row, rows: readonly Row[]): string {
  if (rows.length === 0) return "";
  return [header, header.map(() => "---"), ...rows]
    .map((cells) => `| ${cells.map((cell) => cell.replaceAll("|", "\\|")).join(" | ")} |`)
    .join("\n");
}

/** Links to a heading by the anchor that GitHub generates for it. */
function linkTo(heading: string, text = heading, file = ""): string {
  const anchor = heading
    .toLowerCase()
    .replaceAll(/[^\w -]/g, "")
    .replaceAll(" ", "-");
  return `[${text}](${file}#${anchor})`;
}

function code(text: string): string {
  return `\`${text}\``;
}

if (import.meta.filename === process.argv[1])
  for (const [path, text] of Object.entries(referencePages()))
    writeFileSync(new URL(`../${path}`, import.meta.url), text);
