// Microbenchmarks of frame decoding: peer messages and client requests on a node, and responses on a client.

import { CommandBuffer, decodeBatchSummary, stampRequest } from '../../ts/proto/command-batch.js';
import { FRAME, frameBody, readFrameHeader } from '../../ts/proto/frame.js';
import {
  decodeRaftFrame,
  encodeRaftFrame,
  FrameReader,
  type OutgoingMessage,
  stampPeerFrameSequence,
} from '../../ts/proto/peer-frames.js';
import { CONSISTENCY, decodeReadResult, decodeReadSummary, ReadKeyBuffer } from '../../ts/proto/read-batch.js';
import { decodeReadRounds, encodeReadRounds } from '../../ts/proto/read-round-frames.js';
import { decodeResultBatch } from '../../ts/proto/result-batch.js';
import type { Message } from '../../ts/raft/index.js';
import { BATCH_HEADER_BYTES, RESULT_RECORD_HEADER_BYTES } from '../../ts/storage/index.js';
import { BenchError } from '../lib/errors.js';
import { batchOf, encodeIncrements, encodePuts, putBatches, sampleKeys, VALUE } from './batches.js';
import { GROUP, StorageDriver } from './storage-driver.js';
import type { BenchCase, Suite } from './suite.js';

const COMMANDS_PER_BATCH = 128;
const PEER_FRAME_BYTES_MAX = 16 * 1024 * 1024;
const RESPONSE_BYTES = 1024 * 1024;

export const frameSuite: Suite = {
  name: 'frames',
  async open(dir) {
    const driver = await StorageDriver.open(dir);
    const cases = [...peerCases(), ...requestCases(), ...(await responseCases(driver))];
    return { cases, close: () => driver.close() };
  },
};

const ENVELOPE = { from: 1, to: 2, term: 3 } as const;

/** Decodes received bytes into Raft messages. This excludes the records of an append, which Rust code inspects. */
function peerCases(): BenchCase[] {
  const leaderFields = { ...ENVELOPE, session: 4, commit: 1_000, compactionLimit: 900 };
  const append: Message = { type: 'append', ...leaderFields, index: 1_000, logTerm: 3, entries: [], last: 1_001 };
  const reply: Message = {
    type: 'appendReply',
    health: 'healthy',
    ...ENVELOPE,
    session: 4,
    granted: true,
    index: 1_001,
  };
  return [
    peerCase('peer: append with 4 KiB of records', { group: GROUP, message: append, recordBytes: 4_096 }),
    peerCase('peer: acknowledgement', { group: GROUP, message: reply, recordBytes: 0 }),
    readRoundCase(),
  ];
}

function peerCase(name: string, outgoing: OutgoingMessage): BenchCase {
  const head = encodeRaftFrame([outgoing]);
  const bytes = new Uint8Array(head.length + outgoing.recordBytes);
  bytes.set(head);
  const reader = new FrameReader(PEER_FRAME_BYTES_MAX);
  let messages = 0;
  let frameNumber = 0;
  const call = (): number => {
    stampPeerFrameSequence(bytes, frameNumber++); // The sender's work, but only a small part of the measured time.
    reader.push(bytes, (_, headBytes, tail) => {
      messages += decodeRaftFrame(headBytes, tail.length).length;
    });
    return messages;
  };
  return { name, unit: 'frame', unitsPerCall: 1, call };
}

function readRoundCase(): BenchCase {
  const message = { type: 'readRound', ...ENVELOPE, session: 4, commit: 1_000, round: 50 } as const;
  const bytes = encodeReadRounds([{ group: GROUP, message }]);
  const reader = new FrameReader(PEER_FRAME_BYTES_MAX);
  let rounds = 0;
  let frameNumber = 0;
  const call = (): number => {
    stampPeerFrameSequence(bytes, frameNumber++);
    reader.push(bytes, (_, head) => {
      rounds += decodeReadRounds(head).length;
    });
    return rounds;
  };
  return { name: 'peer: read round', unit: 'frame', unitsPerCall: 1, call };
}

function requestCases(): BenchCase[] {
  const write = encodePuts(new CommandBuffer(), sampleKeys(COMMANDS_PER_BATCH), VALUE);
  const keys = new ReadKeyBuffer();
  for (const key of sampleKeys(COMMANDS_PER_BATCH)) keys.add(key);
  const read = keys.encodeFrame(CONSISTENCY.linearizable, 0, 0);
  stampRequest(read, FRAME.read, 1, 5_000);
  const callWrite = (): number => readFrameHeader(write).request + decodeBatchSummary(frameBody(write)).headerCount;
  const callRead = (): number => readFrameHeader(read).request + decodeReadSummary(frameBody(read)).keyCount;
  return [
    { name: `node: write request of ${COMMANDS_PER_BATCH} puts`, unit: 'frame', unitsPerCall: 1, call: callWrite },
    { name: `node: read request of ${COMMANDS_PER_BATCH} keys`, unit: 'frame', unitsPerCall: 1, call: callRead },
  ];
}

/** Decodes real responses, which the state machine produces during setup. */
async function responseCases(driver: StorageDriver): Promise<BenchCase[]> {
  await driver.write(putBatches(COMMANDS_PER_BATCH));
  const putResults = extractResultBatch(driver.takeResults());
  await driver.write([batchOf(encodeIncrements(Array.from({ length: COMMANDS_PER_BATCH }, (_, i) => `count ${i}`)))]);
  const incrementResults = extractResultBatch(driver.takeResults());
  const getResults = readAll(driver);
  return [
    {
      name: `client: response to ${COMMANDS_PER_BATCH} puts`,
      unit: 'frame',
      unitsPerCall: 1,
      call: () => readResults(putResults),
    },
    {
      name: `client: response to ${COMMANDS_PER_BATCH} increments`,
      unit: 'frame',
      unitsPerCall: 1,
      call: () => readResults(incrementResults),
    },
    {
      name: `client: response to ${COMMANDS_PER_BATCH} gets`,
      unit: 'frame',
      unitsPerCall: 1,
      call: () => readValues(getResults),
    },
  ];
}

/** Returns a copy of the first ResultBatch (the response body for a batch of writes) in the state machine's output. */
function extractResultBatch(results: Uint8Array): Uint8Array {
  const length = new DataView(results.buffer, results.byteOffset).getUint32(RESULT_RECORD_HEADER_BYTES, true);
  const offset = RESULT_RECORD_HEADER_BYTES + BATCH_HEADER_BYTES;
  return results.slice(offset, offset + length);
}

/** Reads the sample keys from the store's memory, and returns the encoded response body. */
function readAll(driver: StorageDriver): Uint8Array {
  const keys = new ReadKeyBuffer();
  for (const key of sampleKeys(COMMANDS_PER_BATCH)) keys.add(key);
  const body = frameBody(keys.encodeFrame(CONSISTENCY.stale, 0, 0));
  const request = new Uint8Array(BATCH_HEADER_BYTES + Math.ceil(body.length / 8) * 8);
  new DataView(request.buffer).setUint32(0, body.length, true);
  request.set(body, BATCH_HEADER_BYTES);
  const out = new Uint8Array(RESPONSE_BYTES);
  const { kind } = driver.storage.stateMachine.read(GROUP, request, 0, request.length, out, 0);
  if (kind === 'tooSmall') throw new BenchError('the cached read does not fit into the response buffer');
  return out.slice(BATCH_HEADER_BYTES, BATCH_HEADER_BYTES + new DataView(out.buffer).getUint32(0, true));
}

function readResults(body: Uint8Array): number {
  const { count, results } = decodeResultBatch(body);
  let sum = count;
  for (const result of results) if (result.type === 'counter') sum += result.value;
  return sum;
}

function readValues(body: Uint8Array): number {
  const { entries } = decodeReadResult(body);
  let bytes = 0;
  while (entries.next()) bytes += entries.copyValue().length;
  return bytes;
}
