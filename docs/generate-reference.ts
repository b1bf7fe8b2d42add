/**
 * Renders the endpoint and CRD reference pages from the OpenAPI documents and the CRD schemas, and the table
 * of settings. The pages are plain Markdown and are committed, so that they can be read on GitHub and are
 * searchable on the site. `npm run reference`, `npm run openapi` and `npm run crds` run this file.
 */
import { readFileSync, writeFileSync } from "node:fs";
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

interface OpenApiDocument {
  readonly info: { readonly description: string };
  readonly paths: Readonly<Record<string, Readonly<Record<string, Operation>>>>;
  readonly components: { readonly schemas: Readonly<Record<string, Schema>> };
}

/** Returns the text of each generated page, by its path from the project root. */
export function referencePages(): Record<string, string> {
  return {
    "docs/reference/client-api.md": renderApi("Client API", "openapi-client.json", clientDocument()),
    "docs/reference/admin-api.md": renderApi("Admin API", "openapi-admin.json", adminDocument()),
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

function renderApi(title: string, file: string, document: object): string {
  const { info, paths, components } = document as OpenApiDocument;
  const endpoints = Object.entries(paths).flatMap(([path, methods]) =>
    Object.entries(methods).map(([method, operation]) => ({
      heading: code(`${method.toUpperCase()} ${path}`),
      operation,
    })),
  );
  const schemas = Object.entries(components.schemas).toSorted(([a], [b]) => a.localeCompare(b, "en"));
  return page(title, "common/api by `npm run openapi`", [
    `${info.description} This page is generated from [${file}](${file}). See ` +
      "[HTTP API conventions](http-api.md) for contexts, retries, authentication, errors and limits.",
    table(
      ["Endpoint", "Purpose"],
      endpoints.map(({ heading, operation }) => [linkTo(heading), operation.summary]),
    ),
    ...endpoints.flatMap(({ heading, operation }) => [`## ${heading}`, ...renderOperation(operation)]),
    "## Schemas",
    ...schemas.flatMap(([name, schema]) => [`### ${name}`, describe(schema), fieldTable(listFields(schema))]),
  ]);
}

function renderOperation(operation: Operation): string[] {
  const { summary, description = "", security, parameters = [], requestBody } = operation;
  // The 4XX and 5XX entries are the same for all operations, and the conventions page covers them.
  const responses = Object.entries(operation.responses).filter(([status]) => !status.endsWith("XX"));
  const headers = new Map(responses.flatMap(([, response]) => Object.entries(response.headers ?? {})));
  return [
    `${summary}.${security === undefined ? "" : " Requires an [administrator](http-api.md#authentication)."}`,
    description,
    table(
      ["Parameter", "In", "Type", "Description"],
      parameters.map((parameter) => [
        code(parameter.name),
        parameter.in,
        formatType(parameter.schema),
        describe({ ...parameter.schema, description: parameter.description }, parameter.required),
      ]),
    ),
    requestBody === undefined ? "" : `Request body: ${formatBody(requestBody)}`,
    table(
      ["Status", "Body", "Description"],
      responses.map(([status, response]) => [status, formatBody(response), response.description ?? ""]),
    ),
    table(
      ["Response header", "Description"],
      [...headers].map(([name, header]) => [code(name), header.description]),
    ),
  ];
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
function table(header: readonly string[], rows: readonly (readonly string[])[]): string {
  if (rows.length === 0) return "";
  return [header, header.map(() => "---"), ...rows]
    .map((cells) => `| ${cells.map((cell) => cell.replaceAll("|", "\\|")).join(" | ")} |`)
    .join("\n");
}

/** Links to a heading on the same page, by the anchor that GitHub generates for it. */
function linkTo(heading: string, text = heading): string {
  const anchor = heading
    .toLowerCase()
    .replaceAll(/[^\w -]/g, "")
    .replaceAll(" ", "-");
  return `[${text}](#${anchor})`;
}

function code(text: string): string {
  return `\`${text}\``;
}

if (import.meta.filename === process.argv[1])
  for (const [path, text] of Object.entries(referencePages()))
    writeFileSync(new URL(`../${path}`, import.meta.url), text);
