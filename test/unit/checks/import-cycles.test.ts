// Checks that imports point one way between all product files, in TypeScript and in Rust.
import assert from 'node:assert/strict';
import { test } from 'node:test';
import { importsOf, listFiles, readText, resolveImport } from '../../support/sources.js';
import { RustCrate } from './rust-modules.js';

/** Returns one line for each file that is part of a cycle, with those of its imports that lead back to it. */
function cyclesOf(graph: ReadonlyMap<string, readonly string[]>): string[] {
  const reachable = new Map<string, Set<string>>();
  for (const [file, imports] of graph) {
    // The loop also visits what it adds to the set.
    const reached = new Set(imports);
    for (const other of reached) for (const next of graph.get(other) ?? []) reached.add(next);
    reachable.set(file, reached);
  }
  return [...graph].flatMap(([file, imports]) => {
    const cyclic = new Set(imports.filter((other) => reachable.get(other)?.has(file)));
    return cyclic.size === 0 ? [] : `${file} -> ${[...cyclic].join(', ')}`;
  });
}

function assertNone(findings: readonly string[]): void {
  assert.ok(findings.length === 0, findings.join('\n'));
}

const crates = listFiles('native', ['lib.rs']).map(
  (root) => new RustCrate(listFiles(root.replace('/lib.rs', ''), ['.rs']).map((file) => [file, readText(file)])),
);

test('no files of ts/ import each other in a cycle, counting type imports', () => {
  const files = new Set(listFiles('ts', ['.ts', '.tsx']));
  const importedBy = (file: string) =>
    importsOf(readText(file)).flatMap(({ specifier }) => {
      const target = resolveImport(file, specifier);
      return target === undefined ? [] : [target, `${target}x`].filter((name) => files.has(name));
    });
  assertNone(cyclesOf(new Map([...files].map((file) => [file, importedBy(file)]))));
});

test('no Rust files import each other in a cycle', () => {
  const graph = new Map(crates.flatMap((crate) => [...crate.imports()]));
  assert.ok([...graph.values()].flat().length > 100, 'the scan found too few imports');
  assertNone(cyclesOf(graph));
});

test('the methods of a Rust type are in the file that defines it', () => {
  assertNone(crates.flatMap((crate) => crate.detachedImpls()));
});

test('the Rust scan follows use trees, inline paths and re-exports, and skips comments and unit tests', () => {
  const crate = new RustCrate([
    ['src/lib.rs', 'mod a;\nmod c;\nmod d;'],
    ['src/a/mod.rs', 'mod b;\npub use b::Inner as B;'],
    ['src/a/b.rs', 'pub struct Inner(super::super::c::C);\nimpl Inner {}'],
    ['src/c.rs', 'use crate::{a::{self, B}, d::D};\npub struct C;\nimpl<T> B<T> {}\nimpl D for B {}'],
    ['src/d.rs', '// crate::c::C\npub trait D {}\n#[cfg(test)]\nmod tests {\n    use crate::c::C;\n}'],
  ]);
  assert.deepEqual(cyclesOf(crate.imports()), ['src/a/b.rs -> src/c.rs', 'src/c.rs -> src/a/b.rs']);
  assert.deepEqual(crate.detachedImpls(), ['src/c.rs: impl B']);
});
