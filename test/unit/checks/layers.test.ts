// Checks that imports follow the layering of ts/, and that only one file loads the native addon.
import assert from 'node:assert/strict';
import { test } from 'node:test';
import { type Import, importsOf, listFiles, readText, resolveImport } from '../../support/sources.js';

/** Maps each layer to the other layers that it may import. docs/internals/code-map.md describes the layers. */
const ALLOWED_IMPORTS: Readonly<Record<string, readonly string[]>> = {
  raft: ['base'],
  base: [],
  tls: ['base'],
  proto: ['tls', 'base', 'raft'],
  'backup/target': ['base', 'proto'],
  storage: ['base', 'proto'],
  transport: ['tls', 'base', 'proto'],
  client: ['tls', 'base', 'proto'],
  doctor: ['base', 'proto'],
  console: ['base', 'proto', 'doctor'],
  adapters: ['base', 'client'],
  placement: ['base', 'proto'],
  multiraft: ['base', 'proto', 'raft', 'storage', 'transport', 'placement'],
  kv: ['backup/target', 'tls', 'base', 'proto', 'raft', 'storage', 'transport', 'placement', 'multiraft'],
  threads: ['base', 'proto', 'storage', 'kv'],
  'server/common': ['base', 'kv', 'client'],
  'redis/listener': ['server/common', 'tls', 'base', 'proto', 'transport', 'kv', 'client'],
  server: [
    'backup/target',
    'tls',
    'doctor',
    'server/common',
    'redis/listener',
    'threads',
    'base',
    'proto',
    'raft',
    'storage',
    'transport',
    'placement',
    'multiraft',
    'kv',
    'client',
  ],
  embed: [
    'backup/target',
    'tls',
    'base',
    'proto',
    'raft',
    'storage',
    'transport',
    'placement',
    'multiraft',
    'kv',
    'client',
    'threads',
    'server',
  ],
  'state-machine': ['base', 'proto', 'kv', 'client', 'embed'],
  simulation: ['base', 'proto', 'storage', 'transport', 'kv', 'client', 'embed', 'state-machine'],
  cli: [
    'backup/target',
    'doctor',
    'tls',
    'base',
    'proto',
    'raft',
    'storage',
    'transport',
    'multiraft',
    'kv',
    'client',
    'server',
    'embed',
    'client.ts',
    'index.ts',
  ],
  'client.ts': ['tls', 'base', 'proto', 'client'],
  'index.ts': [
    'tls',
    'base',
    'proto',
    'raft',
    'storage',
    'transport',
    'multiraft',
    'kv',
    'client',
    'server',
    'embed',
    'state-machine',
    'client.ts',
  ],
  'simulation.ts': ['simulation'],
};

const ADDON_LOADER = 'ts/storage/native.ts';
const files = listFiles('ts', ['.ts', '.tsx']);
const imports = new Map<string, Import[]>(files.map((file) => [file, importsOf(readText(file))]));

/** A feature's directory has parts of several layers, each of which may import what that layer may. */
const LAYERS_OF_FEATURE_PARTS: Readonly<Record<string, string>> = {
  proto: 'proto',
  client: 'client',
  service: 'kv',
  http: 'server',
  doctor: 'doctor',
  cli: 'cli',
  restore: 'cli',
};

/** The only files outside each feature that import it. They assemble a node, a client, a server or a command. */
const FEATURE_IMPORTERS = {
  redis: [
    'ts/backup/restore/collections.ts',
    'ts/cli/commands/import.ts',
    'ts/cli/transfer/collection-parts.ts',
    'ts/client/key-value-client.ts',
    'ts/kv/kv-node.ts',
    'ts/server/http/routes.ts',
    'ts/server/listeners.ts',
    'ts/server/threads/main.ts',
  ],
  backup: [
    'ts/cli/commands/status.ts',
    'ts/cli/program.ts',
    'ts/client/admin/cluster.ts',
    'ts/client/key-value-client.ts',
    'ts/doctor/diagnose.ts',
    'ts/kv/kv-node.ts',
    'ts/server/http/routes.ts',
    'ts/server/websocket/connection.ts',
  ],
};

/**
 * Returns the layer of a file: `raft` for `ts/raft/raft-log.ts`. A top-level file such as `ts/client.ts` is its own
 * layer, and so is the code that the Redis listener shares with the rest of the server.
 */
function layerOf(file: string): string {
  const [, feature, part] = /^ts\/(redis|backup)\/(\w+)/.exec(file) ?? [];
  if (part !== undefined) return LAYERS_OF_FEATURE_PARTS[part] ?? `${feature}/${part}`;
  return /^ts\/(server\/common|[^/]+)/.exec(file)?.[1] ?? '';
}

/** Returns whether an import specifier names the native addon. package.json defines the two aliases. */
function loadsAddon(specifier: string): boolean {
  return (
    ['#native', '#require-addon'].includes(specifier) ||
    specifier.endsWith('.node') ||
    /(^|\/)native\/index\.js$/.test(specifier)
  );
}

test('the scan of ts/ finds source files, with both value and type imports', () => {
  assert.ok(files.length > 20, `${files.length} files under ts/`);
  const allImports = [...imports.values()].flat();
  assert.ok(allImports.some((imported) => imported.specifier.startsWith('./') && !imported.typeOnly));
  assert.ok(allImports.some((imported) => imported.typeOnly));
});

test('importsOf recognizes every form of import', () => {
  const text = `import './a.js';
import type { A } from './b.js';
import { type B, type C } from './c.js';
import {
  type D,
  e,
} from "./d.js";
export * from './e.js';
// import './no.js';
const later = await import('./f.js');
const old = require('#native');`;
  const names = ['./a.js', './b.js', './c.js', './d.js', './e.js', './f.js', '#native'];
  assert.deepEqual(
    importsOf(text).map((imported) => imported.specifier),
    names,
  );
  assert.deepEqual(
    importsOf(text)
      .filter((imported) => imported.typeOnly)
      .map((imported) => imported.specifier),
    ['./b.js', './c.js'],
  );
});

test('every directory of ts/ is a declared layer', () => {
  assert.deepEqual(
    [...new Set(files.map(layerOf))].filter((layer) => !(layer in ALLOWED_IMPORTS)),
    [],
  );
});

test('no two layers are allowed to import each other', () => {
  const layers = Object.keys(ALLOWED_IMPORTS).filter((layer) => !layer.endsWith('.ts'));
  for (const layer of layers) {
    for (const importedLayer of ALLOWED_IMPORTS[layer] ?? []) {
      assert.ok(
        !(ALLOWED_IMPORTS[importedLayer] ?? []).includes(layer),
        `${layer} and ${importedLayer} may import each other`,
      );
    }
  }
});

test('every file imports only from the layers that its layer may use', () => {
  const violations: string[] = [];
  for (const [file, fileImports] of imports) {
    const layer = layerOf(file);
    for (const { specifier } of fileImports) {
      const target = resolveImport(file, specifier);
      if (target === undefined) continue;
      if (!target.startsWith('ts/')) {
        violations.push(`${file} imports from outside ts/: ${specifier}`);
        continue;
      }
      const targetLayer = layerOf(target);
      if (targetLayer !== layer && !(ALLOWED_IMPORTS[layer] ?? []).includes(targetLayer))
        violations.push(`${file} imports ${target}`);
    }
  }
  assert.deepEqual(violations, []);
});

for (const [feature, allowed] of Object.entries(FEATURE_IMPORTERS)) {
  test(`at most eight files import ts/${feature}, and of the core only kv-node.ts`, () => {
    const isInside = (file: string | undefined) => file?.startsWith(`ts/${feature}/`);
    const importers = files.filter(
      (file) => !isInside(file) && imports.get(file)?.some(({ specifier }) => isInside(resolveImport(file, specifier))),
    );
    assert.deepEqual(importers.sort(), allowed);
    assert.ok(importers.length <= 8);
    const inCore = importers.filter((file) => /^ts\/(base|proto|raft|multiraft|placement|storage|kv)\//.test(file));
    assert.deepEqual(inCore, ['ts/kv/kv-node.ts']);
  });
}

test('in ts/kv, only kv-node.ts imports MultiRaft, Replica or RaftNode', () => {
  const internals = ['ts/multiraft/multi-raft.ts', 'ts/multiraft/replica.ts', 'ts/raft/raft-node.ts'];
  const importers = files.filter(
    (file) =>
      layerOf(file) === 'kv' &&
      imports.get(file)?.some(({ specifier }) => internals.includes(resolveImport(file, specifier) ?? '')),
  );
  assert.deepEqual(importers.sort(), ['ts/kv/kv-node.ts']);
});

test('the Raft core imports nothing outside its own directory, except the assertions', () => {
  const outside = [...imports]
    .filter(([file]) => layerOf(file) === 'raft')
    .flatMap(([file, fileImports]) =>
      fileImports
        .filter(({ specifier }) => !specifier.startsWith('./') && specifier !== '../base/invariant.js')
        .map((imported) => `${file}: ${imported.specifier}`),
    );
  assert.deepEqual(outside, []);
});

test(`only ${ADDON_LOADER} loads the addon`, () => {
  const loaders = [...imports]
    .filter(([, fileImports]) => fileImports.some((imported) => loadsAddon(imported.specifier)))
    .map(([file]) => file);
  assert.deepEqual(
    loaders.filter((file) => file !== ADDON_LOADER),
    [],
  );
});

test('the client and the adapters do not load the addon, even indirectly', () => {
  const reached = new Set<string>();
  const visit = (file: string): void => {
    if (reached.has(file)) return;
    reached.add(file);
    for (const { specifier, typeOnly } of imports.get(file) ?? []) {
      assert.ok(!loadsAddon(specifier), `${file} loads the addon`);
      const target = typeOnly ? undefined : resolveImport(file, specifier);
      if (target !== undefined) visit(target);
    }
  };
  for (const file of files.filter((name) => name === 'ts/client.ts' || ['client', 'adapters'].includes(layerOf(name))))
    visit(file);
  assert.ok(!reached.has(ADDON_LOADER));
});

/** Returns the files, packages and built-in modules that are loaded before `entry` runs. */
function staticImportsOf(entry: string): Set<string> {
  // The loop also visits what it adds to the set. Packages and built-in modules are added, but not followed.
  const reached = new Set([entry]);
  for (const file of reached) {
    if (!imports.has(file)) continue;
    // Turns `import(` into `(` to hide dynamic imports, because they load nothing at startup.
    for (const { specifier, typeOnly } of importsOf(readText(file).replaceAll(/\bimport\(/g, '('))) {
      if (!typeOnly) reached.add(resolveImport(file, specifier) ?? specifier);
    }
  }
  return reached;
}

const LISTENERS = /^ts\/(server\/(http|websocket|backends)|redis\/listener)\//;
const NODE = /^ts\/(kv\/service|multiraft\/replica|raft\/raft-node)\.ts/;

for (const [entry, ...unneeded] of [
  ['ts/client.ts', LISTENERS, NODE],
  ['ts/index.ts', LISTENERS, NODE],
  ['ts/cli/program.ts', LISTENERS, NODE],
  ['ts/embed/worker/main.ts', LISTENERS],
] as const) {
  test(`${entry} loads no code that it may not need`, () => {
    const loaded = [...staticImportsOf(entry)].filter((file) => unneeded.some((pattern) => pattern.test(file)));
    assert.deepEqual(loaded, []);
  });
}

test('eraft and its node statically load no package except three codecs, and do not load node:tls', () => {
  const reached = new Set([...staticImportsOf('ts/index.ts'), ...staticImportsOf('ts/embed/node-host.ts')]);
  assert.deepEqual([...reached].filter((name) => !/^(ts\/|node:)/.test(name)).sort(), [
    '#require-addon',
    // The build inlines the next three.
    'cborg',
    'cborg/taglib',
    'fdb-tuple',
    'flatbuffers',
  ]);
  assert.ok(!reached.has('node:tls'), 'node:tls must be loaded only when TLS is used');
});

test('the library has no `new URL(path, import.meta.url)`, which bundlers try to resolve as an import', () => {
  const offenders = files.filter(
    (file) => layerOf(file) !== 'cli' && /^[^/\n]*new URL\(.*import\.meta\.url/m.test(readText(file)),
  );
  assert.deepEqual(offenders, []);
});

test('native/core does not refer to napi', () => {
  const offenders = listFiles('native/core', ['.rs', 'Cargo.toml']).filter((file) => {
    // Ignores lines that start with `//` or `#`. The core crate must stay independent of Node.js, whose bindings use
    // napi.
    const code = readText(file).replaceAll(/^\s*(\/\/|#).*$/gm, '');
    return /\bnapi(_derive)?\b/.test(code);
  });
  assert.deepEqual(offenders, []);
});
