// Who remembers which start of whom, and what a replica concludes from it.
import assert from 'node:assert/strict';
import { test } from 'node:test';
import { Openings } from '../../ts/host/members/openings.js';
import type { PeerHello } from '../../ts/proto/peer-hello.js';
import { goldenFile } from '../support/golden.js';
import { maskNumbers } from '../support/messages.js';

const assertGolden = goldenFile(import.meta.url);

/** A folder with the numbers of its openings; a copy goes on from them. */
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

  open(number: number): Openings {
    this.openings.push(number.toString(16).padStart(16, '0'));
    return new Openings(this, '');
  }

  copy(): Folder {
    return new Folder(this.openings, this.#notes);
  }

  has(opening: string): boolean {
    return this.openings.includes(opening);
  }

  notes(): Uint8Array {
    return this.#notes;
  }

  setNotes(notes: Uint8Array): void {
    this.#notes = notes;
  }
}

const uidOf = (id: number): string => `${id}`.repeat(16);

/** What replica `from` says to `to`. */
function say(from: number, one: Openings, to: number, uid = uidOf(from)): PeerHello {
  const { boot } = one;
  const said = { replica: from, uid, boot, knownBoots: one.knownOf(to, uidOf(to)), continues: one.continuedFrom(to) };
  return said as PeerHello;
}

/** Replica `from` says hello to `to`, which returns what follows for it. */
function hello(from: number, one: Openings, to: number, other: Openings, uid = uidOf(from)): string {
  return other.onHello(say(from, one, to, uid));
}

test('a folder that is opened again and again knows all that others remember of it', () => {
  const [first, second] = [new Folder(), new Folder()];
  let two = second.open(100);
  for (let life = 1; life < 10; life++) {
    const one = first.open(life);
    if (life % 3 === 0) continue; // it met nobody
    if (life === 5) two = second.open(105);
    assert.deepEqual([hello(1, one, 2, two), hello(2, two, 1, one), hello(1, one, 2, two)], ['', '', '']);
    assert.equal(two.knownOf(1, uidOf(1)).at(-1), one.boot);
  }
});

test('hellos that cross are followed by another one, or the last start would not be remembered', () => {
  const first = new Folder();
  const two = new Folder().open(100);
  hello(1, first.open(1), 2, two);
  const one = first.open(2);
  const crossing = [say(1, one, 2), say(2, two, 1)] as const;
  two.onHello(crossing[0]);
  assert.ok(!one.owesHello(2), 'it has not heard anything yet');
  one.onHello(crossing[1]);
  assert.notEqual(two.knownOf(1, uidOf(1)).at(-1), one.boot);
  assert.ok(one.owesHello(2));
  hello(1, one, 2, two);
  assert.equal(two.knownOf(1, uidOf(1)).at(-1), one.boot);
  assert.ok(!one.owesHello(2));
});

test('an old copy hears of what it has forgotten, at every start, until it has been given everything back', () => {
  const [first, second] = [new Folder(), new Folder()];
  let two = second.open(100);
  hello(1, first.open(1), 2, two);
  const old = first.copy();
  const later = first.open(2);
  for (let i = 0; i < 2; i++) {
    hello(2, two, 1, later);
    hello(1, later, 2, two);
  }
  two = second.open(101); // it remembers
  for (const start of [3, 4]) {
    const copied = old.open(start);
    for (let i = 0; i < 2; i++) {
      assert.equal(hello(1, copied, 2, two), '');
      assertGolden('older copy of a data directory', maskNumbers(hello(2, two, 1, copied)));
    }
    if (start === 3) continue;
    copied.accountForAll();
    assert.equal(hello(2, two, 1, copied), '');
    hello(1, copied, 2, two);
    assert.equal(two.knownOf(1, uidOf(1)).at(-1), copied.boot);
  }
  assert.equal(hello(2, two, 1, old.open(5)), '', 'what follows is an ordinary start');
});

test('what was given back stays accounted for, also when nobody has heard so before the next start', () => {
  const [first, second] = [new Folder(), new Folder()];
  const two = second.open(100);
  const old = first.copy();
  hello(1, first.open(1), 2, two);
  const copied = old.open(2);
  assertGolden('older copy of a data directory', maskNumbers(hello(2, two, 1, copied)));
  copied.accountForAll();
  assert.equal(hello(2, two, 1, old.open(3)), '');
});

test('who has been given everything back is not reminded of an earlier start by an old copy of another replica', () => {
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
  one.accountForAll();
  assert.equal(hello(2, otherOld.open(105), 1, one), '');
});

test('a replica with another uid is another one: nothing is told or concluded', () => {
  const [first, second] = [new Folder(), new Folder()];
  const two = second.open(100);
  hello(1, first.open(1), 2, two);
  assert.deepEqual(two.knownOf(1, 'f'.repeat(16)), []);
  const fresh = new Folder().open(7);
  hello(1, fresh, 2, two, 'f'.repeat(16));
  assert.deepEqual(two.knownOf(1, 'f'.repeat(16)), [fresh.boot]);
});
