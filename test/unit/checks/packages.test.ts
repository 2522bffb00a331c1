// Checks package.json: its entry points exist, and its dependencies run on every supported Node.js version.
import assert from 'node:assert/strict';
import { test } from 'node:test';
import { VERSION } from '../../../ts/base/version.js';
import { readText } from '../../support/sources.js';

interface Manifest {
  readonly version: string;
  readonly engines: { readonly node: string };
  readonly bin: Readonly<Record<string, string>>;
  readonly exports: Readonly<Record<string, string | { readonly types: string; readonly default: string }>>;
  readonly imports: Readonly<Record<string, { readonly types: string; readonly default: string }>>;
  readonly dependencies: Readonly<Record<string, string>>;
  readonly devDependencies: Readonly<Record<string, string>>;
}

interface LockedPackage {
  readonly version?: string;
  readonly engines?: { readonly node?: string };
  readonly optional?: boolean;
  readonly optionalDependencies?: Readonly<Record<string, string>>;
}

const manifest = JSON.parse(readText('package.json')) as Manifest;
const lockFile = JSON.parse(readText('package-lock.json')) as {
  readonly packages: Readonly<Record<string, LockedPackage>>;
};

/** Returns whether `range` includes Node.js 20.19.0. Supports only the simple ranges that occur in `engines` fields. */
function allowsOldestSupportedNode(range: string): boolean {
  if (range.trim() === '*') return true;
  return range.split('||').some((alternative) => {
    const text = alternative.trim().replaceAll(/\s+/g, '');
    const [, operator = '', major = '0', minor = '0'] = /^(>=|\^|~|>)?v?(\d+)(?:\.(\d+|x))?/.exec(text) ?? [];
    // Whether the version in this alternative is 20.19 or older.
    const isAtMostOldest = Number(major) < 20 || (Number(major) === 20 && (minor === 'x' || Number(minor) <= 19));
    if (operator === '>=' || operator === '>') return isAtMostOldest;
    return Number(major) === 20 && isAtMostOldest;
  });
}

test('the range check accepts exactly the ranges that include Node.js 20.19', () => {
  for (const range of ['*', '>=20', '^20.17.0 || ^22.13.0 || >= 23.5.0', '>= 10', '20.x || 22.x', '>=20.19']) {
    assert.ok(allowsOldestSupportedNode(range), range);
  }
  for (const range of ['>=22', '^22.20 || ^24.12', '^20.20.0', '21'])
    assert.ok(!allowsOldestSupportedNode(range), range);
});

test('every dependency runs on the oldest Node.js version that eraft supports', () => {
  assert.equal(manifest.engines.node, '>=20.19');
  const needNewerNode = Object.entries(lockFile.packages)
    .filter(([, { engines }]) => engines?.node !== undefined && !allowsOldestSupportedNode(engines.node))
    .map(([name, { engines }]) => `${name}: ${engines?.node}`);
  assert.deepEqual(needNewerNode, []);
});

test('every dependency is pinned to an exact version', () => {
  const workspace = JSON.parse(readText('scripts/api/package.json')) as Manifest;
  const dependencies = [manifest.dependencies, manifest.devDependencies, workspace.devDependencies].flatMap(
    (versions) => Object.entries(versions),
  );
  assert.deepEqual(
    // An exact version may follow an alias prefix, as in `npm:name@1.2.3`.
    dependencies.filter(([, version]) => !/^(npm:[^@]+@)?\d+\.\d+\.\d+$/.test(version)),
    [],
  );
});

test('the lock file lists the optional packages of every platform, as npm ci requires', () => {
  const missing: string[] = [];
  for (const [path, { optionalDependencies }] of Object.entries(lockFile.packages)) {
    for (const name of Object.keys(optionalDependencies ?? {})) {
      const isLocked =
        `node_modules/${name}` in lockFile.packages || `${path}/node_modules/${name}` in lockFile.packages;
      if (!isLocked) missing.push(`${path}: ${name}`);
    }
  }
  assert.deepEqual(missing, []);
});

test('every entry point has a source file', () => {
  const compiled = [
    ...Object.values(manifest.exports),
    ...Object.values(manifest.imports),
    ...Object.values(manifest.bin),
  ]
    .map((target) => (typeof target === 'string' ? target : target.default))
    .filter((path) => path.startsWith('./build/'));
  assert.ok(compiled.length >= 3);
  for (const path of compiled)
    assert.ok(readText(path.replace('./build/', '').replace(/\.js$/, '.ts')).length > 0, path);
});

test('VERSION equals the version in package.json', () => {
  assert.equal(VERSION, manifest.version);
});

test('eraft/client exports Client and EraftError', async () => {
  const client: Record<string, unknown> = await import('eraft/client');
  for (const name of ['Client', 'EraftError']) assert.ok(name in client, `eraft/client must export ${name}`);
});
