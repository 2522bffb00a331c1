import assert from 'node:assert/strict';
import { test } from 'node:test';
import { failedOperation } from '../../simulation/expected-failures.js';
import { readText } from '../../support/sources.js';

test('the simulator recognizes the messages with which the engine reports storage failures', () => {
  const sources = {
    'native/core/src/engine/apply.rs': 'store-write',
    'native/core/src/engine/maintenance.rs': 'store-flush',
    'native/core/src/engine/snapshots/install.rs': 'snapshot',
    'native/core/src/engine/snapshots/remove.rs': 'snapshot',
  };
  for (const [path, operation] of Object.entries(sources)) {
    // The engine puts "cannot" before the name of the operation that failed.
    const literals = (readText(path).match(/".*"/g) ?? []).map((literal) => `cannot ${literal.slice(1)}`);
    assert.ok(
      literals.some((message) => failedOperation(new Error(message)) === operation),
      path,
    );
  }
});
