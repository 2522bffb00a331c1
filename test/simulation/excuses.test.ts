import assert from 'node:assert/strict';
import { test } from 'node:test';
import { readText } from '../support/sources.js';
import { failedOperation } from './excuses.js';

test('the simulator recognizes the messages with which the engine reports storage failures', () => {
  const sources = {
    'apply/steps.rs': 'store-write',
    'upkeep.rs': 'store-flush',
    'snapshots/install.rs': 'snapshot',
    'snapshots/remove.rs': 'snapshot',
  };
  for (const [path, operation] of Object.entries(sources)) {
    const literals = readText(`native/core/src/engine/${path}`).match(/".*"/g) ?? [];
    assert.ok(
      literals.some((message) => failedOperation(new Error(message)) === operation),
      path,
    );
  }
});
