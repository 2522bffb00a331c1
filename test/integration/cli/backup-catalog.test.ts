import assert from 'node:assert/strict';
import { rm, truncate } from 'node:fs/promises';
import { join } from 'node:path';
import { Readable } from 'node:stream';
import { test } from 'node:test';
import { Catalog } from '../../../ts/backup/catalog.js';
import { openBackupTarget } from '../../../ts/backup/location.js';
import { seededRandom } from '../../../ts/base/random.js';
import { Store } from '../../../ts/index.js';
import { eraft } from '../../support/cli.js';
import { withTempDir } from '../../support/directories.js';

test('backup list shows ranges and gaps, and backup verify finds truncated, invalid and missing files', () =>
  withTempDir(async (dir) => {
    const location = join(dir, 'backups');
    const verify = async (...flags: string[]) => {
      const { code, stdout } = await eraft(['backup', 'verify', location, '--json', ...flags]);
      return [code, ...JSON.parse(stdout).chains.map(({ verified }: { verified: boolean }) => verified)];
    };
    assert.match((await eraft(['backup', 'verify', location])).stderr, /ERAFT_DATA_MISSING/);

    const catalog = await Catalog.open(openBackupTarget(location), {
      writer: { clusterId: 'a', random: seededRandom(1) },
    });
    const pointAt = (timeMs: number) => catalog.newPoint({ startedAtMs: timeMs, timeMs, positions: '' });
    const store = await Store.open({ dir: join(dir, 'data') });
    try {
      await store.put('key', 'value');
      for (const timeMs of [1_000, 5_000]) await catalog.addFull(pointAt(timeMs), store.backup());
    } finally {
      await store.close();
    }
    assert.match((await eraft(['backup', 'list', location])).stdout, /^gap +\S+01\.000Z +\S+05\.000Z$/m);
    assert.deepEqual(await verify(), [0, true, true]);

    const first = catalog.chainAt(1_000);
    await truncate(join(location, first.full.name), first.full.bytes - 1);
    assert.deepEqual(await verify(), [3, false, true]);
    assert.deepEqual(await verify('--latest'), [0, true]);

    const invalidFile = () => Readable.from([Buffer.from('not a backup')]);
    await catalog.addIncrement(pointAt(2_000), first.point, invalidFile());
    await rm(join(location, first.full.name));
    assert.deepEqual(await verify(), [3, true]);

    await catalog.addIncrement(pointAt(6_000), catalog.chainAt(5_000).point, invalidFile());
    assert.deepEqual(await verify('--latest'), [3, false]);
  }));
