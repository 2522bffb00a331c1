// Rollback detection: nodes remember their peers' incarnations, so that a node can detect that it was started from an
// older copy of its data directory.
import assert from 'node:assert/strict';
import { test } from 'node:test';
import { Incarnations } from '../../ts/host/members/openings.js';
import type { PeerHello } from '../../ts/proto/peer-hello.js';
import { goldenFile } from '../support/golden.js';
import { maskNumbers } from '../support/messages.js';

const assertGolden = goldenFile(import.meta.url);

/** A data directory that records its incarnations. A copy has only the incarnations that existed when it was made. */
class Folder {
  readonly openings: string[];
  #notes: Uint8Array;

  constructor(openings: readonly string[] = [], notes: Uint8Array = new Uint8Array(0)) {
    this.openings = [...openings];
    this.#notes = notes;
  }

  get current(): string {
    return this.openings.at(-1) ?? '0'.repeat(16);
  }

  open(number: number): Incarnations {
    this.openings.push(number.toString(16).padStart(16, '0'));
    return new Incarnations(this, '');
  }

  copy(): Folder {
    return new Folder(this.openings, this.#notes);
  }

  has(opening: string): boolean {
    return this.openings.includes(opening);
  }

  membershipRecord(): Uint8Array {
    return this.#notes;
  }

  setMembershipRecord(notes: Uint8Array): void {
    this.#notes = notes;
  }
}

const uidOf = (id: number): string => `${id}`.repeat(16);

/** Returns the hello that node `from` sends to node `to`. */
function say(from: number, one: Incarnations, to: number, uid = uidOf(from)): PeerHello {
  const { current } = one;
  const said = { node: from, uid, incarnation: current, knownIncarnations: one.incarnationsOf(to, uidOf(to)), confirmedIncarnation: one.confirmFor(to) };
  return said as PeerHello;
}

/**
 * Delivers a hello from node `from` to node `to`. Returns the receiver's rollback diagnosis, or '' if it detected none.
 */
function hello(from: number, one: Incarnations, to: number, other: Incarnations, uid = uidOf(from)): string {
  return other.onHello(say(from, one, to, uid));
}

test('a node that restarts repeatedly on the same data directory detects no rollback', () => {
  const [first, second] = [new Folder(), new Folder()];
  let two = second.open(100);
  for (let life = 1; life < 10; life++) {
    const one = first.open(life);
    if (life % 3 === 0) continue; // This incarnation contacts no peer.
    if (life === 5) two = second.open(105);
    assert.deepEqual([hello(1, one, 2, two), hello(2, two, 1, one), hello(1, one, 2, two)], ['', '', '']);
    assert.equal(two.incarnationsOf(1, uidOf(1)).at(-1), one.current);
  }
});

test("when two hellos cross, the node sends another one so that its peer records the new incarnation", () => {
  const first = new Folder();
  const two = new Folder().open(100);
  hello(1, first.open(1), 2, two);
  const one = first.open(2);
  const crossing = [say(1, one, 2), say(2, two, 1)] as const;
  two.onHello(crossing[0]);
  assert.ok(!one.needsNewHello(2), 'no further hello is needed before one has been received');
  one.onHello(crossing[1]);
  assert.notEqual(two.incarnationsOf(1, uidOf(1)).at(-1), one.current);
  assert.ok(one.needsNewHello(2));
  hello(1, one, 2, two);
  assert.equal(two.incarnationsOf(1, uidOf(1)).at(-1), one.current);
  assert.ok(!one.needsNewHello(2));
});

test('a node started from an older copy detects the rollback on every start until it is repaired', () => {
  const [first, second] = [new Folder(), new Folder()];
  let two = second.open(100);
  hello(1, first.open(1), 2, two);
  const old = first.copy();
  const later = first.open(2);
  for (let i = 0; i < 2; i++) {
    hello(2, two, 1, later);
    hello(1, later, 2, two);
  }
  two = second.open(101); // Node 2 remembers the incarnations across its own restart.
  for (const start of [3, 4]) {
    const copied = old.open(start);
    for (let i = 0; i < 2; i++) {
      assert.equal(hello(1, copied, 2, two), '');
      assertGolden('older copy of a data directory', maskNumbers(hello(2, two, 1, copied)));
    }
    if (start === 3) continue;
    copied.markAllRecovered();
    assert.equal(hello(2, two, 1, copied), '');
    hello(1, copied, 2, two);
    assert.equal(two.incarnationsOf(1, uidOf(1)).at(-1), copied.current);
  }
  assert.equal(hello(2, two, 1, old.open(5)), '', 'the start after the repair detects no rollback');
});

test('a completed repair is remembered, even if the node restarts before it contacts a peer', () => {
  const [first, second] = [new Folder(), new Folder()];
  const two = second.open(100);
  const old = first.copy();
  hello(1, first.open(1), 2, two);
  const copied = old.open(2);
  assertGolden('older copy of a data directory', maskNumbers(hello(2, two, 1, copied)));
  copied.markAllRecovered();
  assert.equal(hello(2, two, 1, old.open(3)), '');
});

test("after a repair, an older copy of a peer's directory does not cause another rollback detection", () => {
  const [first, second, third] = [new Folder(), new Folder(), new Folder()];
  const three = third.open(200);
  const old = first.copy();
  let otherOld = second;
  for (const start of [1, 2, 3]) {
    const one = first.open(start);
    const two = second.open(100 + start);
    for (let i = 0; i < 2; i++) {
      for (const [id, other] of [
        [2, two],
        [3, three],
      ] as const) {
        hello(id, other, 1, one);
        hello(1, one, id, other);
      }
    }
    if (start === 2) otherOld = second.copy();
  }
  const one = old.open(4);
  assertGolden('older copy of a data directory', maskNumbers(hello(3, three, 1, one)));
  hello(2, second.open(104), 1, one);
  one.markAllRecovered();
  assert.equal(hello(2, otherOld.open(105), 1, one), '');
});

test('incarnations recorded for one directory id are not reported to a node with another directory id', () => {
  const [first, second] = [new Folder(), new Folder()];
  const two = second.open(100);
  hello(1, first.open(1), 2, two);
  assert.deepEqual(two.incarnationsOf(1, 'f'.repeat(16)), []);
  const fresh = new Folder().open(7);
  hello(1, fresh, 2, two, 'f'.repeat(16));
  assert.deepEqual(two.incarnationsOf(1, 'f'.repeat(16)), [fresh.current]);
});
