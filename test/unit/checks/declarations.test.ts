// Checks that the published type declarations work with TypeScript 5.2, the oldest version that eraft supports.
import assert from 'node:assert/strict';
import { test } from 'node:test';
import { importsOf, readText } from '../../support/sources.js';

/** Returns the declaration files that are reachable from the package's entry points. */
function reachableDeclarations(): string[] {
  const visited = new Set<string>();
  const visit = (path: string): void => {
    if (visited.has(path)) return;
    visited.add(path);
    for (const { specifier } of importsOf(readText(path))) {
      if (!specifier.startsWith('.')) continue;
      visit(new URL(specifier.replace(/\.js$/, '.d.ts'), `file:///${path}`).pathname.slice(1));
    }
  };
  for (const entry of ['build/dist/index.d.ts', 'build/dist/client.d.ts']) visit(entry);
  return [...visited];
}

test('no declaration needs a TypeScript newer than 5.2', () => {
  const files = reachableDeclarations();
  assert.ok(files.length > 20, files.join());
  // Typed arrays have type parameters only since TypeScript 5.7. Use `OwnedBytes` from ts/base/bytes.ts instead.
  const incompatible = files.filter((path) =>
    /\b((Big)?(Uint|Int|Float)\w*Array|DataView|Buffer)</.test(readWithoutComments(path)),
  );
  assert.deepEqual(incompatible, []);
});

function readWithoutComments(path: string): string {
  return readText(path).replaceAll(/\/\*[\s\S]*?\*\//g, '');
}
