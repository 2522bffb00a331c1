import { u32At } from '../proto/integers.js';
import { readU64 } from '../proto/table-reader.js';
import { RESULT_RECORD_HEADER_BYTES, type StateMachine } from '../storage/index.js';
import type { WritePipeline } from './write-pipeline.js';

const INITIAL_BUFFER_BYTES = 256 * 1024;
/** If the result buffer has grown beyond this size, it is replaced by a small one after use. */
const RETAINED_BYTES_MAX = 8 * 1024 * 1024;

/**
 * Collects the results of committed log entries from the state machine, which has one result queue for all groups.
 * Passes each result to its group's `WritePipeline`, which responds to the clients.
 */
export class ResultDispatcher {
  readonly #stateMachine: StateMachine;
  readonly #pipelineOf: (group: number) => WritePipeline | undefined;
  readonly #pipelinesAwaitingResults = new Set<WritePipeline>();
  #buffer = new Uint8Array(INITIAL_BUFFER_BYTES);

  constructor(stateMachine: StateMachine, pipelineOf: (group: number) => WritePipeline | undefined) {
    this.#stateMachine = stateMachine;
    this.#pipelineOf = pipelineOf;
  }

  /** Registers the pipeline of a group that has proposals waiting for results. */
  markWaiting(pipeline: WritePipeline): void {
    this.#pipelinesAwaitingResults.add(pipeline);
  }

  /**
   * Dispatches all available results.
   *
   * @param availableBytes - The size of the results that the storage engine has reported as ready. More may have
   *   arrived since, so the queue is also checked whenever a proposal is waiting.
   */
  drain(availableBytes: number): void {
    if (availableBytes === 0 && this.#pipelinesAwaitingResults.size === 0) return;
    for (;;) {
      const resultBytes = this.#stateMachine.takeResults(this.#buffer, /* outStart */ 0);
      if (resultBytes === 0) break;
      // A negative value -n means that the buffer is too small and needs at least n bytes.
      if (resultBytes < 0) this.#buffer = new Uint8Array(Math.max(-resultBytes, 2 * this.#buffer.length));
      else this.#dispatch(resultBytes);
    }
    if (this.#buffer.length > RETAINED_BYTES_MAX) this.#buffer = new Uint8Array(INITIAL_BUFFER_BYTES);
    for (const pipeline of this.#pipelinesAwaitingResults)
      if (!pipeline.hasPendingProposals) this.#pipelinesAwaitingResults.delete(pipeline);
  }

  /**
   * Passes on the first `resultBytes` bytes of the buffer. For each log entry, they hold a header and then one result
   * for each client batch (the commands of one client request) in the entry.
   */
  #dispatch(resultBytes: number): void {
    const buffer = this.#buffer;
    let offset = 0;
    while (offset < resultBytes) {
      const index = readU64(buffer, offset);
      const term = readU64(buffer, offset + 8);
      const batchCount = u32At(buffer, offset + 16);
      const bodyBytes = u32At(buffer, offset + 20);
      const group = u32At(buffer, offset + 24);
      const start = offset + RESULT_RECORD_HEADER_BYTES;
      this.#pipelineOf(group)?.onResults(index, term, buffer, start, batchCount);
      offset = start + bodyBytes;
    }
  }
}
