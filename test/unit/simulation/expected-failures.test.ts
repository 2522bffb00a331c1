import assert from 'node:assert/strict';
import { test } from 'node:test';
import { EraftError } from '../../../ts/base/errors.js';
import { failedOperation } from '../../simulation/expected-failures.js';
import { ProcessSupervisor, type ProcessSupervisorDeps } from '../../simulation/process-supervisor.js';
import { Simulation } from '../../support/simulated/simulation.js';
import { readText } from '../../support/sources.js';

test('the simulator recognizes the messages with which the engine reports storage failures', () => {
  const sources = {
    'native/core/src/engine/apply.rs': 'store-write',
    'native/core/src/engine/maintenance.rs': 'store-flush',
    'native/core/src/engine/snapshots/discard.rs': 'snapshot',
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

/**
 * Injects I/O errors into the first and the tenth next file operation of node 1. Then ends its process in each of the
 * given ways at the same instant: 'power' is a crash, and 'process' a graceful stop.
 */
async function killWithPendingErrors(sim: Simulation, modes: readonly ('power' | 'process')[]) {
  const tasks: (() => Promise<void>)[] = [];
  const deps: Partial<ProcessSupervisorDeps> = { cluster: sim, enqueueTask: (task) => void tasks.push(task) };
  const supervisor = new ProcessSupervisor(deps as ProcessSupervisorDeps);
  const node = sim.node(1);
  for (const operation of [1, 10]) {
    supervisor.expectedFailures.add(node, 'error');
    node.storage?.failOperation(operation, 'error');
  }
  for (const mode of modes) supervisor.killAndRestart(node, mode, /* restartAfterMs */ 60_000);
  for (const task of tasks) await task();
  return supervisor.expectedFailures;
}

test('a crash removes the injected I/O errors, so no start may fail afterwards', async () => {
  await using sim = await Simulation.start({ seed: 1, ids: [1] });
  const expected = await killWithPendingErrors(sim, ['power']);
  assert.equal(expected.isExpectedOpenError(sim.node(1), new EraftError('ERAFT_IO', 'not injected')), false);
  await sim.start(1);
});

test('an injected I/O error explains a failed start if a graceful stop has preceded the crash', async () => {
  await using sim = await Simulation.start({ seed: 1, ids: [1] });
  const expected = await killWithPendingErrors(sim, ['process', 'power']);
  await assert.rejects(sim.start(1), (error) => expected.isExpectedOpenError(sim.node(1), error));
});
