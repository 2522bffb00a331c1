// Tests the model of what a disk must and may contain after a crash.
import assert from 'node:assert/strict';
import { test } from 'node:test';
import { goldenFile } from '../support/golden.js';
import { DiskImage, type Hard, type Head, type Recovered } from './disk-image.js';

const assertGolden = goldenFile(import.meta.url);

const head = (index: number, term: number): Head => ({
  index,
  term,
  kind: 2,
  firstRevision: 0,
  count: 1,
  crc: index * 100 + term,
});
const hard = (term: number, vote: number): Hard => ({ term, vote, commit: 0 });

function found(entries: readonly number[], { term, vote }: Hard): Recovered {
  const termRuns = new Float64Array(entries.flatMap((entryTerm, i) => [i + 1, entryTerm]));
  return { term, vote, commit: 0, lastIndex: entries.length, termRuns, compactedIndex: 0, compactedTerm: 0 };
}

/**
 * Creates an image with two submissions. The durable one has entries 1 and 2 of term 1, and a vote for node 2 in term
 * 1. The pending one has entries 2 and 3 of term 2, and a vote for node 3 in term 2.
 */
function image(): DiskImage {
  const disk = new DiskImage();
  disk.submit({ ticket: 1, hard: hard(1, 2), heads: [head(1, 1), head(2, 1)], batches: [] });
  disk.confirm(1, 1);
  disk.submit({ ticket: 2, hard: hard(2, 3), heads: [head(2, 2), head(3, 2)], batches: [] });
  return disk;
}

test('recovering the durable state plus any prefix of the pending writes is accepted', () => {
  const legal: [number[], Hard][] = [
    [[1, 1], hard(1, 2)],
    [[1, 1], hard(2, 3)],
    [[1, 2], hard(2, 3)],
    [[1, 2, 2], hard(2, 3)],
  ];
  for (const [entries, vote] of legal) assert.equal(image().restart(found(entries, vote)), '', entries.join());
});

test('recovering with a lost entry, a lost vote or an entry that was never written is rejected', () => {
  const illegal: [number[], Hard, string][] = [
    [[1], hard(1, 2), 'last entry lost'],
    [[], hard(1, 2), 'all entries lost'],
    [[1, 1], hard(1, 0), 'vote lost'],
    [[1, 1], hard(0, 0), 'term lost'],
    [[1, 1, 2], hard(2, 3), 'second entry of another term'],
    [[2, 2, 2], hard(2, 3), 'first entry of another term'],
  ];
  for (const [entries, vote, label] of illegal) {
    const finding = image().restart(found(entries, vote));
    assert.notEqual(finding, '', label);
    assertGolden(label, finding);
  }
});

test('a vote may become durable before the entries that were submitted with it', () => {
  const disk = image();
  disk.confirm(1, 2);
  assert.deepEqual([disk.durableHard.term, disk.durableHard.vote, disk.durable.length], [2, 3, 2]);
  assert.equal(disk.restart(found([1, 1], hard(2, 3))), '');
  assertGolden('vote that was never cast', image().restart(found([1, 1], hard(3, 1))));
});

test('a log truncated at a corruption may end with an entry that was later overwritten', () => {
  const left = found([1, 1], hard(2, 3));
  const disk = image();
  disk.confirm(2, 2);
  assert.equal(disk.beginning(left).restart(left), '');
  assert.notEqual(disk.restart(left), '');
  const never = found([1, 3], hard(2, 3));
  assert.notEqual(disk.beginning(never).restart(never), '');
});

test('only the entries after the compacted prefix are compared', () => {
  const disk = image();
  disk.confirm(2, 2);
  const recovered = { ...found([], hard(2, 3)), lastIndex: 3, compactedIndex: 2, compactedTerm: 2 };
  assert.equal(disk.restart({ ...recovered, termRuns: new Float64Array([3, 2]) }), '');
});

test('a corrupt log may recover to a snapshot only if its installation had started', () => {
  const left = { ...found([], hard(2, 3)), lastIndex: 5, compactedIndex: 5, compactedTerm: 2 };
  const snapshot = [head(1, 1), head(2, 2), head(3, 2), head(4, 2), head(5, 2)];
  const disk = image();
  disk.confirm(2, 2);
  assert.notEqual(disk.beginning(left).restart(left), '', 'no snapshot installation has started yet');
  disk.install(snapshot);
  assert.equal(disk.beginning(left).restart(left), '');
});
