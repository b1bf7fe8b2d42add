/**
 * The last step of `npm run compile`. Bundles the web console for the browser into dist/node/console, and the
 * compiled main thread of a node, with its packages, into dist/node/bundle.js. Loading over a thousand modules one by
 * one would take half of a node's start.
 */
import { mkdirSync, readdirSync, readFileSync, renameSync, statSync, writeFileSync } from "node:fs";
import path from "node:path";
import { fileURLToPath } from "node:url";
import { build, type BuildOptions, type Plugin } from "esbuild";

const ROOT = fileURLToPath(new URL("..", import.meta.url));
const BUNDLE = path.join(ROOT, "dist/node/bundle.js");
const CONSOLE = path.join(ROOT, "dist/node/console");
/** One of these changes whenever the node's bundle would. */
const INPUTS = ["dist/tsconfig.compile.tsbuildinfo", "package-lock.json", "release/bundle.ts"];

/** Keeps each module's own URL, from which it finds the storage threads, the console and package.json. */
const keepModuleUrls: Plugin = {
  name: "keep-module-urls",
  setup(bundler) {
    bundler.onLoad({ filter: /\.js$/ }, ({ path: file }) => {
      if (!file.startsWith(path.join(ROOT, "dist/"))) return undefined;
      const url = `new URL(${JSON.stringify(path.relative(path.dirname(BUNDLE), file))}, import.meta.url).href`;
      return { contents: readFileSync(file, "utf8").replaceAll("import.meta.url", url) };
    });
  },
};

async function bundleNode(): Promise<void> {
  await bundle(`${BUNDLE}.LICENSES.txt`, {
    entryPoints: ["dist/node/process.js"],
    outfile: BUNDLE,
    platform: "node",
    // They find their native libraries relative to their own files.
    external: ["better-sqlite3", "koffi"],
    // CommonJS packages load Node.js's built-in modules with `require`.
    banner: { js: 'const require = process.getBuiltinModule("node:module").createRequire(import.meta.url);' },
    plugins: [keepModuleUrls],
    // For debuggers. It continues the compiler's maps, so it leads to the TypeScript files.
    sourcemap: true,
    sourcesContent: false,
  });
}

/** It is not minified, so that it can be read in the browser's debugger. */
async function bundleConsole(): Promise<void> {
  await bundle(path.join(CONSOLE, "console.js.LICENSES.txt"), {
    entryPoints: ["main.tsx", "console.css"].map((name) => ({ in: `node/console/${name}`, out: "console" })),
    outdir: CONSOLE,
  });
}

async function bundle(licenseFile: string, options: BuildOptions): Promise<void> {
  const { outputFiles, metafile } = await build({
    ...options,
    absWorkingDir: ROOT,
    bundle: true,
    format: "esm",
    legalComments: "none",
    metafile: true,
    write: false,
  });
  mkdirSync(path.dirname(licenseFile), { recursive: true });
  writeFileSync(licenseFile, licenses(Object.keys(metafile.inputs)));
  for (const { path: file, contents } of outputFiles) {
    // A node may be reading the file at this moment.
    const temporary = `${file}.${process.pid}`;
    writeFileSync(temporary, contents);
    renameSync(temporary, file);
  }
}

/** The licenses of the packages that these files belong to, which must accompany copies of their code. */
function licenses(files: readonly string[]): string {
  const packages = new Set(files.flatMap((file) => /^.*node_modules\/(?:@[^/]+\/)?[^/]+/.exec(file) ?? []));
  const sections = [...packages].sort().map((directory) => {
    const names = readdirSync(path.join(ROOT, directory)).filter((name) =>
      /^(licen[cs]e|notice|third_party)/i.test(name),
    );
    const texts = names.map((name) => readFileSync(path.join(ROOT, directory, name), "utf8"));
    return [`===== ${directory.split("node_modules/").at(-1)} =====`, ...texts].join("\n\n");
  });
  return sections.join("\n\n");
}

function modifiedMs(file: string): number {
  return statSync(path.resolve(ROOT, file), { throwIfNoEntry: false })?.mtimeMs ?? 0;
}

await bundleConsole();
if (Math.max(...INPUTS.map(modifiedMs)) >= modifiedMs(BUNDLE)) await bundleNode();
