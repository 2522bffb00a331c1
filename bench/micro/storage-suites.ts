// Microbenchmarks of the storage path: command encoding, N-API calls into the Rust storage engine, verification of
// command batches, checks of records (encoded log entries), and applying them to RocksDB.

import { CommandBuffer } from '../../ts/proto/command-batch.js';
import { RECORD_HEADER_BYTES, RECORD_INFO_LENGTH, RECORD_KINDS } from '../../ts/storage/index.js';
import { batchOf, encodePuts, putBatches, sampleKeys, VALUE } from './batches.js';
import { GROUP, StorageDriver } from './storage-driver.js';
import { type BenchCase, type Suite, statelessSuite } from './suite.js';

const BATCH_SIZES = [1, 16, 128, 1_024] as const;
const APPLY_SIZES = [1, 16, 128, 1_024, 8_192] as const;
/**
 * The number of puts that are written before each round of applies. They take about 18 MB, which fits easily in the
 * log's in-memory cache.
 */
const PREPARED_PUTS = 65_536;
const PREPARED_RECORDS_MAX = 256;

export const encodingSuite = statelessSuite('encode', () =>
  BATCH_SIZES.map((count): BenchCase => {
    const scratch = new CommandBuffer();
    const keys = sampleKeys(count);
    return {
      name: `write frame of ${count} puts`,
      unit: 'command',
      unitsPerCall: count,
      call: () => encodePuts(scratch, keys, VALUE),
    };
  }),
);

export const nativeCallSuite: Suite = {
  name: 'native-call',
  async open(dir) {
    const driver = await openWithGroup(dir);
    const { storage } = driver;
    const cases: BenchCase[] = [
      {
        name: 'appliedIndex(), the cheapest call',
        unit: 'call',
        unitsPerCall: 1,
        call: () => storage.stateMachine.appliedIndex(GROUP),
      },
      { name: 'poll(), idle', unit: 'call', unitsPerCall: 1, call: () => storage.poll() },
    ];
    return { cases, close: () => driver.close() };
  },
};

export const verificationSuite: Suite = {
  name: 'verify',
  async open(dir) {
    const driver = await openWithGroup(dir);
    const { log } = driver.storage;
    const scratch = new CommandBuffer();
    const batchCases = BATCH_SIZES.map((count): BenchCase => {
      const batch = batchOf(encodePuts(scratch, sampleKeys(count), VALUE));
      const call = (): number => log.verifyBatch(batch, 0, batch.length).commandCount;
      return { name: `batch of ${count} puts`, unit: 'command', unitsPerCall: count, call };
    });
    return { cases: [...batchCases, ...recordCases(driver)], close: () => driver.close() };
  },
};

/**
 * Sealing fills in a record's header and checksum on the leader. Inspecting validates a received record on a follower.
 */
function recordCases(driver: StorageDriver): BenchCase[] {
  const { log } = driver.storage;
  const [term, time, firstRevision, count] = [1, 0, 1, 128];
  const record = driver.buildRecord(putBatches(count));
  const headerFields = new Float64Array(RECORD_INFO_LENGTH);
  const end = record.length;
  const seal = (): number =>
    log.sealRecord(record, 0, end, RECORD_KINDS.commands, GROUP, driver.lastIndex, term, time, firstRevision, count) -
    RECORD_HEADER_BYTES;
  return [
    { name: 'seal a record of 128 puts', unit: 'record', unitsPerCall: 1, call: seal },
    {
      name: 'inspect a record of 128 puts',
      unit: 'record',
      unitsPerCall: 1,
      call: () => log.inspectRecords(record, 0, end, headerFields),
    },
  ];
}

export const applySuite: Suite = {
  name: 'apply',
  async open(dir) {
    const driver = await openWithGroup(dir);
    const cases = APPLY_SIZES.map((count): BenchCase => {
      const sample = (seconds: number): Promise<number[]> => sampleApply(driver, count, seconds);
      return { name: `record of ${count} puts`, unit: 'command', unitsPerCall: count, sample };
    });
    return { cases, close: () => driver.close() };
  },
};

/**
 * Times each `apply` from the call to its completion. The records are made durable beforehand, outside the timed
 * section.
 */
async function sampleApply(driver: StorageDriver, putsPerRecord: number, seconds: number): Promise<number[]> {
  const preparedRecords = Math.min(PREPARED_RECORDS_MAX, Math.ceil(PREPARED_PUTS / putsPerRecord));
  const samplesNanos: number[] = [];
  let spentNanos = 0;
  while (spentNanos < seconds * 1e9) {
    let walSequence = 0;
    for (let i = 0; i < preparedRecords; i++)
      walSequence = driver.submit(putBatches(putsPerRecord, driver.lastIndex * putsPerRecord));
    await driver.waitDurable(walSequence);
    for (let index = driver.lastIndex - preparedRecords + 1; index <= driver.lastIndex; index++) {
      const before = process.hrtime.bigint();
      await driver.apply(index);
      const nanos = Number(process.hrtime.bigint() - before);
      samplesNanos.push(nanos);
      spentNanos += nanos;
      driver.takeResults();
    }
    driver.compactLog();
  }
  return samplesNanos;
}

/** Opens the storage engine and writes one put, so that the group exists. */
async function openWithGroup(dir: string): Promise<StorageDriver> {
  const driver = await StorageDriver.open(dir);
  await driver.write(putBatches(1));
  driver.takeResults();
  return driver;
}
