import assert from 'node:assert/strict';
import { text } from 'node:stream/consumers';
import { test } from 'node:test';
import { Catalog, type PositionedPoint, type RestorePoint } from '../../../ts/backup/catalog.js';
import { seededRandom } from '../../../ts/base/random.js';
import { MemoryTarget } from '../../support/memory-target.js';

const random = seededRandom(1);
const openWriter = (target: MemoryTarget, clusterId = 'a') => Catalog.open(target, { writer: { clusterId, random } });
const pointAt = (catalog: Catalog, timeMs: number) =>
  catalog.newPoint({ startedAtMs: timeMs, timeMs, positions: `at ${timeMs}` });
const storedTimes = async (target: MemoryTarget) => (await Catalog.open(target)).points().map(({ timeMs }) => timeMs);

async function* fileOf(contents: string | Promise<string>): AsyncGenerator<Uint8Array> {
  yield Buffer.from(await contents);
  yield new Uint8Array(0);
}

/** Adds a point for each time, and returns the last. Without `previous`, the first is a full backup. */
async function addPoints(
  catalog: Catalog,
  [timeMs = 0, ...rest]: number[],
  previous?: RestorePoint,
): Promise<PositionedPoint> {
  const point = pointAt(catalog, timeMs);
  if (previous === undefined) await catalog.addFull(point, fileOf(`full ${timeMs}`));
  else await catalog.addIncrement(point, previous, fileOf(`to ${timeMs}`));
  return rest.length === 0 ? point : addPoints(catalog, rest, point);
}

async function withChains(...chains: number[][]): Promise<{ target: MemoryTarget; catalog: Catalog }> {
  const target = new MemoryTarget();
  const catalog = await openWriter(target);
  for (const times of chains) await addPoints(catalog, times);
  return { target, catalog };
}

function filesAt(catalog: Catalog, timeMs?: number): Promise<string[]> {
  const { full, increments } = catalog.chainAt(timeMs);
  return Promise.all([full, ...increments].map((object) => text(catalog.read(object))));
}

test('a restore uses the newest point that is not after its time', async () => {
  const catalog = await Catalog.open((await withChains([10, 20, 30], [50])).target);
  assert.deepEqual(await filesAt(catalog, 29), ['full 10', 'to 20']);
  assert.deepEqual(await filesAt(catalog, 30), ['full 10', 'to 20', 'to 30']);
  assert.deepEqual(await filesAt(catalog), ['full 50']);
  assert.equal((await catalog.latest())?.positions, 'at 50');
  assert.throws(() => catalog.chainAt(9), { code: 'ERAFT_DATA_MISSING' });
});

test('a new chain and a long pause are gaps, but a periodic full backup is not', async () => {
  const { catalog } = await withChains([10, 20]);
  const point = await addPoints(catalog, [30, 40]);
  await addPoints(catalog, [50, 900_000], point);
  await catalog.addFull(point, fileOf('full 40'));
  assert.deepEqual(catalog.gaps(), [
    { fromMs: 20, toMs: 30 },
    { fromMs: 50, toMs: 900_000 },
  ]);
  assert.deepEqual(await filesAt(catalog, 50), ['full 40', 'to 50']);
  await catalog.prune(45);
  assert.deepEqual(catalog.ranges()[0], { fromMs: 40, toMs: 50 });
  assert.deepEqual(catalog.orphans(), []);
});

test('opening takes one listing, and adding a point takes one upload', async () => {
  const { target } = await withChains([10, 20, 30]);
  const operations: string[] = [];
  target.intercept = (operation) => operations.push(operation);
  const catalog = await openWriter(target);
  await addPoints(catalog, [40, 50], await catalog.latest());
  assert.deepEqual(operations, ['list', 'get', 'put', 'put']);
});

for (const succeeds of [true, false]) {
  test(`points that follow a running upload are ${succeeds ? 'restorable once it ends' : 'ignored if it fails'}`, async () => {
    const { target, catalog } = await withChains([1]);
    const first = pointAt(catalog, 10);
    let finish = (): void => {};
    const contents = new Promise<string>((resolve, reject) => {
      finish = () => (succeeds ? resolve('full') : reject(new Error('crash')));
    });
    const upload = catalog.addFull(first, fileOf(contents));
    const last = await addPoints(catalog, [20, 30], first);
    assert.equal(await catalog.prune(100), 0);
    assert.equal(catalog.chainAt().point.timeMs, 1);
    finish();
    await Promise.allSettled([upload]);
    assert.deepEqual(await storedTimes(target), succeeds ? [1, 10, 20, 30] : [1]);
    if (!succeeds) await assert.rejects(addPoints(catalog, [40], last), { code: 'ERAFT_HISTORY_LOST' });
  });
}

test('another cluster is refused and changes nothing, even before the first backup', async () => {
  for (const { target } of [await withChains(), await withChains([10])]) {
    const before = new Map(target.objects);
    await assert.rejects(openWriter(target, 'b'), { code: 'ERAFT_DATA_MISMATCH' });
    assert.deepEqual(target.objects, before);
  }
});

test('of two clusters that claim a location at once, at most one succeeds', async () => {
  const target = new MemoryTarget();
  const results = await Promise.allSettled([openWriter(target, 'a'), openWriter(target, 'b')]);
  assert.ok(results.some(({ status }) => status === 'rejected'));
});

test('retention keeps the chain that was made last, whatever the clock says', async () => {
  const { target, catalog } = await withChains([500, 510], [10, 20]);
  for (const cutoffMs of [Number.NaN, 0, 100]) assert.equal(await catalog.prune(cutoffMs), 0);
  await catalog.prune(Number.POSITIVE_INFINITY);
  assert.deepEqual(await storedTimes(target), [10, 20]);
});

test('retention keeps what the branch of a second leader needs', async () => {
  const { target, catalog } = await withChains([10, 20]);
  const rival = await openWriter(target);
  await catalog.addFull(await addPoints(catalog, [30, 40], catalog.newestPoint), fileOf('full 40'));
  await addPoints(rival, [60], rival.newestPoint);
  await Promise.all([catalog.prune(50), rival.prune(50)]);
  assert.deepEqual(await storedTimes(target), [10, 20, 40, 60]);
  assert.deepEqual(await filesAt(catalog, 60), ['full 10', 'to 20', 'to 60']);
});

test('a prune that is interrupted at any step leaves complete chains, and the next one finishes it', async () => {
  for (const deletions of [0, 1, 2]) {
    const { target, catalog } = await withChains([10, 20, 30], [40]);
    let remaining = deletions;
    target.intercept = (operation) => assert.ok(operation !== 'delete' || remaining-- !== 0);
    await assert.rejects(catalog.prune(100));
    assert.deepEqual((await Catalog.open(target)).orphans(), []);
    await catalog.prune(100);
    assert.deepEqual(await storedTimes(target), [40]);
  }
});

for (const isLinked of [true, false])
  test(`retention keeps the older chain of a damaged full backup that ${isLinked ? 'continues it' : 'follows a gap'}`, async () => {
    const { target, catalog } = await withChains([10, 20]);
    const point = isLinked ? await addPoints(catalog, [30], catalog.newestPoint) : pointAt(catalog, 30);
    await catalog.addFull(point, fileOf('full 30'));
    await addPoints(catalog, [40], point);
    const { name } = catalog.chainAt().full;
    target.objects.set(name, target.objects.get(name)?.subarray(0, -1) ?? assert.fail());
    assert.equal(await catalog.prune(100), 0);
    if (isLinked) assert.deepEqual(await filesAt(catalog), ['full 10', 'to 20', 'to 30', 'to 40']);
    else assert.equal(catalog.newestPoint?.timeMs, 20);

    await addPoints(catalog, [50]);
    await catalog.prune(100);
    assert.deepEqual([await storedTimes(target), target.objects.has(name)], [[50], false]);
  });

test('a point that is added during the listing of a prune stays known', async () => {
  const { target, catalog } = await withChains([10]);
  target.intercept = (operation) => operation === 'list' && addPoints(catalog, [20], catalog.newestPoint);
  await catalog.prune(0);
  assert.equal(catalog.newestPoint?.timeMs, 20);
});

test('a changed, truncated, replaced or missing file is reported as damage', async () => {
  const { target, catalog } = await withChains([10, 20, 30]);
  const [, , [name, bytes] = assert.fail(), [, other] = assert.fail()] = target.objects;
  const variants = [...bytes].flatMap((byte, index) => [bytes.with(index, byte ^ 1), bytes.subarray(0, index)]);
  for (const variant of [other, ...variants]) {
    target.objects.set(name, variant);
    await assert.rejects(filesAt(catalog), { code: 'ERAFT_DATA_DAMAGED' });
  }
  target.objects.delete(name);
  const reopened = await Catalog.open(target);
  assert.throws(() => reopened.chainAt(), { code: 'ERAFT_DATA_DAMAGED' });
  assert.deepEqual(await filesAt(reopened, 10), ['full 10']);
});
