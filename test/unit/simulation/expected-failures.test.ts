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
    const literals = readText(path).match(/".*"/g) ?? [];
    assert.ok(
      literals.some((message) => failedOperation(new Error(message)) === operation),
      path,
    );
  }
});
