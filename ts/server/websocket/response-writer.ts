import type { Timer } from '../../base/clock.js';
import type { Holding } from '../../base/evicting-pool.js';
import type { ReadingClient } from '../../base/eviction-policies.js';
import { KiB } from '../../base/limits.js';
import { type SendCapacity, SMALL_RESPONSE_BYTES } from '../../base/send-capacity.js';
import { bundleFrames } from '../../proto/bundle.js';
import type { BackendSocket } from '../backends/backend.js';
import type { ServerContext } from '../context.js';
import { sendCapacityOf } from '../pools.js';
import type { ConnectionStats } from './connection-stats.js';

/** What a paused client must read in each period of `slowReaderMs`. */
const SLOW_READER_BYTES = 64 * KiB;

interface ResponseWriterDeps extends Pick<ServerContext, 'limits' | 'pools' | 'logger' | 'clock'> {
  readonly stats: ConnectionStats;
}

/**
 * Writes response frames to one WebSocket client, with one socket write per event-loop turn. If the client does not
 * read its responses, the writer first stops reading its requests, and eventually disconnects it.
 */
export class ResponseWriter {
  /** True while the client's requests are not read, because it has too many unread responses. */
  isPaused = false;
  readonly #deps: ResponseWriterDeps;
  readonly #unread: Holding<ReadingClient>;
  readonly #socket: BackendSocket;
  #pendingFrames: Uint8Array[] = [];
  #pendingBytes = 0;
  /** Bytes in the socket's send buffer at the last check. */
  #bufferedBytes = 0;
  /** Total bytes passed to the socket. */
  #sentBytes = 0;
  #sendsBundles = false;
  #isDisconnected = false;
  #slowReaderTimer: Timer | undefined;

  constructor(socket: BackendSocket, deps: ResponseWriterDeps) {
    this.#deps = deps;
    this.#unread = deps.pools.responses.open({
      evict: () => this.#disconnectSlowClient(),
      progress: () => this.#deliveredBytes,
    });
    this.#socket = socket;
  }

  get sendCapacity(): SendCapacity {
    const bytes = this.#bufferedBytes + this.#pendingBytes;
    return bytes < this.#deps.limits.pauseBytes ? sendCapacityOf(this.#deps.pools.responses, bytes) : 'none';
  }

  /**
   * Queues a frame. Returns true if it is the first one since the last flush, in which case the caller must schedule a
   * flush.
   */
  enqueue(frame: Uint8Array): boolean {
    this.#pendingBytes += frame.length;
    return this.#pendingFrames.push(frame) === 1;
  }

  /** Applies to the frames that are queued from now on. */
  enableBundles(): void {
    this.flush();
    this.#sendsBundles = true;
  }

  flush(): void {
    if (this.#pendingFrames.length === 0) return;
    const messages = this.#sendsBundles ? bundleFrames(this.#pendingFrames) : this.#pendingFrames;
    const bytes = this.#pendingBytes;
    this.#pendingFrames = [];
    this.#pendingBytes = 0;
    for (const { length } of messages) this.#sentBytes += length;
    // `send` returns false if the socket's send buffer has overflowed.
    if (!this.#socket.send(messages)) {
      this.#disconnectSlowClient();
      return;
    }
    this.#updateBufferedBytes();
    // While the frames were queued, they lowered `sendCapacity`, so the node may have postponed this client's read
    // requests. It resumes them on `onRelease`, which `#updateBufferedBytes` triggers only if the send buffer has
    // shrunk. If the buffer stayed empty, call it here, unless the frames were small.
    if (bytes >= SMALL_RESPONSE_BYTES && this.#bufferedBytes === 0) this.#deps.pools.responses.onRelease();
    if (!this.isPaused && this.#bufferedBytes > this.#deps.limits.pauseBytes) this.#pause();
  }

  /**
   * Call this when the socket's send buffer has shrunk. Returns true if the writer was paused and no longer is. The
   * caller then resumes the socket.
   */
  tryUnpause(): boolean {
    this.#updateBufferedBytes();
    // Resuming only at half of the limit keeps the next response from pausing the client again.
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
   * Call this after the connection has closed. Stops the timer, and removes this client's bytes from the pool.
   */
  dispose(): void {
    this.stopSlowReaderTimer();
    this.#deps.pools.responses.close(this.#unread);
    this.#pendingFrames = [];
  }

  #updateBufferedBytes(): void {
    const bufferedBytes = this.#socket.bufferedBytes;
    if (bufferedBytes === this.#bufferedBytes) return;
    this.#bufferedBytes = bufferedBytes;
    this.#deps.pools.responses.resize(this.#unread, bufferedBytes);
  }

  #disconnectSlowClient(): void {
    if (this.#isDisconnected) return;
    this.#isDisconnected = true;
    this.#deps.stats.closedSlow += 1;
    const { remote } = this.#socket;
    this.#deps.logger.warn('closed the connection of a client that did not read its responses', { remote });
    this.#socket.terminate();
  }

  /**
   * Stops reading requests until the client has caught up. The client must keep reading responses, or it is
   * disconnected.
   */
  #pause(): void {
    this.isPaused = true;
    this.#socket.pause();
    this.#deps.stats.paused += 1;
    const details = { remote: this.#socket.remote, bufferedBytes: this.#bufferedBytes };
    this.#deps.logger.info('client is not reading its responses; pausing its requests', details);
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
    return this.#socket.deliveredBytes ?? this.#sentBytes - this.#socket.bufferedBytes;
  }
}
