// Tests rollback detection. Nodes remember their peers' incarnations and report them back in the hello. If a peer
// reports an incarnation that the node's directory lacks, the node was started from an older copy and must stop.
//
// A peer records a node's new incarnation only once the node has *confirmed* the previous one by echoing it, which
// takes one hello in each direction. In these tests, node 1 has start numbers from 1, node 2 from 100, and node 3 from
// 200.
import assert from 'node:assert/strict';
import { test } from 'node:test';
import { Incarnations } from '../../../ts/multiraft/membership/incarnations.js';
import type { PeerHello } from '../../../ts/proto/peer-hello.js';
import { goldenFile } from '../../support/golden.js';
import { maskNumbers } from '../../support/messages.js';

const assertGolden = goldenFile(import.meta.url);

/** A data directory that records its incarnations. A copy has only the incarnations that existed when it was made. */
class FakeDataDir {
  readonly incarnations: string[];
  #savedState: Uint8Array;

  constructor(incarnations: readonly string[] = [], savedState: Uint8Array = new Uint8Array(0)) {
    this.incarnations = [...incarnations];
    this.#savedState = savedState;
  }

  get current(): string {
    return this.incarnations.at(-1) ?? '0'.repeat(16);
  }

  /** Simulates a start of the node, with an incarnation id derived from `startNumber`. */
  open(startNumber: number): Incarnations {
    this.incarnations.push(startNumber.toString(16).padStart(16, '0'));
    return new Incarnations(this);
  }

  copy(): FakeDataDir {
    return new FakeDataDir(this.incarnations, this.#savedState);
  }

  has(incarnation: string): boolean {
    return this.incarnations.includes(incarnation);
  }

  /** The bytes in which `Incarnations` persists its state. */
  membershipRecord(): Uint8Array {
    return this.#savedState;
  }

  setMembershipRecord(savedState: Uint8Array): void {
    this.#savedState = savedState;
  }
}

const directoryIdOf = (id: number): string => `${id}`.repeat(16);

/** Returns the hello that node `from` sends to node `to`. */
function buildHello(from: number, sender: Incarnations, to: number, directoryId = directoryIdOf(from)): PeerHello {
  const { current } = sender;
  const fields = {
    node: from,
    directoryId,
    incarnation: current,
    knownIncarnation: sender.incarnationOf(to, directoryIdOf(to)),
    confirmedIncarnation: sender.confirmFor(to),
  };
  return fields as PeerHello;
}

/**
 * Delivers a hello from node `from` to node `to`. Returns the receiver's rollback diagnosis, or '' if it detected none.
 */
function sendHello(
  from: number,
  sender: Incarnations,
  to: number,
  receiver: Incarnations,
  directoryId = directoryIdOf(from),
): string {
  const hello = buildHello(from, sender, to, directoryId);
  const rollback = receiver.findRollback(hello);
  if (rollback === undefined) receiver.onHello(hello);
  return rollback ?? '';
}

test('a node that restarts repeatedly on the same data directory detects no rollback', () => {
  const [dir1, dir2] = [new FakeDataDir(), new FakeDataDir()];
  let node2 = dir2.open(100);
  for (let start = 1; start < 10; start++) {
    const node1 = dir1.open(start);
    if (start % 3 === 0) continue; // This incarnation contacts no peer.
    if (start === 5) node2 = dir2.open(105);
    assert.deepEqual(
      [sendHello(1, node1, 2, node2), sendHello(2, node2, 1, node1), sendHello(1, node1, 2, node2)],
      ['', '', ''],
    );
    assert.equal(node2.incarnationOf(1, directoryIdOf(1)), node1.current);
  }
});

test('when two hellos cross, the node sends another one so that its peer records the new incarnation', () => {
  const dir1 = new FakeDataDir();
  const node2 = new FakeDataDir().open(100);
  sendHello(1, dir1.open(1), 2, node2);
  const node1 = dir1.open(2);
  // Two hellos cross if each is built before the other one is received.
  const crossing = [buildHello(1, node1, 2), buildHello(2, node2, 1)] as const;
  node2.onHello(crossing[0]);
  assert.ok(!node1.needsNewHello(2), 'no further hello is needed before one has been received');
  node1.onHello(crossing[1]);
  assert.notEqual(node2.incarnationOf(1, directoryIdOf(1)), node1.current);
  assert.ok(node1.needsNewHello(2));
  sendHello(1, node1, 2, node2);
  assert.equal(node2.incarnationOf(1, directoryIdOf(1)), node1.current);
  assert.ok(!node1.needsNewHello(2));
});

test('a node started from an older copy detects the rollback on every start', () => {
  const [dir1, dir2] = [new FakeDataDir(), new FakeDataDir()];
  let node2 = dir2.open(100);
  sendHello(1, dir1.open(1), 2, node2);
  const oldCopy = dir1.copy();
  const secondStart = dir1.open(2);
  for (let i = 0; i < 2; i++) {
    sendHello(2, node2, 1, secondStart);
    sendHello(1, secondStart, 2, node2);
  }
  node2 = dir2.open(101); // Node 2 remembers the incarnations across its own restart.
  for (const start of [3, 4]) {
    const restored = oldCopy.open(start);
    for (let i = 0; i < 2; i++) {
      assert.equal(sendHello(1, restored, 2, node2), '');
      assertGolden('older copy of a data directory', maskNumbers(sendHello(2, node2, 1, restored)));
    }
  }
});

test("an older copy of a peer's directory does not make an intact node detect a rollback", () => {
  const [dir1, dir2] = [new FakeDataDir(), new FakeDataDir()];
  const copies = [1, 2, 3].map((start) => {
    const [node1, node2] = [dir1.open(start), dir2.open(100 + start)];
    for (let i = 0; i < 2; i++) {
      sendHello(2, node2, 1, node1);
      sendHello(1, node1, 2, node2);
    }
    return dir2.copy();
  });
  const node1 = dir1.open(4);
  for (const copy of copies) assert.equal(sendHello(2, copy.open(105), 1, node1), '');
});

test('incarnations recorded for one directory id are not reported to a node with another directory id', () => {
  const [dir1, dir2] = [new FakeDataDir(), new FakeDataDir()];
  const node2 = dir2.open(100);
  sendHello(1, dir1.open(1), 2, node2);
  assert.equal(node2.incarnationOf(1, 'f'.repeat(16)), null);
  const fresh = new FakeDataDir().open(7);
  sendHello(1, fresh, 2, node2, 'f'.repeat(16));
  assert.equal(node2.incarnationOf(1, 'f'.repeat(16)), fresh.current);
});
