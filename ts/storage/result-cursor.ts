import { KiB, MiB } from '../base/limits.js';
import { BATCH_HEADER_BYTES, type KvStateMachine, RESULT_RECORD_HEADER_BYTES } from './state-machine.js';

/** The offsets of the u32 words in the header of a result record, and in the header of a batch. */
const RECORD = { indexLow: 0, indexHigh: 4, termLow: 8, termHigh: 12, batchCount: 16, bytes: 20, group: 24 } as const;
const BATCH = { length: 0, micros: 4 } as const;
const BATCH_ALIGNMENT = 8;

const RESULT_BUFFER_BYTES = 256 * KiB;
/** If the result buffer has grown beyond this size, it is replaced by a small one after use. */
const RESULT_BUFFER_RETAINED_BYTES_MAX = 8 * MiB;

/** Iterates over the output of `KvStateMachine.takeResults` without copying: by log entry, and within it by batch. */
export class ResultCursor {
  /** The current batch's result is `buffer[batchStart, batchEnd)`. The caller may overwrite the bytes before it. */
  buffer: Uint8Array = new Uint8Array(RESULT_BUFFER_BYTES);
  batchStart = 0;
  batchEnd = 0;
  /** How long this node took to execute the current batch. Zero in the simulator. */
  batchMicros = 0;
  index = 0;
  term = 0;
  group = 0;
  batchCount = 0;
  readonly #stateMachine: KvStateMachine;
  #view = new DataView(this.buffer.buffer);
  #batchesLeft = 0;
  #entryEnd = 0;
  #filledBytes = 0;

  constructor(stateMachine: KvStateMachine) {
    this.#stateMachine = stateMachine;
  }

  /** Replaces the buffer's contents with the oldest queued results. Returns false if there are none at the moment. */
  take(): boolean {
    const output = this.#stateMachine.takeResults(this.buffer, /* outStart */ 0);
    if (output.kind === 'tooSmall') {
      this.#replaceBuffer(Math.max(output.bytesNeeded, 2 * this.buffer.length));
      return this.take();
    }
    this.#entryEnd = 0;
    this.#filledBytes = output.bytes;
    return output.bytes > 0;
  }

  /** Moves to the next entry that `take` has fetched. Returns false after the last one. */
  nextEntry(): boolean {
    if (this.#entryEnd >= this.#filledBytes) {
      if (this.buffer.length > RESULT_BUFFER_RETAINED_BYTES_MAX) this.#replaceBuffer(RESULT_BUFFER_BYTES);
      return false;
    }
    const offset = this.#entryEnd;
    const view = this.#view;
    this.index =
      view.getUint32(offset + RECORD.indexLow, true) + view.getUint32(offset + RECORD.indexHigh, true) * 2 ** 32;
    this.term =
      view.getUint32(offset + RECORD.termLow, true) + view.getUint32(offset + RECORD.termHigh, true) * 2 ** 32;
    this.batchCount = view.getUint32(offset + RECORD.batchCount, true);
    this.#batchesLeft = this.batchCount;
    this.group = view.getUint32(offset + RECORD.group, true);
    this.batchEnd = offset + RESULT_RECORD_HEADER_BYTES;
    this.#entryEnd = this.batchEnd + view.getUint32(offset + RECORD.bytes, true);
    return true;
  }

  /** Moves to the entry's next batch. Returns false after the last one. */
  nextBatch(): boolean {
    if (this.#batchesLeft-- <= 0) return false;
    const offset = Math.ceil(this.batchEnd / BATCH_ALIGNMENT) * BATCH_ALIGNMENT;
    this.batchStart = offset + BATCH_HEADER_BYTES;
    this.batchEnd = this.batchStart + this.#view.getUint32(offset + BATCH.length, true);
    this.batchMicros = this.#view.getUint32(offset + BATCH.micros, true);
    return true;
  }

  #replaceBuffer(bytes: number): void {
    this.buffer = new Uint8Array(bytes);
    this.#view = new DataView(this.buffer.buffer);
  }
}
