// Makes build/dist, the code that is published, from the compiled modules in build/ts. Node.js spends more time on
// finding and linking hundreds of small modules than on running them, so they are joined into chunks.
//
// Each module is in exactly one chunk, so each class exists once per thread. Nothing is minified, and a comment in the
// chunk names each module's source. Rolldown is used because esbuild would rename classes and turn constants into
// variables.
import { existsSync, readdirSync, readFileSync, rmSync, statSync } from 'node:fs';
import { isAbsolute, join, relative } from 'node:path';
import { fingerprintOf, readIfExists, readManifest, writeIfChanged } from './files.mjs';
import { licenceComment } from './licences.mjs';
import { ROOT } from './paths.mjs';

const PUBLIC_ENTRIES = Object.values(readManifest(ROOT).exports).flatMap(
  (target) => /^\.\/build\/dist\/(.+)\.js$/.exec(target.default)?.[1] ?? [],
);

/** The modules with which a process or a thread starts. */
const MAIN_MODULES = [
  'cli/main',
  'cli/bench/generator-thread',
  'cli/bench/pacer-thread',
  'embed/worker/main',
  'server/threads/main',
];

/**
 * These small modules would otherwise make an entry point load the chunk of another, which
 * test/unit/checks/packages.test.ts detects.
 */
const SHARED_MODULES = [
  'base/process-limits',
  'base/shared-numbers',
  'base/unsettled-promises',
  'tls/hosts',
  'tls/identity',
];

/**
 * Each row of this list maps the names of chunks to their root modules. A chunk has its roots and all that they import
 * statically, except what an earlier row has taken. The chunks of one row are loaded independently, so the modules that
 * they share go into further chunks, such as `cli-node`. Rolldown's own division, which applies to the remaining
 * modules, would give each command more than 60 files.
 */
const CHUNK_ROOTS = [
  { startup: ['cli/main'], client: ['client', ...SHARED_MODULES] },
  {
    library: ['index'],
    cli: ['cli/program'],
    node: ['embed/worker/main'],
    server: ['server/server', 'doctor/diagnose'],
  },
];

/** These files are copied as they are. */
const SEPARATE_FILES = [
  /\.d\.ts$/,
  // The bundles of other packages, which end with their licences.
  /^(cli\/libraries\/.*|backup\/target\/s3-sdk|client\/(tuple-layer|cbor-library))\.js$/,
  /^console\/(console|bench-report|index|icon)\.\w+$/,
  // It finds other files relative to its own path.
  /^base\/package-files\.js$/,
  // The tests of upgrades replace it.
  /^base\/version\.js$/,
];

/** Node.js would load its CommonJS build, and with it a parser for CommonJS modules. */
const INLINED_PACKAGE = 'flatbuffers';

const isSeparate = (path) => SEPARATE_FILES.some((pattern) => pattern.test(path));

function filesIn(directory) {
  const paths = existsSync(directory) ? readdirSync(directory, { recursive: true }) : [];
  return paths.filter((path) => !path.endsWith('.map') && statSync(join(directory, path)).isFile()).sort();
}

/** Returns the name of the chunk for each module that `CHUNK_ROOTS` reaches. */
function assignChunks(source, graph) {
  const chunks = new Map();
  for (const row of CHUNK_ROOTS) {
    const taken = new Set(chunks.keys());
    for (const [name, roots] of Object.entries(row)) {
      // The loop also visits what it adds to the set.
      const reached = new Set(roots.map((root) => join(source, `${root}.js`)));
      for (const id of reached) {
        const { importedIds = [], isEntry } = graph.getModuleInfo(id) ?? {};
        for (const imported of importedIds) reached.add(imported);
        if (!isEntry && !taken.has(id)) chunks.set(id, chunks.has(id) ? `${chunks.get(id)}-${name}` : name);
      }
    }
  }
  return chunks;
}

/** Returns the path and the text of each entry point and chunk. */
async function generateChunks(source) {
  const { build } = await import('rolldown');
  let chunks;
  const chunkOf = (id, graph) => {
    chunks ??= assignChunks(source, graph);
    return chunks.get(id);
  };
  const { output } = await build({
    cwd: source,
    input: Object.fromEntries([...PUBLIC_ENTRIES, ...MAIN_MODULES].map((name) => [name, join(source, `${name}.js`)])),
    platform: 'node',
    tsconfig: false,
    external: (id) =>
      isAbsolute(id) ? isSeparate(relative(source, id)) : !id.startsWith('.') && id !== INLINED_PACKAGE,
    resolve: { mainFields: ['module'] },
    preserveEntrySignatures: 'allow-extension',
    optimization: { inlineConst: false },
    checks: { ineffectiveDynamicImport: false },
    write: false,
    output: {
      chunkFileNames: 'chunks/[name].js',
      codeSplitting: { groups: [{ name: chunkOf, debugName: 'roots' }], includeDependenciesRecursively: false },
      minify: false,
      minifyInternalExports: false,
      comments: { jsdoc: false },
    },
  });
  const directory = `node_modules/${INLINED_PACKAGE}`;
  return output.map(({ fileName, code, moduleIds }) => [
    fileName,
    code + licenceComment(moduleIds.some((id) => id.includes(directory)) ? [join(ROOT, directory)] : []),
  ]);
}

/** Updates `dist` in a build directory, if `ts` has changed. commonjs.mjs writes its subdirectory `commonjs`. */
export async function buildDist(buildDir) {
  const [source, dist, stamp] = ['ts', 'dist', 'bundles/dist.txt'].map((path) => join(buildDir, path));
  const paths = filesIn(source);
  const settings = [import.meta.filename, join(ROOT, 'package.json')];
  const fingerprint = fingerprintOf([...settings, ...paths.map((path) => join(source, path))]);
  if (readIfExists(stamp) === fingerprint && existsSync(join(dist, 'index.js'))) return;
  rmSync(stamp, { force: true });
  const copies = paths.filter(isSeparate).map((path) => [path, readFileSync(join(source, path), 'utf8')]);
  const files = new Map([...copies, ...(await generateChunks(source))]);
  for (const [path, text] of files) writeIfChanged(join(dist, path), text);
  for (const path of filesIn(dist)) if (!files.has(path) && !path.startsWith('commonjs/')) rmSync(join(dist, path));
  writeIfChanged(stamp, fingerprint);
}
