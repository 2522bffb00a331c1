// Tests DiskImage, the model of what a disk must and may contain after a crash. `checkAndReset` compares it with a
// recovered state, and returns '' if that state is legal, or else a description of the mismatch. `markDurable(n, m)`
// makes the submissions up to `walSequence` n durable, and the terms and votes of those up to m. `termRuns` is a flat
// list of (first index, term) pairs.
import assert from 'node:assert/strict';
import { test } from 'node:test';
import { DiskImage, type EntryHeader, type HardState, type RecoveredLog } from '../../simulation/disk-image.js';
import { goldenFile } from '../../support/golden.js';

const assertGolden = goldenFile(import.meta.url);

/**
 * Returns the header of an ordinary log entry (kind 2) with one command. Its checksum is unique to its index and term.
 */
const header = (index: number, term: number): EntryHeader => ({
  index,
  term,
  kind: 2,
  firstRevision: 0,
  count: 1,
  crc: index * 100 + term,
});
const hardState = (term: number, vote: number): HardState => ({ term, vote, commit: 0 });

/** Returns a recovered log whose entries have the given terms, starting at index 1. */
function recoveredState(entryTerms: readonly number[], { term, vote }: HardState): RecoveredLog {
  const termRuns = new Float64Array(entryTerms.flatMap((entryTerm, i) => [i + 1, entryTerm]));
  return { term, vote, commit: 0, lastIndex: entryTerms.length, termRuns, compactedIndex: 0, compactedTerm: 0 };
}

/**
 * Creates an image with two submissions. The durable one has entries 1 and 2 of term 1, and a vote for node 2 in term
 * 1. The pending one has entries 2 and 3 of term 2, and a vote for node 3 in term 2.
 */
function createImage(): DiskImage {
  const image = new DiskImage();
  image.submit({ walSequence: 1, hardState: hardState(1, 2), headers: [header(1, 1), header(2, 1)], batches: [] });
  image.markDurable(1, 1);
  image.submit({ walSequence: 2, hardState: hardState(2, 3), headers: [header(2, 2), header(3, 2)], batches: [] });
  return image;
}

test('recovering the durable state plus any prefix of the pending writes is accepted', () => {
  const legal: [number[], HardState][] = [
    [[1, 1], hardState(1, 2)],
    [[1, 1], hardState(2, 3)],
    [[1, 2], hardState(2, 3)],
    [[1, 2, 2], hardState(2, 3)],
  ];
  for (const [entries, vote] of legal)
    assert.equal(createImage().checkAndReset(recoveredState(entries, vote)), '', entries.join());
});

test('recovering with a lost entry, a lost vote or an entry that was never written is rejected', () => {
  const illegal: [number[], HardState, string][] = [
    [[1], hardState(1, 2), 'last entry lost'],
    [[], hardState(1, 2), 'all entries lost'],
    [[1, 1], hardState(1, 0), 'vote lost'],
    [[1, 1], hardState(0, 0), 'term lost'],
    [[1, 1, 2], hardState(2, 3), 'second entry of another term'],
    [[2, 2, 2], hardState(2, 3), 'first entry of another term'],
  ];
  for (const [entries, vote, label] of illegal) {
    const violation = createImage().checkAndReset(recoveredState(entries, vote));
    assert.notEqual(violation, '', label);
    assertGolden(label, violation);
  }
});

test('a vote may become durable before the entries that were submitted with it', () => {
  const image = createImage();
  image.markDurable(1, 2);
  assert.deepEqual([image.durableHardState.term, image.durableHardState.vote, image.durable.length], [2, 3, 2]);
  assert.equal(image.checkAndReset(recoveredState([1, 1], hardState(2, 3))), '');
  assertGolden('vote that was never cast', createImage().checkAndReset(recoveredState([1, 1], hardState(3, 1))));
});

test('only the entries after the compacted prefix are compared', () => {
  const image = createImage();
  image.markDurable(2, 2);
  const recovered = { ...recoveredState([], hardState(2, 3)), lastIndex: 3, compactedIndex: 2, compactedTerm: 2 };
  assert.equal(image.checkAndReset({ ...recovered, termRuns: new Float64Array([3, 2]) }), '');
});

for (const [name, isStoreDamaged, appended, isAccepted] of [
  ['the store was damaged', true, [], true],
  ['the store was intact', false, [], false],
  ['that would lose an entry that was appended since', true, [header(3, 1), header(4, 1)], false],
] as const) {
  test(`a later start ${isAccepted ? 'may' : 'must not'} finish an interrupted installation if ${name}`, () => {
    const image = createImage();
    const vote = hardState(1, 2);
    image.beginInstall([header(1, 1), header(2, 1), header(3, 1)]);
    assert.equal(image.checkAndReset(recoveredState([1, 1], vote), isStoreDamaged), '');
    image.submit({ walSequence: 3, hardState: null, headers: appended, batches: [] });
    image.markDurable(3, 3);
    assert.equal(image.checkAndReset(recoveredState([1, 1, 1], vote)) === '', isAccepted);
  });
}

test('a start on a copy of the disk may finish an installation that several starts on a damaged store have left', () => {
  const image = createImage();
  const vote = hardState(1, 2);
  image.beginInstall([header(1, 1), header(2, 1), header(3, 1)]);
  assert.equal(image.checkAndReset(recoveredState([1, 1], vote), true), '');
  assert.equal(image.checkAndReset(recoveredState([1, 1], vote), true), '');
  assert.equal(image.copy().checkAndReset(recoveredState([1, 1, 1], vote)), '');
});
