// Checks that the numbers in docs/internals/protocol.md match the code.
import assert from 'node:assert/strict';
import { readFileSync } from 'node:fs';
import { test } from 'node:test';
import { KiB, LIMITS, MiB } from '../../../ts/base/limits.js';
import { INFLIGHT_BYTES_MAX } from '../../../ts/client/flow-control.js';
import { CALL_DEFAULTS } from '../../../ts/client/key-value-client.js';
import { COMMAND } from '../../../ts/proto/command-batch.js';
import { FRAME } from '../../../ts/proto/frame.js';

const PROTOCOL_DOC = readFileSync('docs/internals/protocol.md', 'utf8');

/** Returns the cells of the table row whose first cell is `first`. */
function tableRow(first: string): string[] {
  const line = PROTOCOL_DOC.split('\n').find((text) => text.startsWith(`| ${first} |`));
  assert.ok(line, `no row '${first}' in docs/internals/protocol.md`);
  return line
    .split('|')
    .slice(1, -1)
    .map((cell) => cell.trim());
}

function formatCount(n: number): string {
  return n.toLocaleString('en-US');
}

test('docs/internals/protocol.md lists the numbers of all frame kinds, and no others', () => {
  // Finds the table cells `| <number> | <frame name> `, with the names as the document spells them.
  const matches = [
    ...PROTOCOL_DOC.matchAll(
      /\| (\d+) \| (?:hello|bundle|cross-shard snapshot|users|watch|cancel watch|consistency|events|changes|write|read|scan|status|close read snapshot|backup|compact|compacted|change members|members|shards|shard map|place shards|shard layout|welcome|written|values|page|read snapshot closed|leader \(unsolicited\)|error) /g,
    ),
  ];
  const kinds = matches.map((match) => Number(match[1]));
  assert.deepEqual(new Set(kinds), new Set(Object.values(FRAME)));
});

test('docs/internals/protocol.md lists the command kinds with their numbers', () => {
  for (const name of ['put', 'append', 'delete', 'increment', 'deleteRange', 'transact', 'register'] as const) {
    assert.ok(PROTOCOL_DOC.includes(`\n| ${COMMAND[name]} | ${name} |`), name);
  }
  // The condition kinds share one row, which gives their first and last number.
  assert.match(PROTOCOL_DOC, new RegExp(`\\| ${COMMAND.revisionIs} … ${COMMAND.absent} \\| condition`));
});

test('the limits in docs/internals/protocol.md equal the limits in the code', () => {
  // Maps the first cell of each row in the table of limits to its expected second cell.
  const limits: Record<string, string> = {
    'frame, either way': `${LIMITS.clientFrameBytesMax / MiB} MiB, or ${LIMITS.redisFrameBytesMax / MiB} MiB for Redis`,
    key: `${formatCount(LIMITS.keyBytesMax)} bytes, at least 1`,
    value: `${LIMITS.valueBytesMax / MiB} MiB`,
    'headers of a CommandBatch': formatCount(LIMITS.batchCommandsMax),
    'countIs conditions of a CommandBatch': formatCount(LIMITS.transactionRangesMax),
    'deleteRange commands of a CommandBatch': formatCount(LIMITS.batchRangesMax),
    'bytes of a CommandBatch': `${LIMITS.batchBytesMax / MiB} MiB, or ${LIMITS.redisBatchBytesMax / MiB} MiB for one Redis request`,
    'keys of a ReadBatch': formatCount(LIMITS.readKeysMax),
    'entries, bytes of a page': `${formatCount(LIMITS.scanPageEntriesMax)}, ${LIMITS.scanPageBytesMax / MiB} MiB`,
    'keys of one deleteRange': formatCount(LIMITS.deleteRangeKeysMax),
    'pending batches of a session': formatCount(LIMITS.sessionWindow),
    'pending write bytes, and read bytes, of a `Client`': `${INFLIGHT_BYTES_MAX / MiB} MiB`,
    'queued calls of the HTTP or Redis listener': `${formatCount(CALL_DEFAULTS.queueCommandsMax)}, ${CALL_DEFAULTS.queueBytesMax / MiB} MiB`,
    'stored results of one batch, without those of operations in transactions': `${LIMITS.sessionResultBytesMax / KiB} KiB, or all after a Redis write`,
  };
  for (const [label, limit] of Object.entries(limits)) assert.equal(tableRow(label)[1], limit, label);
  // The limit on client sessions is stated in prose, outside that table.
  assert.match(PROTOCOL_DOC, new RegExp(`least recently used of ${formatCount(LIMITS.sessionsMax)}`));
});
