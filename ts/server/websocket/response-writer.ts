import type { Clock, Timer } from '../../base/clock.js';
import { KiB } from '../../base/limits.js';
import { type SendCapacity, SMALL_RESPONSE_BYTES } from '../../base/send-capacity.js';
import type { BackendSocket } from '../backends/backend.js';
import type { ServerLimits } from '../limits.js';
import type { ResponseMemory } from '../response-memory.js';

const SLOW_READER_BYTES = 64 * KiB;

export interface ResponseWriterDeps {
  readonly limits: ServerLimits;
  /** Timers of this clock must not keep the process alive. */
  readonly clock: Clock;
  /** The server-wide memory limit for responses that clients have not yet read. */
  readonly responseMemory: ResponseMemory;
  onClientPaused(remote: string, bufferedBytes: number): void;
  onClientTooSlow(remote: string): void;
}

/**
 * Writes response frames to one WebSocket client, with one socket write per event-loop turn. If the client does not
 * read its responses, the writer first stops reading its requests, and eventually disconnects it.
 */
export class ResponseWriter {
  /** True while the client's requests are not read, because it has too many unread responses. */
  isPaused = false;
  readonly #deps: ResponseWriterDeps;
  readonly #socket: BackendSocket;
  #pendingFrames: Uint8Array[] = [];
  #pendingBytes = 0;
  /** Bytes in the socket's send buffer at the last check. */
  #bufferedBytes = 0;
  /** Total bytes passed to the socket. */
  #sentBytes = 0;
  #isDisconnected = false;
  #slowReaderTimer: Timer | undefined;

  constructor(deps: ResponseWriterDeps, socket: BackendSocket) {
    this.#deps = deps;
    this.#socket = socket;
  }

  /** The size of response that this connection can accept now: 'any', 'small' or 'none'. */
  get sendCapacity(): SendCapacity {
    const { limits, responseMemory } = this.#deps;
    const bytes = this.#bufferedBytes + this.#pendingBytes;
    return bytes < limits.pauseBytes ? responseMemory.sendCapacityFor(bytes) : 'none';
  }

  /**
   * Queues a frame. Returns true if it is the first one since the last flush, in which case the caller must schedule a
   * flush.
   */
  enqueue(frame: Uint8Array): boolean {
    this.#pendingBytes += frame.length;
    return this.#pendingFrames.push(frame) === 1;
  }

  flush(): void {
    if (this.#pendingFrames.length === 0) return;
    const frames = this.#pendingFrames;
    const bytes = this.#pendingBytes;
    this.#pendingFrames = [];
    this.#pendingBytes = 0;
    this.#sentBytes += bytes;
    // `send` returns false if the socket's send buffer has overflowed.
    if (!this.#socket.send(frames)) {
      this.#disconnectSlowClient();
      return;
    }
    this.#updateBufferedBytes();
    // While the frames were queued, they lowered `sendCapacity`, so the node may have postponed this client's read
    // requests. It resumes them on `onRead`, which `#updateBufferedBytes` triggers only if the send buffer has shrunk.
    // If the buffer stayed empty, call it here, unless the frames were small.
    if (bytes >= SMALL_RESPONSE_BYTES && this.#bufferedBytes === 0) this.#deps.responseMemory.onRead();
    if (!this.isPaused && this.#bufferedBytes > this.#deps.limits.pauseBytes) this.#pause();
  }

  /**
   * Call this when the socket's send buffer has shrunk. Returns true if the writer was paused and no longer is. The
   * caller then resumes the socket.
   */
  tryUnpause(): boolean {
    this.#updateBufferedBytes();
    if (!this.isPaused || this.#socket.bufferedBytes > this.#deps.limits.pauseBytes / 2) return false;
    this.stopSlowReaderTimer();
    this.isPaused = false;
    return true;
  }

  stopSlowReaderTimer(): void {
    this.#slowReaderTimer?.cancel();
    this.#slowReaderTimer = undefined;
  }

  /**
   * Call this after the connection has closed. Stops the timer, and removes this client's bytes from `responseMemory`.
   */
  dispose(): void {
    this.stopSlowReaderTimer();
    this.#deps.responseMemory.setUnreadBytes(this, /* unreadBytes */ 0, () => undefined);
    this.#pendingFrames = [];
  }

  #updateBufferedBytes(): void {
    const bufferedBytes = this.#socket.bufferedBytes;
    if (bufferedBytes === this.#bufferedBytes) return;
    this.#bufferedBytes = bufferedBytes;
    // `responseMemory` calls the callback if it must evict this client to free memory.
    this.#deps.responseMemory.setUnreadBytes(this, bufferedBytes, () => this.#disconnectSlowClient());
  }

  #disconnectSlowClient(): void {
    if (this.#isDisconnected) return;
    this.#isDisconnected = true;
    this.#deps.onClientTooSlow(this.#socket.remote);
    this.#socket.terminate();
  }

  /**
   * Stops reading requests until the client has caught up. The client must keep reading responses, or it is
   * disconnected.
   */
  #pause(): void {
    this.isPaused = true;
    this.#socket.pause();
    this.#deps.onClientPaused(this.#socket.remote, this.#bufferedBytes);
    this.#startSlowReaderTimer();
  }

  /** Disconnects the client unless it reads at least `SLOW_READER_BYTES` every `slowReaderMs`. */
  #startSlowReaderTimer(): void {
    const { slowReaderMs } = this.#deps.limits;
    const deliveredBefore = this.#deliveredBytes;
    this.#slowReaderTimer = this.#deps.clock.after(slowReaderMs, () => {
      if (this.#deliveredBytes - deliveredBefore >= SLOW_READER_BYTES) this.#startSlowReaderTimer();
      else this.#disconnectSlowClient();
    });
  }

  /** Total bytes that have left the socket's send buffer. */
  get #deliveredBytes(): number {
    return this.#sentBytes - this.#socket.bufferedBytes;
  }
}
