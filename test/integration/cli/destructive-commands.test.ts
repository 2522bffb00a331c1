// The commands of docs/how-to/operate/events.md that destroy data of a standalone store. Each must leave one event.
import assert from 'node:assert/strict';
import { mkdtempSync, rmSync, writeFileSync } from 'node:fs';
import { tmpdir } from 'node:os';
import { join } from 'node:path';
import { after, test } from 'node:test';
import { EXIT } from '../../../ts/cli/exit.js';
import { Store } from '../../../ts/index.js';
import { eraft } from '../../support/cli.js';
import { eventually } from '../../support/eventually.js';

const dir = mkdtempSync(join(tmpdir(), 'eraft-destructive-'));
const store = await Store.open({ dir: join(dir, 'data'), timeoutMs: 60_000 });
const env = { ERAFT_ENDPOINTS: (await store.serve({ listen: '127.0.0.1:0' })).address, ERAFT_TIMEOUT_MS: '60000' };
const run = (command: string) => eraft(command.split(' '), { env });
after(async () => {
  await store.close();
  rmSync(dir, { recursive: true });
});

await store.put('a/key', 'saved');
await store.users.add('ada', {});
await store.cluster.setBackup({ target: join(dir, 'location') });
await store.cluster.backupNow();
await run(`backup ${dir}/file`);
writeFileSync(join(dir, 'lines'), '{"key":"a/key","value":"imported"}\n');

/** The command, the option without which it is refused, and the type of its event. */
const COMMANDS = [
  ['delete --prefix a/', '--yes', 'range-deletion'],
  [`restore ${dir}/file --prefix a/`, '--merge', 'admin'],
  [`restore ${dir}/file --all`, '--replace', 'admin'],
  [`import ${dir}/lines`, '--overwrite', 'admin'],
  [`backup enable ${dir}/location --retention 1h`, undefined, 'setting'],
  ['user remove ada', undefined, 'user'],
] as const;

/**
 * Adds a marker to the event log by changing a setting to a value that is unique to `markerNumber`. Returns the
 * marker's id once it is stored, and thus all earlier events are.
 */
async function markLog(markerNumber: number): Promise<number> {
  const budget = (16 + markerNumber) * 2 ** 20;
  await store.cluster.setCostBudgets({ restricted: budget });
  return await eventually(async () => {
    const events = await store.cluster.events({ type: 'setting' });
    return events.find(({ message }) => message.includes(`${budget}`))?.id ?? assert.fail();
  });
}

for (const [index, [command, option, type]] of COMMANDS.entries())
  test(`${command.replace(dir, '')} ${option === undefined ? '' : `needs ${option}, and `}leaves one event`, async () => {
    await store.put('a/key', 'current');
    const first = await markLog(2 * index);
    if (option !== undefined) {
      assert.equal((await run(command)).code, EXIT.usage);
      assert.equal(await store.as('utf8', 'utf8').get('a/key'), 'current');
    }
    const { code, stderr } = await run(option === undefined ? command : `${command} ${option}`);
    assert.equal(code, EXIT.ok, stderr);
    const last = await markLog(2 * index + 1);
    const events = (await store.cluster.events()).filter(({ id }) => first < id && id < last);
    assert.deepEqual(
      events.map((event) => event.type),
      [type],
    );
  });

test('a cluster that was restored into a data directory says so in its event log', async () => {
  await run(`restore ${dir}/file --dir ${dir}/restored`);
  await using restored = await Store.open({ dir: join(dir, 'restored') });
  await eventually(async () => assert.equal((await restored.cluster.events({ type: 'admin' })).length, 1));
});
