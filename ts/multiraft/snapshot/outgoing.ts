import type { EraftError } from '../../base/errors.js';
import { MiB } from '../../base/limits.js';
import type { SnapshotAnnouncement } from '../../storage/index.js';
import type { OpenSnapshot, SnapshotStreams } from './streams.js';

/** The bounds of the window: the number of chunks that may be unacknowledged. */
const WINDOW_CHUNKS_MIN = 2;
export const WINDOW_CHUNKS_MAX = 16;
/** The number of chunks that are read beyond the window, so that reading overlaps sending. */
const READ_AHEAD_CHUNKS = 2;
/** Large values make chunks larger than usual, so a window beyond its minimum is also limited in bytes. */
const WINDOW_BYTES_MAX = 4 * MiB;
/** The delay that the chunks may add to the queues of the network and of the receiver's disk. */
const QUEUE_DELAY_MS_MAX = 5;

interface Chunk {
  readonly bytes: Uint8Array;
  /** The time at which it was first sent. A later time could make a round trip look shorter than it was. */
  sentAt?: number;
}

/**
 * The chunks of a snapshot that is being sent. A stream can be read only once, so each chunk is kept until it is
 * acknowledged, and a transfer can resume at the first unacknowledged chunk.
 *
 * The window follows the queueing delay, as in LEDBAT (RFC 6817). It grows while acknowledgements take about as long as
 * the fastest one did, and shrinks when they take longer. A transfer thus uses the capacity that other work leaves
 * free.
 */
export class OutgoingSnapshot {
  readonly announcement: SnapshotAnnouncement;
  readonly #streams: Pick<SnapshotStreams, 'read' | 'close'>;
  readonly #stream: number;
  #state: 'idle' | 'reading' | 'closed' = 'idle';
  /** The chunks from number `#ackedCount` on that have been read. */
  readonly #chunks: Chunk[];
  #ackedCount = 0;
  #sentCount = 0;
  #windowChunks = WINDOW_CHUNKS_MIN;
  #roundTripMsMin = Number.POSITIVE_INFINITY;

  constructor(streams: Pick<SnapshotStreams, 'read' | 'close'>, { announcement, header, stream }: OpenSnapshot) {
    this.announcement = announcement;
    this.#streams = streams;
    this.#stream = stream;
    this.#chunks = [{ bytes: header }];
  }

  /** True if a chunk has been sent, at least once, and is not acknowledged. */
  get awaitsReceiver(): boolean {
    return this.#chunks[0]?.sentAt !== undefined;
  }

  /** Returns the next chunk to send, if one has been read and the window has room, and counts it as sent. */
  takeNext(now: number): { readonly chunkIndex: number; readonly bytes: Uint8Array } | undefined {
    const inFlight = this.#sentCount - this.#ackedCount;
    const chunk = this.#chunks[inFlight];
    if (chunk === undefined || inFlight >= this.#windowChunks) return undefined;
    chunk.sentAt ??= now;
    return { chunkIndex: this.#sentCount++, bytes: chunk.bytes };
  }

  /** Reads another chunk and calls `done`. Does neither during a read, after the end, or if the buffer is full. */
  readAhead(done: (error: EraftError | null) => void): void {
    if (this.#state !== 'idle' || this.#isBufferFull) return;
    this.#state = 'reading';
    this.#streams.read(this.#stream, (error, bytes) => {
      if (this.#state === 'closed') return;
      this.#state = 'idle';
      if (bytes === null || bytes.length === 0) this.close();
      else this.#chunks.push({ bytes });
      done(error);
    });
  }

  get #isBufferFull(): boolean {
    const { length } = this.#chunks;
    const bytes = this.#chunks.reduce((sum, chunk) => sum + chunk.bytes.length, 0);
    return (
      length >= this.#windowChunks + READ_AHEAD_CHUNKS || (length >= WINDOW_CHUNKS_MIN && bytes >= WINDOW_BYTES_MAX)
    );
  }

  /** Records that the receiver has stored the chunks before `nextChunk`. Returns false if that was known. */
  acknowledge(nextChunk: number, now: number): boolean {
    const last = this.#chunks[nextChunk - 1 - this.#ackedCount];
    if (last === undefined) return false;
    // The header is small, so its round trip says nothing about that of other chunks.
    if (nextChunk > 1 && last.sentAt !== undefined) this.#adjustWindow(now - last.sentAt);
    this.#chunks.splice(0, nextChunk - this.#ackedCount);
    this.#ackedCount = nextChunk;
    this.#sentCount = Math.max(this.#sentCount, nextChunk);
    return true;
  }

  #adjustWindow(roundTripMs: number): void {
    this.#roundTripMsMin = Math.min(this.#roundTripMsMin, roundTripMs);
    const change = roundTripMs <= this.#roundTripMsMin + QUEUE_DELAY_MS_MAX ? 1 : -1;
    this.#windowChunks = Math.min(Math.max(this.#windowChunks + change, WINDOW_CHUNKS_MIN), WINDOW_CHUNKS_MAX);
  }

  /** Sends the chunks from `nextChunk` on again. Returns false if some of them are gone. */
  resumeAt(nextChunk: number): boolean {
    if (nextChunk !== this.#ackedCount) return false;
    this.#sentCount = nextChunk;
    return true;
  }

  /** Releases the view of the store. Idempotent. */
  close(): void {
    if (this.#state !== 'closed') this.#streams.close(this.#stream);
    this.#state = 'closed';
  }
}
