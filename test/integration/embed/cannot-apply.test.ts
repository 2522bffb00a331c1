// Tests a committed log entry that this version of eraft cannot apply. The node reports the error and keeps running, so
// that it does not enter a crash loop. `assertGolden(label, text)` compares a text with its stored copy in a golden
// file.
import assert from 'node:assert/strict';
import { spawn } from 'node:child_process';
import { once } from 'node:events';
import { createInterface } from 'node:readline';
import { test } from 'node:test';
import { EraftError, Store } from '../../../ts/index.js';
import { recordBytes } from '../../../ts/multiraft/log/staging.js';
import { CLI_PATH, cleanEnvironment } from '../../support/cli.js';
import { TEST_TIMEOUT_MS } from '../../support/directories.js';
import { goldenFile } from '../../support/golden.js';
import { assertMentions } from '../../support/messages.js';
import { GROUP, makeTempDir, SMALL_STORAGE_OPTIONS, StorageDriver } from '../../support/storage.js';

const assertGolden = goldenFile(import.meta.url);

/** A kind of log entry that no version defines. */
const UNKNOWN_KIND = 99;

/** Creates a store in `dir` whose last entry is committed and has an unknown kind. Returns the index of that entry. */
async function commitUnknownEntry(dir: string): Promise<number> {
  const store = await Store.open({ dir, tuning: SMALL_STORAGE_OPTIONS });
  await store.put('a', '1');
  await store.close();
  const driver = await StorageDriver.open({ dir });
  const { storage } = driver;
  const groupState = storage.recoveredGroups()[0];
  assert.ok(groupState);
  // The record has no payload, and `sealRecord` writes its header and checksum.
  const record = new Uint8Array(recordBytes(0));
  const index = groupState.lastIndex + 1;
  storage.log.sealRecord(
    record,
    0,
    record.length,
    UNKNOWN_KIND,
    GROUP,
    index,
    groupState.term,
    /* time */ 0,
    driver.nextRevision,
    /* count */ 0,
  );
  // One hard state, which commits the entry: group, term, vote and commit index.
  const hardStates = new Float64Array([GROUP, groupState.term, groupState.vote, index]);
  const walSequence = storage.log.submit(record, 0, record.length, hardStates, /* hardStateCount */ 1);
  await driver.waitUntil(() => storage.poll().durableSeq >= walSequence);
  await driver.close();
  return index;
}

test('with an entry that cannot be applied, every call fails and names the entry, also after a restart', {
  timeout: TEST_TIMEOUT_MS,
}, async (t) => {
  const dir = makeTempDir(t);
  const index = await commitUnknownEntry(dir);
  // The second iteration is the restart.
  for (const _ of [1, 2]) {
    await using store = await Store.open({ dir, tuning: SMALL_STORAGE_OPTIONS });
    const isCannotApplyError = (error: unknown): boolean => {
      assert.ok(EraftError.is(error) && error.code === 'ERAFT_FAILED', String(error));
      assertMentions(error.message, 'ERAFT_CANNOT_APPLY', index, UNKNOWN_KIND);
      assertGolden('entry of an unknown kind', error.message.replaceAll(new RegExp(`\\b${index}\\b`, 'g'), '<index>'));
      return true;
    };
    await assert.rejects(store.put('b', '2'), isCannotApplyError);
    await assert.rejects(store.get('a'), isCannotApplyError);
  }
});

test('with an entry that cannot be applied, eraft serve reports the cause in its status until it is stopped', {
  timeout: TEST_TIMEOUT_MS,
}, async (t) => {
  const dir = makeTempDir(t);
  const index = await commitUnknownEntry(dir);
  const args = ['serve', '--dir', dir, '--listen', '127.0.0.1:0', '--log-format', 'json'];
  const child = spawn(process.execPath, [CLI_PATH, ...args], { env: cleanEnvironment() });
  t.after(() => child.kill('SIGKILL'));
  let address = '';
  for await (const line of createInterface(child.stderr)) {
    const fields = line.startsWith('{') ? JSON.parse(line) : {};
    if (fields.event === 'serving') address = fields.address;
    if (address !== '' && fields.code === 'ERAFT_CANNOT_APPLY') break;
  }
  assert.notEqual(address, '');
  child.stderr.resume();
  const health = await fetch(`http://${address}/health`);
  assert.equal(health.status, 503);
  const status = await (await fetch(`http://${address}/v1/status`)).text();
  assert.match(status, /"role":"failed"/);
  assertMentions(JSON.parse(status).nodes[0].problem, 'ERAFT_CANNOT_APPLY', index);
  const exited = once(child, 'exit');
  child.kill('SIGTERM');
  // Exit code 0, and no signal.
  assert.deepEqual(await exited, [0, null]);
});
