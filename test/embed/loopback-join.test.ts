// A node with a loopback address may join a cluster only if all members are on the same machine.
import assert from 'node:assert/strict';
import { networkInterfaces } from 'node:os';
import { join } from 'node:path';
import { test } from 'node:test';
import { joinCluster } from '../../ts/embed/joining.js';
import { Store } from '../../ts/index.js';
import { SMALL } from '../support/access-control.js';
import { eraft } from '../support/cli.js';
import { TEST_MS, withFolder } from '../support/directories.js';
import { goldenFile } from '../support/golden.js';
import { assertMentions, goldenErrors } from '../support/messages.js';
import { freePort } from '../support/ports.js';

const assertGolden = goldenFile(import.meta.url);
const goldenError = goldenErrors(assertGolden);

const BUILD = { version: '1', levelMin: 1, levelMax: 1 };
/** An address that is reserved for documentation (RFC 5737), and so is never local. */
const FAR = '203.0.113.7:2470';
const OWN = Object.values(networkInterfaces())
  .flat()
  .find((each) => each?.family === 'IPv4' && !each.internal)?.address;

const loopback = async (): Promise<string> => `127.0.0.1:${await freePort()}`;

test('a node with a loopback address cannot join if a member is on another machine', { timeout: TEST_MS }, () =>
  withFolder(async (folder) => {
    await using first = await Store.open({ ...SMALL, dir: join(folder, 'a'), listen: await loopback() });
    const { address } = await first.serve({ listen: await loopback() });
    await first.cluster.join({ ...BUILD, uid: '1'.repeat(16), address: FAR });
    const newcomer = { ...BUILD, uid: '2'.repeat(16), address: await loopback() };
    await assert.rejects(joinCluster(address, newcomer), { code: 'ERAFT_CONFIG' });

    const addresses = ['--listen', await loopback(), '--peer-listen', newcomer.address, '--join', address];
    const { code, stderr } = await eraft(['serve', '--data-dir', join(folder, 'b'), ...addresses]);
    assert.equal(code, 2);
    assertMentions(stderr, FAR, '--peer-listen');
    const withoutLogLines = stderr.replaceAll(/^\{.*\n/gm, '');
    assertGolden('a member is on another machine', withoutLogLines);
    assert.equal((await first.cluster.nodes()).length, 2);
    assert.equal((await joinCluster(address, { ...newcomer, address: '203.0.113.8:2470' })).id, 3);
  }),
);

test('a node with a loopback address cannot join through a remote peer port unless it is already a member', { timeout: TEST_MS }, () =>
  withFolder(async (folder) => {
    const listen = await loopback();
    await using first = await Store.open({ ...SMALL, dir: join(folder, 'a'), listen });
    const newcomer = { ...BUILD, uid: '2'.repeat(16), address: await loopback() };
    const fromAfar = () => joinCluster(listen, newcomer, undefined, undefined, async () => true);
    await assert.rejects(fromAfar(), goldenError('the peer port is on another machine', 'ERAFT_CONFIG'));
    assert.equal((await first.cluster.nodes()).length, 1);
    await first.cluster.join(newcomer);
    assert.equal((await fromAfar()).id, 2);
  }),
);

const skip = OWN === undefined && 'this machine has loopback addresses only';
test('a node with a loopback address can join members that use another address of the same machine', { timeout: TEST_MS, skip }, () =>
  withFolder(async (folder) => {
    const listen = `${OWN}:${await freePort()}`;
    await using first = await Store.open({ ...SMALL, dir: join(folder, 'a'), listen, insecure: true });
    const { address } = await first.serve({ listen: await loopback() });
    await using second = await Store.open({ ...SMALL, dir: join(folder, 'b'), listen: await loopback(), join: listen });
    await using third = await Store.open({ ...SMALL, dir: join(folder, 'c'), listen: await loopback(), join: address });
    assert.deepEqual([second.id, third.id], [2, 3]);
  }),
);
