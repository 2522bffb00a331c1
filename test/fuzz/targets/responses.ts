// Fuzz targets for the responses that a node sends to a client, or to a node that asks to join the cluster. Each entry
// pairs a decoder with valid samples, which the fuzzer mutates; see `Decoder` in ../decoder.ts.
// `clientFrameDecoder(decode, encode, sample)` builds an entry for the body of a frame, and `jsonInTable(decode,
// sample)` one for JSON inside a FlatBuffers table.

import assert from 'node:assert/strict';
import { Builder } from 'flatbuffers';
import { decodePositionReply, parsePointPositions } from '../../../ts/backup/proto/content.js';
import { decodeBackupControlReply, decodeBackupControlRequest } from '../../../ts/backup/proto/control.js';
import { decodeBackupReply, encodeBackupReply } from '../../../ts/backup/proto/frames.js';
import { EraftError } from '../../../ts/base/errors.js';
import { layoutFromWire } from '../../../ts/client/admin/placement.js';
import { rejectionBodyBytes, validateUpgradeResponse } from '../../../ts/client/transport/handshake.js';
import { MessageReader, WebSocketProtocolError } from '../../../ts/client/transport/message-reader.js';
import { encodeBundle, splitBundle } from '../../../ts/proto/bundle.js';
import { ChangeReader, decodeChangeLogEnd } from '../../../ts/proto/change-frames.js';
import { decodeCompactReply } from '../../../ts/proto/compaction.js';
import {
  decodeError,
  decodeLeader,
  decodeStatusReply,
  decodeWelcome,
  encodeError,
  encodeLeader,
  encodeStatusReply,
  encodeWelcome,
} from '../../../ts/proto/connection-frames.js';
import { decodeConsistencyReply } from '../../../ts/proto/consistency.js';
import type { EntryReader } from '../../../ts/proto/entry-reader.js';
import { decodeEventFilter, decodeEventsReply } from '../../../ts/proto/events.js';
import { frameBody } from '../../../ts/proto/frame.js';
import { ChangePage } from '../../../ts/proto/generated/command/change-page.js';
import { decodeHttpError, encodeTlsRejection } from '../../../ts/proto/http-error.js';
import { decodeMembersReply } from '../../../ts/proto/members.js';
import { decodeShardLayout } from '../../../ts/proto/placement.js';
import { decodeReadResult, hasOverdueRedisKey, REDIS_RESULT_HEADER } from '../../../ts/proto/read-batch.js';
import { decodeResultBatch } from '../../../ts/proto/result-batch.js';
import { decodeQueryCost, decodeQueryResult, decodeScanPage } from '../../../ts/proto/scan-frames.js';
import { decodeShardMap, encodeShardMap, type ShardMap, shardIndexOf } from '../../../ts/proto/shard-map.js';
import { SliceCopier } from '../../../ts/proto/slice-copier.js';
import { parseClusterStatus } from '../../../ts/proto/status.js';
import { decodeLocalRedisResult, decodeRedisReplies, decodeRedisResult } from '../../../ts/redis/proto/reads.js';
import { ReadResult } from '../../support/proto/generated/command/read-result.js';
import { buildReadResult, buildResultBatch, buildScanPage, committed } from '../../support/result-encoders.js';
import { bufferOf, decoder, streamDecoder, type Target } from '../decoder.js';
import {
  clientFrameDecoder,
  DIRECTORY_ID,
  HEX_ID,
  jsonInTable,
  jsonOf,
  KEY_A,
  KEY_M,
  KEY_Z,
  textOf,
} from './helpers.js';

const ENTRY = { present: true, value: Buffer.from('value'), revision: 5 };
const isWebSocketProtocolError = (error: unknown): boolean => error instanceof WebSocketProtocolError;

function readAll<R extends { next(): boolean }>(reader: R, fields: (reader: R) => unknown): unknown[] {
  const results = [];
  while (reader.next()) results.push(fields(reader));
  return results;
}

const readEntries = (reader: EntryReader) =>
  readAll(reader, (e) => [e.present ? e.revision : e.absenceToken, e.ttlMs, e.copyKey(), e.copyValue()]);

/** The result of Redis reads: a header, in which every byte is 1, and then the replies. */
const REDIS_REPLIES = Buffer.concat([Buffer.alloc(REDIS_RESULT_HEADER.bytes, 1), Buffer.from(':1\r\n')]);

function buildRedisResult(): Uint8Array {
  const builder = new Builder();
  builder.finish(
    ReadResult.createReadResult(builder, 8n, 0, 0, 0n, ReadResult.createRedisVector(builder, REDIS_REPLIES)),
  );
  return builder.asUint8Array();
}

/** Builds a watch response with two changes. Each has a 24-byte header, a one-byte key and a one-byte value. */
function buildChangePage(): Uint8Array {
  // The header starts with the kind (1 is a put), the cause, the key length (u16) and the value length (u32).
  const change = Buffer.concat([Buffer.concat([Buffer.of(1, 0, 1, 0, 1)], 24), KEY_A, KEY_Z]);
  // If the high bit of the kind is set, an 8-byte expiry time follows the value.
  const changeWithTtl = Buffer.concat([Buffer.of(0x81), change.subarray(1), Buffer.of(9)], change.length + 8);
  const builder = new Builder(128);
  const changes = ChangePage.createChangesVector(builder, Buffer.concat([change, changeWithTtl]));
  // 52 is the position at which the watch continues, and 99 is the end of the shard's change log.
  builder.finish(
    ChangePage.createChangePage(builder, 52n, 99n, ChangePage.createNextUnsentKeyVector(builder, KEY_M), changes, 0n),
  );
  return builder.asUint8Array();
}

/** Feeds the chunks to a WebSocket reader with a message limit of 256 bytes, and returns its events. */
function readMessages(chunks: readonly Buffer[]): unknown[] {
  const results: unknown[] = [];
  const reader = new MessageReader(256, {
    onMessage: (payload, isBinary) => results.push([isBinary, Buffer.from(payload)]),
    onControlFrame: (opcode, payload) => results.push([opcode, Buffer.from(payload)]),
    onCloseFrame: (code) => results.push(code),
  });
  const initialBufferBytes = reader.freeSpace().length;
  for (const chunk of chunks) reader.copyAndParse(chunk);
  assert.ok(
    reader.freeSpace().length <= initialBufferBytes,
    'the receive buffer grew for a message that exceeds the limit',
  );
  return results;
}

export const RESPONSES: Target = {
  // Clients send bundles too.
  bundle: decoder({
    samples: [encodeBundle([Buffer.alloc(16, 1), Buffer.alloc(21, 2)])],
    decode: (input) => splitBundle(input),
    encode: encodeBundle,
  }),
  handshake: {
    // The key and the accept value are the example from RFC 6455.
    samples: [
      'HTTP/1.1 101 OK\r\nUpgrade: websocket\r\nConnection: x, Upgrade\r\nContent-Length: 0\r\nSec-WebSocket-Accept: s3pPLMBiTxaQ9kYGzzhZRbK+xOo=',
    ],
    decode: (head) => [
      rejectionBodyBytes(textOf(head)),
      validateUpgradeResponse(textOf(head), /* body */ 'why', /* key */ 'dGhlIHNhbXBsZSBub25jZQ=='),
    ],
    isExpectedError: isWebSocketProtocolError,
  },
  'web-socket': {
    // First sample: a binary message in two fragments with a ping between them, then a close frame. Second sample: a
    // binary message with a 64-bit length, then an empty text message.
    samples: ['\x02\x01a\x89\x01p\x80\x7e\0\x02bc\x88\x04\x03\xe8ok', '\x82\x7f\0\0\0\0\0\0\0\x03abc\x81\0'].map(
      bufferOf,
    ),
    ...streamDecoder(readMessages),
    isExpectedError: isWebSocketProtocolError,
  },
  welcome: clientFrameDecoder(decodeWelcome, encodeWelcome, {
    ...{ version: 2, features: 1n, cluster: HEX_ID, node: 2, server: 'eraft' },
    ...{ keyBytesMax: 3, valueBytesMax: 4, frameBytesMax: 5, batchCommandsMax: 6, inflightBatchesMax: 7 },
  }),
  'http-error': { samples: [encodeTlsRejection('why')], decode: (input) => decodeHttpError(input.toString())?.message },
  leader: clientFrameDecoder(decodeLeader, (leader) => encodeLeader(leader, /* group */ 1), {
    target: { id: 1, address: 'a:1' },
    endpoints: 'a:1,b:2',
    removed: true,
  }),
  error: decoder({
    samples: [
      frameBody(
        encodeError(
          new EraftError('ERAFT_TIMEOUT', 'why', {
            outcome: 'unknown',
            leader: { id: 1, address: 'a:1' },
            bytes: 2,
            bytesMax: 1,
          }),
          /* group */ 1,
          /* requestId */ 1,
        ),
      ),
    ],
    decode: decodeError,
    encode: (error) => frameBody(encodeError(error, 1, 1)),
    check: ({ outcome, retryable }) => assert.ok(outcome !== 'unknown' || !retryable),
  }),
  results: {
    samples: [
      buildResultBatch({
        firstRevision: 4,
        count: 6,
        results: [
          { type: 'failedCondition', value: KEY_A, operands: [1] },
          { type: 'conditionsFailed' },
          committed([{ type: 'counter', operands: [-5] }]),
          { type: 'operationRejected', operands: ['overLimit', 1] },
          { type: 'redisReplies', operands: [9], value: KEY_M },
          { type: 'readSet', operands: [1, 2], value: Buffer.alloc(26) },
          { type: 'writeSetChunk', value: Buffer.alloc(24) },
        ],
      }),
    ],
    decode: decodeResultBatch,
  },
  'read-result': {
    samples: [buildReadResult(8, [ENTRY, { present: false }, { present: true, valueOmitted: true, valueLength: 9 }])],
    decode: (body) => readEntries(decodeReadResult(body).entries),
  },
  'scan-page': {
    samples: [
      buildScanPage({
        revision: 8,
        more: true,
        snapshotId: 9,
        entries: [KEY_A, KEY_M].map((key) => ({ ...ENTRY, key })),
      }),
    ],
    decode: (body) => [readEntries(decodeScanPage(body).entries), decodeQueryCost(body)],
  },
  'redis-replies': { samples: [REDIS_REPLIES], decode: (bytes) => decodeRedisReplies(bytes) },
  'redis-read-result': {
    samples: [buildRedisResult()],
    decode: (body) => [hasOverdueRedisKey(body), decodeRedisResult(body), decodeLocalRedisResult(Buffer.from(body), 0)],
  },
  'query-result': { samples: [Buffer.from('\0\x01\0\0\0:1\r\n')], decode: decodeQueryResult },
  'change-page': {
    samples: [buildChangePage()],
    decode: (body) =>
      readAll(new ChangeReader(body), (c) => {
        assert.ok(c.keyStart <= c.valueStart && c.valueStart <= c.valueEnd && c.valueEnd <= body.length);
        return [c.position, c.copy(new SliceCopier(body, body.length))];
      }),
  },
  'change-log-end': { samples: [Buffer.alloc(24, 1)], decode: (body) => decodeChangeLogEnd(1, 2, body) },
  'shard-map': {
    ...clientFrameDecoder(decodeShardMap, (map) => encodeShardMap(map, 1, 1), {
      version: 3,
      shards: ['', 'm', 'mn'].map((key, i) => ({ start: Buffer.from(key), group: i + 1 })),
    }),
    check: (map: ShardMap) => assert.ok(map.shards.every(({ start }, i) => shardIndexOf(map, start) === i)),
  },
  'backup-reply': clientFrameDecoder(decodeBackupReply, (reply) => encodeBackupReply(reply, 1, 1), {
    node: 1,
    data: KEY_M,
  }),
  'backup-position': { samples: [Buffer.alloc(50)], decode: decodePositionReply },
  'point-positions': {
    samples: [jsonOf({ cluster: HEX_ID, timeMs: 1, groups: [{ group: 1, index: 2, changeLog: 3, queue: 4 }] })],
    decode: (input) => parsePointPositions(input.toString()),
    allowsUnsafeNumbers: true,
  },
  'backup-control': {
    ...jsonInTable(decodeBackupControlRequest, {
      type: 'restore',
      prefix: 'YQ==',
      replace: true,
      cluster: 'a',
      timeMs: 1,
    }),
    allowsUnsafeNumbers: true,
  },
  'backup-control-reply': {
    ...jsonInTable(decodeBackupControlReply, { state: 'done', timeMs: 1 }),
    allowsUnsafeNumbers: true,
  },
  'compact-reply': {
    ...jsonInTable(decodeCompactReply, [{ node: 1, state: 'started', index: 2 }]),
    allowsUnsafeNumbers: true,
  },
  'status-reply': clientFrameDecoder(decodeStatusReply, (json) => encodeStatusReply(json, 1, 1), '{"é":1}'),
  status: {
    samples: [
      jsonOf({ clusterId: HEX_ID, leader: 1, nodes: [{ id: 1, address: 'a:1', reachable: true, role: 'leader' }] }),
    ],
    decode: (json) => parseClusterStatus(json.toString()),
    allowsUnsafeNumbers: true,
  },
  'members-reply': decoder({
    ...jsonInTable(decodeMembersReply, {
      cluster: 'c',
      bootstrapId: HEX_ID,
      index: 1,
      nextId: 2,
      voters: 3,
      // The cluster's feature level, and the release that introduced it.
      level: { number: 1, since: '0.1.0' },
      nodes: [
        {
          id: 1,
          directoryId: DIRECTORY_ID,
          role: 'voter',
          address: 'a:1',
          peerAddress: 'a:2',
          connected: true,
          leader: true,
        },
      ],
    }),
    // Uses the fields as callers do, which throws if one has the wrong type or format.
    check: ({ level, nodes }) => [
      level.since.length,
      nodes.map(({ id, directoryId }) => [BigInt(id), BigInt(`0x${directoryId ?? 0}`)]),
    ],
    allowsUnsafeNumbers: true,
  }),
  'event-filter': decoder(jsonInTable(decodeEventFilter, { limit: 5, before: 9, type: 'crash' })),
  'events-reply': decoder({
    ...jsonInTable(decodeEventsReply, { events: [{ id: 1, timeMs: 2, type: 'crash', node: 3, message: 'restarted' }] }),
    allowsUnsafeNumbers: true,
  }),
  'consistency-reply': decoder({
    ...jsonInTable(decodeConsistencyReply, {
      check: { shard: 2, outcome: 'diverged', index: 9, diverged: [3], replicas: [{ node: 3, digest: 'ab' }] },
      archive: 'diverged/a.snap',
    }),
    allowsUnsafeNumbers: true,
  }),
  'shard-layout': decoder({
    ...jsonInTable(decodeShardLayout, {
      number: 1,
      shards: [
        {
          shard: 2,
          start: '',
          end: 'bQ==',
          nodes: [2, 1],
          learners: [],
          leader: 1,
          bytes: 9,
          pinned: true,
          // The nodes to which an operator has pinned the shard.
          wanted: [1],
        },
      ],
    }),
    check: layoutFromWire,
    allowsUnsafeNumbers: true,
  }),
};
