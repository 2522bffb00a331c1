// A node with a loopback address may join a cluster only if all members are on the same machine.
import assert from 'node:assert/strict';
import { networkInterfaces } from 'node:os';
import { join } from 'node:path';
import { test } from 'node:test';
import { joinCluster } from '../../../ts/embed/join.js';
import { Store } from '../../../ts/index.js';
import { SMALL_STORE_OPTIONS } from '../../support/access-control.js';
import { eraft } from '../../support/cli.js';
import { TEST_TIMEOUT_MS, withTempDir } from '../../support/directories.js';
import { goldenFile } from '../../support/golden.js';
import { assertMentions, goldenErrors } from '../../support/messages.js';
import { freePort } from '../../support/ports.js';

const assertGolden = goldenFile(import.meta.url);
/** Returns a matcher that checks an error's code, and compares its message with the golden file. */
const goldenError = goldenErrors(assertGolden);

/** The version fields of a join request: the release, and the range of feature levels that it supports. */
const VERSION_FIELDS = { version: '1', levelMin: 1, levelMax: 1 };
/** An address that is reserved for documentation (RFC 5737), and so is never local. */
const REMOTE_ADDRESS = '203.0.113.7:2470';
/** An address of this machine other than loopback, if it has one. */
const EXTERNAL_IP = Object.values(networkInterfaces())
  .flat()
  .find((info) => info?.family === 'IPv4' && !info.internal)?.address;

const freeLoopbackAddress = async (): Promise<string> => `127.0.0.1:${await freePort()}`;

test('a node with a loopback address cannot join if a member is on another machine', { timeout: TEST_TIMEOUT_MS }, () =>
  withTempDir(async (root) => {
    await using first = await Store.open({
      ...SMALL_STORE_OPTIONS,
      dir: join(root, 'a'),
      peerListen: await freeLoopbackAddress(),
    });
    const { address } = await first.serve({ listen: await freeLoopbackAddress() });
    await first.ready(); // A new node with a peer address waits 4 s before it forms a cluster.
    // Register a member on another machine. No such node runs. `directoryId` identifies its data directory.
    await first.cluster.join({ ...VERSION_FIELDS, directoryId: '1'.repeat(16), address: REMOTE_ADDRESS });
    const joinRequest = { ...VERSION_FIELDS, directoryId: '2'.repeat(16), address: await freeLoopbackAddress() };
    await assert.rejects(joinCluster(address, joinRequest), { code: 'ERAFT_CONFIG' });

    const addressFlags = [
      '--listen',
      await freeLoopbackAddress(),
      '--peer-listen',
      joinRequest.address,
      '--join',
      address,
    ];
    const { code, stderr } = await eraft(['serve', '--dir', join(root, 'b'), ...addressFlags]);
    assert.equal(code, 2);
    assertMentions(stderr, REMOTE_ADDRESS, '--peer-listen');
    // Log lines are JSON objects.
    const withoutLogLines = stderr.replaceAll(/^\{.*\n/gm, '');
    assertGolden('a member is on another machine', withoutLogLines);
    assert.equal((await first.cluster.nodes()).length, 2);
    assert.equal((await joinCluster(address, { ...joinRequest, address: '203.0.113.8:2470' })).id, 3);
  }),
);

test(
  'a node with a loopback address cannot join through a remote peer port unless it is already a member',
  { timeout: TEST_TIMEOUT_MS },
  () =>
    withTempDir(async (root) => {
      const listen = await freeLoopbackAddress();
      await using first = await Store.open({ ...SMALL_STORE_OPTIONS, dir: join(root, 'a'), peerListen: listen });
      await first.ready();
      const joinRequest = { ...VERSION_FIELDS, directoryId: '2'.repeat(16), address: await freeLoopbackAddress() };
      // The last argument makes every address count as remote.
      const joinRemotely = () => joinCluster(listen, joinRequest, undefined, undefined, async () => true);
      await assert.rejects(joinRemotely(), goldenError('the peer port is on another machine', 'ERAFT_CONFIG'));
      assert.equal((await first.cluster.nodes()).length, 1);
      await first.cluster.join(joinRequest);
      assert.equal((await joinRemotely()).id, 2);
    }),
);

const skip = EXTERNAL_IP === undefined && 'this machine has loopback addresses only';
test(
  'a node with a loopback address can join members that use another address of the same machine',
  { timeout: TEST_TIMEOUT_MS, skip },
  () =>
    withTempDir(async (root) => {
      const listen = `${EXTERNAL_IP}:${await freePort()}`;
      await using first = await Store.open({
        ...SMALL_STORE_OPTIONS,
        dir: join(root, 'a'),
        peerListen: listen,
        insecure: true,
      });
      const { address } = await first.serve({ listen: await freeLoopbackAddress() });
      await using second = await Store.open({
        ...SMALL_STORE_OPTIONS,
        dir: join(root, 'b'),
        peerListen: await freeLoopbackAddress(),
        join: listen,
      });
      await using third = await Store.open({
        ...SMALL_STORE_OPTIONS,
        dir: join(root, 'c'),
        peerListen: await freeLoopbackAddress(),
        join: address,
      });
      assert.deepEqual([second.id, third.id], [2, 3]);
    }),
);
