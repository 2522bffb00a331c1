// Checks that a name in ts/ has one meaning, so that a search for it finds one definition.
import assert from 'node:assert/strict';
import { test } from 'node:test';
import { listFiles, readText } from '../../support/sources.js';

/** Matches every class, and every exported interface and type. */
const DECLARATION = /^(?:(?:export )?(?:abstract )?class|export (?:interface|type)) (\w+)/gm;

test('no two classes, exported interfaces or exported types in ts/ share a name', () => {
  const filesByName = new Map<string, string[]>();
  for (const file of listFiles('ts', ['.ts', '.tsx']).filter((path) => !path.includes('/generated/')))
    for (const [, name = ''] of readText(file).matchAll(DECLARATION))
      filesByName.set(name, [...(filesByName.get(name) ?? []), file]);
  assert.ok(filesByName.size > 500, 'the scan found too few declarations');
  const shared = [...filesByName].filter(([, files]) => files.length > 1);
  assert.deepEqual(Object.fromEntries(shared), {});
});
