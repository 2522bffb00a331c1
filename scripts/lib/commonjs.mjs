// The CommonJS build, for module loaders that cannot require an ES module, such as Jest's. Node.js, Bun and bundlers
// never load it, because other conditions precede `require` in the "exports" of package.json.
//
// All entry points share one bundle, so that each class exists once. The bundle runs a module when it is first needed.
import { readFileSync } from 'node:fs';
import { dirname, join, relative } from 'node:path';
import { readManifest, writeIfChanged } from './files.mjs';
import { BUILD, ROOT } from './paths.mjs';

const MANIFEST = readManifest(ROOT);
const BUNDLE = join(BUILD, 'dist/commonjs/bundle.cjs');
const ENTRIES = Object.entries(MANIFEST.exports).filter(([, target]) => target.require !== undefined);

/** Adapts a source file to its place in the bundle. */
function rewrite({ path }) {
  // Workers and the web console are loaded from the ordinary build, relative to this module's place in it.
  const compiled = relative(dirname(BUNDLE), join(BUILD, 'dist', relative(join(ROOT, 'ts'), path))).replace(
    /\.ts$/,
    '.js',
  );
  const url = `require('node:url').pathToFileURL(__dirname + '/${compiled}').href`;
  let contents = readFileSync(path, 'utf8').replaceAll('import.meta.url', url);
  // The globals of Jest's sandbox may be fakes, so timers.ts gets the `globalThis` of the main context.
  if (path.endsWith('/ts/base/timers.ts'))
    contents = `const globalThis = require('node:vm').runInThisContext('globalThis');\n${contents}`;
  return { contents, loader: 'ts' };
}

/** The options of esbuild. The bundle exports a function for each entry point, which returns its exports. */
export const COMMONJS_BUNDLE = {
  stdin: {
    contents: ENTRIES.map(
      ([name, target]) => `exports['${name}'] = () => require('${target.default.replace('/build/dist/', '/ts/')}');`,
    ).join('\n'),
    resolveDir: ROOT,
  },
  format: 'cjs',
  outdir: undefined,
  outfile: BUNDLE,
  external: Object.keys({ ...MANIFEST.dependencies, ...MANIFEST.peerDependencies, ...MANIFEST.imports }),
  // Jest rejects `import()`.
  supported: { 'dynamic-import': false },
  plugins: [{ name: 'rewrite', setup: (build) => build.onLoad({ filter: /\.ts$/ }, rewrite) }],
};

/** Writes each entry point, and its types. Those are the ES module's types, so that a program can mix the two. */
export function writeCommonJsEntries() {
  for (const [name, target] of ENTRIES) {
    const path = join(ROOT, target.require);
    const types = readFileSync(join(ROOT, target.default.replace(/\.js$/, '.d.ts')), 'utf8');
    const hasDefault = /^export default /m.test(types);
    const code = [
      `const entry = require('./bundle.cjs')['${name}']();`,
      "Object.defineProperty(exports, '__esModule', { value: true });",
      'Object.assign(exports, entry);',
      // For tools that find the exports without running the code.
      hasDefault ? 'exports.default = entry.default;\n' : '',
    ];
    writeIfChanged(path, code.join('\n'));
    const from = relative(dirname(path), join(ROOT, target.default));
    const lines = (hasDefault ? ['*', '{ default }'] : ['*']).map(
      (names) =>
        `// @ts-ignore: older module settings forbid this import of an ES module\nexport ${names} from '${from}';\n`,
    );
    writeIfChanged(path.replace(/\.cjs$/, '.d.cts'), lines.join(''));
  }
}
