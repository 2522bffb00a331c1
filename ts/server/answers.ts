import type { Clock, Timer } from '../base/clock.js';
import { type SendCapacity, SMALL_RESPONSE_BYTES } from '../base/room.js';
import type { FrontConnection } from './fronts/front.js';
import type { ServerLimits } from './limits.js';
import type { Unread } from './unread.js';

export interface AnswersShared {
  readonly limits: ServerLimits;
  /** Timers of this clock must not keep the process alive. */
  readonly clock: Clock;
  readonly unread: Unread;
  paused(remote: string, bufferedBytes: number): void;
  tooSlow(remote: string): void;
}

/**
 * Writes response frames to one WebSocket client, with one socket write per event-loop turn. If the client does not
 * read its responses, the writer first stops reading its requests, and eventually disconnects it.
 */
export class Answers {
  isPaused = false;
  readonly #hub: AnswersShared;
  readonly #front: FrontConnection;
  #gathered: Uint8Array[] = [];
  #gatheredBytes = 0;
  /** Bytes in the socket's send buffer at the last check. */
  #unread = 0;
  /** Total bytes passed to the socket. */
  #sentBytes = 0;
  #isCutOff = false;
  #timer: Timer | undefined;

  constructor(hub: AnswersShared, front: FrontConnection) {
    this.#hub = hub;
    this.#front = front;
  }

  get room(): SendCapacity {
    const { limits, unread } = this.#hub;
    const bytes = this.#unread + this.#gatheredBytes;
    return bytes < limits.pauseBytes ? unread.roomFor(bytes) : 'none';
  }

  /**
   * Queues a frame. Returns true if it is the first one since the last flush, in which case the caller must schedule a
   * flush.
   */
  put(frame: Uint8Array): boolean {
    this.#gatheredBytes += frame.length;
    return this.#gathered.push(frame) === 1;
  }

  flush(): void {
    if (this.#gathered.length === 0) return;
    const frames = this.#gathered;
    const bytes = this.#gatheredBytes;
    this.#gathered = [];
    this.#gatheredBytes = 0;
    this.#sentBytes += bytes;
    if (!this.#front.send(frames)) {
      this.#cutOff();
      return;
    }
    this.#look();
    if (bytes >= SMALL_RESPONSE_BYTES && this.#unread === 0) this.#hub.unread.onRead();
    if (!this.isPaused && this.#unread > this.#hub.limits.pauseBytes) this.#pause();
  }

  /** Called when the socket's send buffer has shrunk. Returns true if the connection was paused and can now resume. */
  drained(): boolean {
    this.#look();
    if (!this.isPaused || this.#front.bufferedBytes > this.#hub.limits.pauseBytes / 2) return false;
    this.stopTimer();
    this.isPaused = false;
    return true;
  }

  stopTimer(): void {
    this.#timer?.cancel();
    this.#timer = undefined;
  }

  /** Releases the timer and the accounted memory after the connection has closed. */
  end(): void {
    this.stopTimer();
    this.#hub.unread.set(this, 0, () => undefined);
    this.#gathered = [];
  }

  #look(): void {
    const now = this.#front.bufferedBytes;
    if (now === this.#unread) return;
    this.#unread = now;
    this.#hub.unread.set(this, now, () => this.#cutOff());
  }

  #cutOff(): void {
    if (this.#isCutOff) return;
    this.#isCutOff = true;
    this.#hub.tooSlow(this.#front.remote);
    this.#front.terminate();
  }

  /**
   * Stops reading requests until the client has caught up. The client must keep reading responses, or it is
   * disconnected.
   */
  #pause(): void {
    this.isPaused = true;
    this.#front.pause();
    this.#hub.paused(this.#front.remote, this.#unread);
    this.#watch();
  }

  /** Disconnects the client unless it reads at least `slowReaderBytes` every `slowReaderMs`. */
  #watch(): void {
    const { slowReaderMs, slowReaderBytes } = this.#hub.limits;
    const before = this.#readBytes;
    this.#timer = this.#hub.clock.after(slowReaderMs, () => {
      if (this.#readBytes - before >= slowReaderBytes) this.#watch();
      else this.#cutOff();
    });
  }

  get #readBytes(): number {
    return this.#sentBytes - this.#front.bufferedBytes;
  }
}
