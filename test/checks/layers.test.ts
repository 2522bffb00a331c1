// Checks that imports follow the layering of ts/, and that only one file loads the native addon.
import assert from 'node:assert/strict';
import { test } from 'node:test';
import { type Import, importsOf, listFiles, readText, resolveImport } from '../support/sources.js';

/** Maps each layer to the other layers that it may import. docs/design.md describes the layers. */
const MAY_IMPORT: Readonly<Record<string, readonly string[]>> = {
  raft: [],
  base: [],
  tls: ['base'],
  proto: ['tls', 'base', 'raft'],
  storage: ['base', 'proto'],
  transport: ['tls', 'base', 'proto', 'raft'],
  client: ['tls', 'base', 'proto'],
  doctor: ['base', 'proto'],
  adapters: ['base', 'client'],
  cluster: ['base', 'proto'],
  host: ['base', 'proto', 'raft', 'storage', 'transport', 'cluster'],
  kv: ['tls', 'base', 'proto', 'raft', 'storage', 'transport', 'cluster', 'host'],
  redis: ['tls', 'base', 'proto', 'transport', 'kv', 'client'],
  server: [
    'tls',
    'doctor',
    'redis',
    'base',
    'proto',
    'raft',
    'storage',
    'transport',
    'cluster',
    'host',
    'kv',
    'client',
  ],
  embed: ['tls', 'base', 'proto', 'raft', 'storage', 'transport', 'cluster', 'host', 'kv', 'client', 'server'],
  engine: ['base', 'proto', 'kv', 'client', 'embed'],
  simulation: ['base', 'proto', 'storage', 'transport', 'kv', 'client', 'embed', 'engine'],
  cli: [
    'doctor',
    'tls',
    'base',
    'proto',
    'raft',
    'storage',
    'transport',
    'host',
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
    'host',
    'kv',
    'client',
    'server',
    'embed',
    'engine',
    'client.ts',
  ],
  'simulation.ts': ['simulation'],
};

const LOADER = 'ts/storage/native.ts';
const files = listFiles('ts', ['.ts']);
const imports = new Map<string, Import[]>(files.map((file) => [file, importsOf(readText(file))]));

/**
 * Returns the layer of a file: `raft` for `ts/raft/raft-log.ts`. A top-level file such as `ts/client.ts` is its own
 * layer.
 */
function roomOf(file: string): string {
  return file.split('/')[1] ?? '';
}

function loadsAddon(specifier: string): boolean {
  return specifier === '#native' || specifier.endsWith('.node') || /(^|\/)native\/index\.js$/.test(specifier);
}

test('the scan of ts/ finds source files, with both value and type imports', () => {
  assert.ok(files.length > 20, `${files.length} files under ts/`);
  const seen = [...imports.values()].flat();
  assert.ok(seen.some((each) => each.specifier.startsWith('./') && !each.typeOnly));
  assert.ok(seen.some((each) => each.typeOnly));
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
    importsOf(text).map((each) => each.specifier),
    names,
  );
  assert.deepEqual(
    importsOf(text)
      .filter((each) => each.typeOnly)
      .map((each) => each.specifier),
    ['./b.js', './c.js'],
  );
});

test('every directory of ts/ is a declared layer', () => {
  assert.deepEqual(
    [...new Set(files.map(roomOf))].filter((room) => !(room in MAY_IMPORT)),
    [],
  );
});

test('no two layers are allowed to import each other', () => {
  const ranks = Object.keys(MAY_IMPORT).filter((room) => !room.endsWith('.ts'));
  for (const room of ranks) {
    for (const lower of MAY_IMPORT[room] ?? []) {
      assert.ok(!(MAY_IMPORT[lower] ?? []).includes(room), `${room} and ${lower} may import each other`);
    }
  }
});

test('every file imports only from the layers that its layer may use', () => {
  const wrong: string[] = [];
  for (const [file, specifiers] of imports) {
    const room = roomOf(file);
    for (const { specifier } of specifiers) {
      const target = resolveImport(file, specifier);
      if (target === undefined) continue;
      if (!target.startsWith('ts/')) {
        wrong.push(`${file} imports from outside ts/: ${specifier}`);
        continue;
      }
      const other = roomOf(target);
      if (other !== room && !(MAY_IMPORT[room] ?? []).includes(other)) wrong.push(`${file} imports ${target}`);
    }
  }
  assert.deepEqual(wrong, []);
});

test('the Raft core imports nothing outside its own directory', () => {
  const outside = [...imports]
    .filter(([file]) => roomOf(file) === 'raft')
    .flatMap(([file, list]) =>
      list.filter((each) => !each.specifier.startsWith('./')).map((each) => `${file}: ${each.specifier}`),
    );
  assert.deepEqual(outside, []);
});

test('there are no import cycles at run time', () => {
  const done = new Set<string>();
  const path: string[] = [];
  const visit = (file: string): void => {
    if (path.includes(file)) assert.fail(`import cycle: ${[...path.slice(path.indexOf(file)), file].join(' -> ')}`);
    if (done.has(file)) return;
    path.push(file);
    for (const { specifier, typeOnly } of imports.get(file) ?? []) {
      const target = typeOnly ? undefined : resolveImport(file, specifier);
      if (target !== undefined && !target.includes('/generated')) visit(target);
    }
    path.pop();
    done.add(file);
  };
  for (const file of files.filter((name) => !name.includes('/generated'))) visit(file);
});

test(`only ${LOADER} loads the addon`, () => {
  const doors = [...imports]
    .filter(([, list]) => list.some((each) => loadsAddon(each.specifier)))
    .map(([file]) => file);
  assert.deepEqual(
    doors.filter((file) => file !== LOADER),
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
  for (const file of files.filter((name) => name === 'ts/client.ts' || ['client', 'adapters'].includes(roomOf(name))))
    visit(file);
  assert.ok(!reached.has(LOADER));
});

test('importing eraft statically loads no package except flatbuffers, and does not load node:tls', () => {
  const reached = new Set(['ts/index.ts']);
  for (const file of reached) {
    if (!imports.has(file)) continue;
    for (const { specifier, typeOnly } of importsOf(readText(file).replaceAll(/\bimport\(/g, '('))) {
      if (!typeOnly) reached.add(resolveImport(file, specifier) ?? specifier);
    }
  }
  assert.deepEqual(
    [...reached].filter((name) => !/^(ts\/|node:)/.test(name)),
    ['flatbuffers'],
  );
  assert.ok(!reached.has('node:tls'), 'node:tls must be loaded only when TLS is used');
});

test('native/core does not refer to napi', () => {
  const naming = listFiles('native/core', ['.rs', 'Cargo.toml']).filter((file) => {
    const code = readText(file).replaceAll(/^\s*(\/\/|#).*$/gm, '');
    return /\bnapi(_derive)?\b/.test(code);
  });
  assert.deepEqual(naming, []);
});
