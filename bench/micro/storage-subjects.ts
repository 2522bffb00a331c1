// Microbenchmarks of the storage path: command encoding, calls across the native boundary, batch verification, record
// checks and apply.

import { CommandBuffer } from '../../ts/proto/command-batch.js';
import { RECORD_INFO_LENGTH, RECORD_HEADER_BYTES, RECORD_KINDS } from '../../ts/storage/index.js';
import { batchOf, encodePuts, putBatches, someKeys, VALUE } from './batches.js';
import { Feeder, GROUP } from './feeder.js';
import { pureSubject, type Subject, type Work } from './work.js';

const BATCH_SIZES = [1, 16, 128, 1_024] as const;
const APPLY_SIZES = [1, 16, 128, 1_024, 8_192] as const;
/**
 * The number of puts that are written before each round of applies. They take about 18 MB, which fits easily in the
 * log's in-memory cache.
 */
const AHEAD_PUTS = 65_536;
const AHEAD_RECORDS = 256;

export const encoding = pureSubject('encode', () =>
  BATCH_SIZES.map((count): Work => {
    const scratch = new CommandBuffer();
    const keys = someKeys(count);
    return {
      name: `write frame of ${count} puts`,
      unit: 'command',
      perCall: count,
      call: () => encodePuts(scratch, keys, VALUE),
    };
  }),
);

export const border: Subject = {
  name: 'border',
  async open(folder) {
    const feeder = await fedOnce(folder);
    const { storage } = feeder;
    const works: Work[] = [
      { name: 'applied(), the cheapest call', unit: 'call', perCall: 1, call: () => storage.stateMachine.appliedIndex(GROUP) },
      { name: 'poll(), idle', unit: 'call', perCall: 1, call: () => storage.poll() },
    ];
    return { works, close: () => feeder.close() };
  },
};

export const verification: Subject = {
  name: 'verify',
  async open(folder) {
    const feeder = await fedOnce(folder);
    const { log } = feeder.storage;
    const scratch = new CommandBuffer();
    const works = BATCH_SIZES.map((count): Work => {
      const batch = batchOf(encodePuts(scratch, someKeys(count), VALUE));
      const call = (): number => log.verifyBatch(batch, 0, batch.length);
      return { name: `batch of ${count} puts`, unit: 'command', perCall: count, call };
    });
    return { works: [...works, ...recordWorks(feeder)], close: () => feeder.close() };
  },
};

/**
 * Sealing fills in a record's header and checksum on the leader. Inspecting validates a received record on a follower.
 */
function recordWorks(feeder: Feeder): Work[] {
  const { log } = feeder.storage;
  const record = feeder.record(putBatches(128));
  const numbers = new Float64Array(RECORD_INFO_LENGTH);
  const end = record.length;
  const seal = (): number =>
    log.sealRecord(record, 0, end, RECORD_KINDS.commands, GROUP, feeder.index, 1, 0, 1, 128) - RECORD_HEADER_BYTES;
  return [
    { name: 'seal a record of 128 puts', unit: 'record', perCall: 1, call: seal },
    {
      name: 'inspect a record of 128 puts',
      unit: 'record',
      perCall: 1,
      call: () => log.inspectRecords(record, 0, end, numbers),
    },
  ];
}

export const apply: Subject = {
  name: 'apply',
  async open(folder) {
    const feeder = await fedOnce(folder);
    const works = APPLY_SIZES.map((count): Work => {
      const sample = (seconds: number): Promise<number[]> => sampleApply(feeder, count, seconds);
      return { name: `record of ${count} puts`, unit: 'command', perCall: count, sample };
    });
    return { works, close: () => feeder.close() };
  },
};

/**
 * Times each `apply` from the call to its completion. The records are made durable beforehand, outside the timed
 * section.
 */
async function sampleApply(feeder: Feeder, count: number, seconds: number): Promise<number[]> {
  const ahead = Math.min(AHEAD_RECORDS, Math.ceil(AHEAD_PUTS / count));
  const values: number[] = [];
  let spent = 0;
  while (spent < seconds * 1e9) {
    let ticket = 0;
    for (let i = 0; i < ahead; i++) ticket = feeder.submit(putBatches(count, feeder.index * count));
    await feeder.durable(ticket);
    for (let index = feeder.index - ahead + 1; index <= feeder.index; index++) {
      const before = process.hrtime.bigint();
      await feeder.apply(index);
      const nanos = Number(process.hrtime.bigint() - before);
      values.push(nanos);
      spent += nanos;
      feeder.takeResults();
    }
    feeder.cut();
  }
  return values;
}

/** Opens the storage engine and writes one put, so that the group exists. */
async function fedOnce(folder: string): Promise<Feeder> {
  const feeder = await Feeder.open(folder);
  await feeder.write(putBatches(1));
  feeder.takeResults();
  return feeder;
}
