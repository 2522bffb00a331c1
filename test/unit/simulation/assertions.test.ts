// Clients and request handlers turn a failed assertion into an error response. The simulator must still detect it.
import assert from 'node:assert/strict';
import { test } from 'node:test';
import { invariant } from '../../../ts/base/invariant.js';
import { WritePipeline } from '../../../ts/client/writes/pipeline.js';
import { LocalShards } from '../../../ts/kv/local-shards.js';
import { drawOptions } from '../../simulation/options.js';
import { runSeed } from '../../simulation/run-seed.js';

const failAssertion = (): void => invariant(false, 'a claim of this test');

async function violatedCheck(): Promise<string | undefined> {
  return (await runSeed(drawOptions(1))).violation?.split(':', 1)[0];
}

test('a seed fails if a single assertion fails in a client', async (t) => {
  t.mock.method(WritePipeline.prototype, 'enqueue', failAssertion, { times: 1 });
  assert.equal(await violatedCheck(), 'Assertion');
});

test("a seed fails if a single assertion fails in a node's request handler", async (t) => {
  t.mock.method(LocalShards.prototype, 'write', failAssertion, { times: 1 });
  assert.equal(await violatedCheck(), 'Assertion');
});
