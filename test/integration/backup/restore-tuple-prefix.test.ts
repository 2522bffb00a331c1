import assert from 'node:assert/strict';
import { writeFile } from 'node:fs/promises';
import { join } from 'node:path';
import { test } from 'node:test';
import { EXIT } from '../../../ts/cli/exit.js';
import { codecs, Store } from '../../../ts/index.js';
import { eraft } from '../../support/cli.js';
import { withTempDir } from '../../support/directories.js';

test('restoring a tuple prefix spares the keys whose element continues with a zero byte', () =>
  withTempDir(async (root) => {
    await using store = await Store.open({ dir: join(root, 'data'), timeoutMs: 60_000 });
    const orders = store.as(codecs.tuple<[string, number]>(), 'utf8');
    const file = join(root, 'backup');
    await orders.put(['ada', 1], 'saved');
    await writeFile(file, store.backup());
    await orders.put(['ada', 1], 'changed');
    await orders.put(['ada\0x', 1], 'other');

    const env = { ERAFT_ENDPOINTS: (await store.serve({ listen: '127.0.0.1:0' })).address };
    const { code, stderr } = await eraft(['restore', file, '--tuple-key', '--prefix', '["ada"]', '--replace'], { env });
    assert.equal(code, EXIT.ok, stderr);
    assert.deepEqual([await orders.get(['ada', 1]), await orders.get(['ada\0x', 1])], ['saved', 'other']);
  }));
