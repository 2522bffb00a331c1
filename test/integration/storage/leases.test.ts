// Tests reads under a lease in the storage engine: rules 8 to 11 of docs/internals/read-leases.md.

import assert from 'node:assert/strict';
import { type TestContext, test } from 'node:test';
import { COMMAND } from '../../../ts/proto/command-batch.js';
import { frameBody } from '../../../ts/proto/frame.js';
import { CONSISTENCY, ReadKeyBuffer } from '../../../ts/proto/read-batch.js';
import { encodeLockRequests, WANTS } from '../../../ts/proto/txn.js';
import { attachStorage, CACHED_HEADER_BYTES, type LeaseCheck, type Storage } from '../../../ts/storage/index.js';
import { commandBatch, GROUP, makeTempDir, putBatch, StorageDriver } from '../../support/storage.js';

const FOREVER = Number.POSITIVE_INFINITY;
/** A lease does not serve keys that expire by its log time horizon. This value excludes no key. */
const NO_HORIZON = 0;

/** Opens a storage in which `a` and `b` have the value 1. */
async function open(t: TestContext): Promise<StorageDriver> {
  t.after(() => driver.close()); // before the directory is removed
  const driver = await StorageDriver.open({ dir: makeTempDir(t) });
  await driver.writeAndApply(putBatch({ a: '1', b: '1' }));
  return driver;
}

function checkRead(storage: Storage, keys: string[]): LeaseCheck {
  const buffer = new ReadKeyBuffer();
  for (const key of keys) buffer.add(key);
  return storage.leases.checkRead(
    GROUP,
    frameBody(buffer.encodeFrame(CONSISTENCY.linearizable, /* flags */ 0, /* minRevision */ 0)),
  );
}

/** Reads each key under the lease, and asserts that `checkRead` agrees. */
function read(storage: Storage, ...keys: string[]): string[] {
  return keys.map((key) => {
    const out = Buffer.alloc(CACHED_HEADER_BYTES + 8);
    const lookup = storage.stateMachine.getLeased(GROUP, Buffer.from(key), out);
    assert.equal(checkRead(storage, [key]).kind === 'ready', lookup.kind !== 'miss');
    return lookup.kind === 'written' ? out.toString('utf8', CACHED_HEADER_BYTES, lookup.bytes) : lookup.kind;
  });
}

test('a key is read only between the start of a lease and its expiry or end', async (t) => {
  const { storage } = await open(t);
  const { leases } = storage;
  assert.deepEqual(read(storage, 'a'), ['miss']);
  leases.start(GROUP, leases.now(), NO_HORIZON);
  assert.deepEqual(read(storage, 'a'), ['miss']);
  assert.equal(leases.tryUse(GROUP), false);
  leases.start(GROUP, FOREVER, NO_HORIZON);
  assert.deepEqual(read(storage, 'a', 'c'), ['1', 'absent']);
  assert.deepEqual([leases.takeWasRead(GROUP), leases.takeWasRead(GROUP)], [true, false]);
  leases.end(GROUP);
  assert.deepEqual(read(storage, 'a'), ['miss']);
  assert.equal(leases.readCount(), 2);
});

test('an unapplied entry blocks only the keys that it writes, also after the lease is extended', async (t) => {
  const driver = await open(t);
  const { storage } = driver;
  storage.leases.start(GROUP, /* expiresAtMs */ 0, NO_HORIZON);
  driver.submit(putBatch({ a: '2' }), putBatch({ c: '2' }));
  storage.leases.start(GROUP, FOREVER, NO_HORIZON);
  assert.deepEqual(read(storage, 'a', 'b', 'c'), ['miss', '1', 'miss']);
  assert.deepEqual(checkRead(storage, ['b', 'a']), { kind: 'afterApplying', index: driver.lastIndex });
  await driver.writeAndApply();
  assert.deepEqual(read(storage, 'a', 'b', 'c'), ['2', '1', '2']);
});

test('an unapplied entry blocks all keys if it precedes the lease or does not name its keys', async (t) => {
  const driver = await open(t);
  const { storage } = driver;
  const noOp: Uint8Array[] = [];
  for (const batches of [[putBatch({ a: '2' })], noOp, [commandBatch(COMMAND.deleteRange, 'x', 'y')]]) {
    driver.submit(...batches);
    storage.leases.start(GROUP, FOREVER, NO_HORIZON);
    assert.deepEqual(read(storage, 'b'), ['miss']);
    await driver.writeAndApply();
    assert.deepEqual(read(storage, 'b'), ['1']);
  }
});

test('a key that a transaction has locked is not read', async (t) => {
  const driver = await open(t);
  driver.storage.leases.start(GROUP, FOREVER, NO_HORIZON);
  const lockRequests = encodeLockRequests(['a'], () => WANTS.nothing);
  await driver.writeAndApply(commandBatch(COMMAND.prepare, 'a', lockRequests, { coordinator: 2 }));
  assert.deepEqual(read(driver.storage, 'a', 'b'), ['miss', '1']);
});

for (const cause of ['the horizon', 'an unapplied entry']) {
  test(`a key is not read once ${cause} has reached its deadline`, async (t) => {
    const driver = await open(t);
    const { storage } = driver;
    await driver.writeAndApply(commandBatch(COMMAND.put, 'a', '2', { ttlMs: 100 }));
    storage.leases.start(GROUP, FOREVER, /* logTimeHorizon */ 99);
    assert.deepEqual(read(storage, 'a'), ['2']);
    driver.logTime = 100;
    if (cause === 'the horizon') storage.leases.start(GROUP, FOREVER, /* logTimeHorizon */ FOREVER);
    else driver.submit(putBatch({ c: '2' }));
    assert.deepEqual(read(storage, 'a', 'b'), ['miss', '1']);
    await driver.writeAndApply();
    assert.deepEqual(read(storage, 'a', 'b'), ['absent', '1']);
  });
}

test('a read that is malformed or has no keys is refused', async (t) => {
  const { storage } = await open(t);
  storage.leases.start(GROUP, FOREVER, NO_HORIZON);
  assert.equal(storage.leases.checkRead(GROUP, new Uint8Array(3)).kind, 'refused');
  assert.equal(checkRead(storage, []).kind, 'refused');
});

test('all handles see a lease until the handle that started it is closed', async (t) => {
  const { storage } = await open(t);
  const holder = attachStorage(storage.token, () => undefined);
  holder.leases.start(GROUP, FOREVER, NO_HORIZON);
  await attachStorage(storage.token, () => undefined).close();
  assert.deepEqual(read(storage, 'a'), ['1']);
  await holder.close();
  assert.deepEqual(read(storage, 'a'), ['miss']);
  assert.throws(() => read(holder, 'a'), { code: 'ERAFT_CLOSED' });
});
