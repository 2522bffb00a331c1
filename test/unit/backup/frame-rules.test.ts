import assert from 'node:assert/strict';
import { test } from 'node:test';
import { BACKUP_FRAME_RULES } from '../../../ts/backup/service/frame-rules.js';
import { ShardedHarness } from '../../support/simulated/sharded-harness.js';

// A listener thread has no node from which to take the rules, so ts/server/websocket/connection.ts imports them.
test('a node has no frame rule that the WebSocket listener lacks', async () => {
  await using harness = await ShardedHarness.open({ seed: 1, nodes: 3, splits: '' });
  assert.deepEqual(harness.sim.kvNode(1).service.frameRules, BACKUP_FRAME_RULES);
});
