// Drives the storage engine directly, in place of the multi-Raft layer.
import assert from 'node:assert/strict';
import { mkdtempSync, rmSync } from 'node:fs';
import { tmpdir } from 'node:os';
import { join } from 'node:path';
import type { TestContext } from 'node:test';
import { MiB } from '../../ts/base/limits.js';
import {
  COMMAND,
  CommandBuffer,
  allocateWriteFrame,
  WRITE_FRAME_HEADERS_OFFSET,
  writeFrameDataOffset,
} from '../../ts/proto/command-batch.js';
import { FRAME_HEADER_BYTES } from '../../ts/proto/frame.js';
import { encodeScanRequest } from '../../ts/proto/scan-frames.js';
import {
  RESPONSE_HEADER_BYTES,
  openStorage,
  BATCH_HEADER_BYTES,
  RECORD_HEADER_BYTES,
  RECORD_KINDS,
  RESULT_RECORD_HEADER_BYTES,
  type Storage,
  type StorageOptions,
} from '../../ts/storage/index.js';

export const GROUP = 1;
const NO_STATES = new Float64Array(0);

/** Small sizes that keep tests fast. A WAL segment is still large enough for the largest valid record. */
export const SMALL = {
  segmentBytes: 16 * MiB,
  tailBytes: 1 * MiB,
  cacheBytes: 1 * MiB,
  memtableBytes: 4 * MiB,
  readThreads: 1,
} as const;

/** Creates a temporary directory that is removed when the test ends. */
export function folder(t: TestContext): string {
  const path = mkdtempSync(join(tmpdir(), 'eraft-storage-'));
  t.after(() => rmSync(path, { recursive: true, force: true }));
  return path;
}

/** Encodes a `CommandBatch` with one put per entry. */
export function puts(entries: Readonly<Record<string, string>>): Uint8Array {
  const scratch = new CommandBuffer();
  for (const [key, value] of Object.entries(entries)) scratch.add(COMMAND.put, 0, 0, key, value);
  const frame = allocateWriteFrame(scratch.headerCount, scratch.dataBytes);
  scratch.copyHeaders(frame, WRITE_FRAME_HEADERS_OFFSET, 0, scratch.headerCount);
  scratch.copyData(frame, writeFrameDataOffset(scratch.headerCount), 0, scratch.dataBytes);
  return frame.subarray(FRAME_HEADER_BYTES);
}

const padded = (bytes: number): number => Math.ceil(bytes / 8) * 8;

/** Encodes one part of a record: length, tag, bytes and padding to a multiple of 8. */
export function framed(tag: number, bytes: Uint8Array): Uint8Array {
  const out = new Uint8Array(padded(BATCH_HEADER_BYTES + bytes.length));
  const view = new DataView(out.buffer);
  view.setUint32(0, bytes.length, true);
  view.setUint32(4, tag, true);
  out.set(bytes, BATCH_HEADER_BYTES);
  return out;
}

export interface Answer {
  readonly tag: number;
  readonly status: number;
  readonly bytes: Uint8Array;
}

export interface Result {
  readonly index: number;
  readonly term: number;
  readonly group: number;
  readonly batches: readonly Uint8Array[];
}

/**
 * Wraps a storage handle for a single-replica group. It tracks the log position, builds records and waits for the
 * engine.
 */
export class Held {
  readonly storage: Storage;
  index = 0;
  revision = 1;
  #wake: () => void = () => undefined;

  private constructor(storage: Storage) {
    this.storage = storage;
  }

  static async open(
    options: Omit<StorageOptions, 'onProgress' | 'nodeId' | 'bootstrapId'> & Partial<StorageOptions>,
  ): Promise<Held> {
    let held: Held | undefined;
    const storage = await openStorage({
      nodeId: 1,
      bootstrapId: '',
      ...SMALL,
      ...options,
      onProgress: () => held?.progress(),
    });
    held = new Held(storage);
    held.#recover();
    return held;
  }

  /** Wraps the handle that `open` returns, such as one from `attachStorage`. */
  static of(open: (onProgress: () => void) => Storage): Held {
    let held: Held | undefined;
    held = new Held(open(() => held?.progress()));
    return held;
  }

  /** The storage's `onProgress` callback. Wakes `waitUntil`. */
  progress(): void {
    this.#wake();
  }

  #recover(): void {
    const group = this.storage.recoveredGroups().find((each) => each.group === GROUP);
    if (group === undefined) return;
    this.index = group.lastIndex;
    this.revision = Math.max(group.nextRevision, 1);
  }

  /** Builds and seals the next record from these batches. Without batches, builds a no-op entry. */
  record(...batches: readonly Uint8Array[]): Uint8Array {
    const payload = batches.reduce((sum, batch) => sum + BATCH_HEADER_BYTES + padded(batch.length), 0);
    const slab = new Uint8Array(RECORD_HEADER_BYTES + payload);
    let at = RECORD_HEADER_BYTES;
    let count = 0;
    for (const batch of batches) {
      slab.set(framed(0, batch), at);
      at += BATCH_HEADER_BYTES + padded(batch.length);
      const commands = this.storage.log.verifyBatch(batch, 0, batch.length);
      assert.ok(commands > 0, `refused: ${commands}`);
      count += commands;
    }
    this.index++;
    const kind = batches.length === 0 ? RECORD_KINDS.noop : RECORD_KINDS.commands;
    const end = this.storage.log.sealRecord(slab, 0, at, kind, GROUP, this.index, 1, 0, this.revision, count);
    assert.equal(end, slab.length);
    this.revision += count;
    return slab;
  }

  /** Submits the next record to the WAL, and returns its WAL sequence number. */
  submit(...batches: readonly Uint8Array[]): number {
    const record = this.record(...batches);
    return this.storage.log.submit(record, 0, record.length, NO_STATES, 0);
  }

  /** Waits until `condition` is true. Polls the storage before each check, and checks again only after `onProgress`. */
  async until(done: () => boolean): Promise<void> {
    for (;;) {
      const called = new Promise<void>((resolve) => {
        this.#wake = resolve;
      });
      this.storage.poll();
      if (done()) return;
      await this.#alive(called);
    }
  }

  /** `onProgress` does not keep the process alive, so a timer does that during the wait. */
  async #alive(called: Promise<void>): Promise<void> {
    const timer = setInterval(() => undefined, 60_000);
    try {
      await called;
    } finally {
      clearInterval(timer);
    }
  }

  /** Submits the batches as one entry, and waits until the entry is durable and applied. */
  async write(...batches: readonly Uint8Array[]): Promise<void> {
    const ticket = this.submit(...batches);
    const { index } = this;
    await this.until(() => this.storage.poll().durableSeq >= ticket);
    this.storage.stateMachine.apply(GROUP, index, true, true);
    await this.until(() => this.storage.stateMachine.appliedIndex(GROUP) >= index);
  }

  /** Reads `key` from memory only. Returns undefined if the key does not exist, and null on a cache miss. */
  peek(key: string): string | undefined | null {
    const out = new Uint8Array(1 * MiB);
    const bytes = this.storage.stateMachine.getCached(GROUP, Buffer.from(key), out);
    if (bytes === -1) return undefined;
    return bytes === -2 ? null : Buffer.from(out.subarray(0, bytes)).toString();
  }

  results(): Result[] {
    const out = new Uint8Array(4 * MiB);
    const bytes = this.storage.stateMachine.takeResults(out, 0);
    assert.ok(bytes >= 0);
    const view = new DataView(out.buffer);
    const found: Result[] = [];
    for (let at = 0; at < bytes; ) {
      const end = at + RESULT_RECORD_HEADER_BYTES + view.getUint32(at + 20, true);
      const batches: Uint8Array[] = [];
      for (let from = at + RESULT_RECORD_HEADER_BYTES; from < end; ) {
        const length = view.getUint32(from, true);
        batches.push(out.slice(from + BATCH_HEADER_BYTES, from + BATCH_HEADER_BYTES + length));
        from += BATCH_HEADER_BYTES + padded(length);
      }
      assert.equal(batches.length, view.getUint32(at + 16, true));
      const u64 = (offset: number): number => Number(view.getBigUint64(at + offset, true));
      found.push({ index: u64(0), term: u64(8), group: view.getUint32(at + 24, true), batches });
      at = end;
    }
    return found;
  }

  answers(): Answer[] {
    const out = new Uint8Array(8 * MiB);
    const bytes = this.storage.takeResponses(out, 0);
    assert.ok(bytes >= 0);
    const view = new DataView(out.buffer);
    const found: Answer[] = [];
    for (let at = 0; at < bytes; ) {
      const length = view.getUint32(at, true);
      found.push({
        tag: view.getUint32(at + 4, true),
        status: view.getUint32(at + 8, true),
        bytes: out.slice(at + RESPONSE_HEADER_BYTES, at + RESPONSE_HEADER_BYTES + length),
      });
      at += padded(RESPONSE_HEADER_BYTES + length);
    }
    return found;
  }

  /** Waits until the engine has responses, and returns them. */
  async nextAnswers(): Promise<Answer[]> {
    await this.until(() => this.storage.poll().responsesBytes > 0);
    return this.answers();
  }

  close(): Promise<void> {
    return this.storage.close();
  }
}

/** Encodes the body of a forward scan over all keys. */
export function scanRequest(limit: number, snapshot: number): Uint8Array {
  const request = {
    linearizable: true,
    minRevision: 0,
    first: new Uint8Array(0),
    end: new Uint8Array(0),
    reverse: false,
    keysOnly: false,
    limit,
    pageBytes: MiB,
    snapshot,
  };
  return encodeScanRequest(request).subarray(FRAME_HEADER_BYTES);
}
