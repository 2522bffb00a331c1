// A fallback load generator for etcd, used if etcd's `benchmark` tool is unavailable. It runs as a child process and
// makes unary gRPC calls over node:http2.
//
// Its argument is a `BenchPlan` as JSON. It prints a `BenchResult` as JSON, like `eraft bench --json`. It needs several
// times as much CPU per call as etcd's tool, so it is the bottleneck for highly concurrent reads.
import { type ClientHttp2Session, connect, constants } from 'node:http2';
import { setTimeout as delay } from 'node:timers/promises';
import { LoadGenerator, prefillKeys } from '../../ts/cli/bench/load-generator.js';
import type { BenchPlan } from '../../ts/cli/bench/plan.js';
import { Recorder } from '../../ts/cli/bench/recorder.js';
import { buildResult, startInterval } from '../../ts/cli/bench/report.js';
import type { KeyValue } from '../../ts/client/key-value.js';
import { runIfMain } from '../lib/command.js';

const FRAME_HEADER_BYTES = 5;
const GRPC_STATUS_OK = '0';

/**
 * Encodes a gRPC message: a compression flag (0), the length, and a protobuf body that has `byteFields` followed by the
 * boolean `trueFields`. A protobuf tag is `field << 3 | wire type`, where type 2 is bytes and type 0 is a varint.
 */
export function encodeGrpcMessage(
  byteFields: readonly (readonly [field: number, value: Uint8Array])[],
  trueFields: readonly number[],
) {
  const parts: Uint8Array[] = [];
  for (const [field, value] of byteFields)
    parts.push(Uint8Array.from([(field << 3) | 2, ...varint(value.length)]), value);
  for (const field of trueFields) parts.push(Uint8Array.from([field << 3, 1]));
  const body = Buffer.concat(parts);
  const header = Buffer.alloc(FRAME_HEADER_BYTES);
  header.writeUInt32BE(body.length, 1);
  return Buffer.concat([header, body]);
}

function varint(value: number): number[] {
  return value < 0x80 ? [value] : [(value & 0x7f) | 0x80, ...varint(value >>> 7)];
}

/** Field numbers of etcdserverpb.PutRequest and RangeRequest. */
const PUT = { key: 1, value: 2 } as const;
const RANGE = { key: 1, serializable: 7 } as const;

/** A minimal etcd client, with only the methods that the load generator calls. */
class EtcdConnection {
  readonly #session: ClientHttp2Session;

  constructor(endpoint: string) {
    this.#session = connect(`http://${endpoint}`);
  }

  put(key: string, value: Uint8Array): Promise<void> {
    const message = encodeGrpcMessage(
      [
        [PUT.key, Buffer.from(key)],
        [PUT.value, value],
      ],
      [],
    );
    return this.#call('/etcdserverpb.KV/Put', message);
  }

  get(key: string, options: { readonly consistency: string }): Promise<void> {
    const trueFields = options.consistency === 'stale' ? [RANGE.serializable] : [];
    return this.#call('/etcdserverpb.KV/Range', encodeGrpcMessage([[RANGE.key, Buffer.from(key)]], trueFields));
  }

  close(): void {
    this.#session.close();
  }

  #call(path: string, message: Uint8Array): Promise<void> {
    return new Promise((resolve, reject) => {
      const stream = this.#session.request({
        [constants.HTTP2_HEADER_METHOD]: 'POST',
        [constants.HTTP2_HEADER_PATH]: path,
        [constants.HTTP2_HEADER_CONTENT_TYPE]: 'application/grpc',
        te: 'trailers',
      });
      let status: unknown = 'none';
      stream.on('trailers', (trailers) => {
        status = trailers['grpc-status'];
      });
      stream.on('error', reject);
      stream.on('close', () => (status === GRPC_STATUS_OK ? resolve() : reject(new Error(`grpc-status ${status}`))));
      stream.resume();
      stream.end(message);
    });
  }
}

async function run(plan: BenchPlan): Promise<void> {
  const [endpoint = ''] = plan.endpoints;
  const connections = Array.from({ length: plan.connections }, () => new EtcdConnection(endpoint));
  const clients = connections as unknown as KeyValue[];
  if (plan.fill) await prefillKeys(plan, clients, () => undefined);
  const warmup = new Recorder();
  const load = new LoadGenerator(plan, clients, warmup);
  const running = load.run();
  while (warmup.operations < (plan.warmupOperations ?? 0) && warmup.errors === 0) await delay(100);
  const recorder = new Recorder();
  load.setRecorder(recorder);
  const endInterval = startInterval();
  await delay(plan.seconds * 1_000);
  const result = buildResult(plan, recorder, endInterval(), 0);
  load.stop();
  await running;
  for (const connection of connections) connection.close();
  process.stdout.write(JSON.stringify(result));
}

await runIfMain(import.meta.url, async ([plan = '']) => {
  await run(JSON.parse(plan) as BenchPlan);
  return 0;
});
