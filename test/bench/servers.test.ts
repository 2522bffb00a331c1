// Runs the `bench:servers` benchmark end to end, with TLS and access control.
import assert from 'node:assert/strict';
import { readFileSync } from 'node:fs';
import { join } from 'node:path';
import { test } from 'node:test';
import type { ServersRow } from '../../bench/servers/backends.js';
import { main } from '../../bench/servers/main.js';
import { withTempDir } from '../support/directories.js';

test('a short run measures puts and gets on both backends', () =>
  withTempDir(async (dir) => {
    const file = join(dir, 'results.json');
    assert.equal(
      await main([...'--only tls-auth --warmup-ops 4000 --rounds 1 --seconds 1 --json'.split(' '), file]),
      0,
    );
    const rows: ServersRow[] = JSON.parse(readFileSync(file, 'utf8')).rows;
    const measured = rows.filter(({ uws, ws }) => uws?.opsPerSecond && ws?.opsPerSecond);
    assert.deepEqual(
      measured.map(({ workload }) => workload),
      ['put', 'get'],
    );
  }));
