// Finds memory for large replies, whose size is not known before their commands have run. A read that finds no room
// drops its reply, waits, and runs again. A write cannot be repeated, so it waits before it is sent.
import { EraftError } from '../../base/errors.js';
import { KiB, LIMITS } from '../../base/limits.js';
import { type ClientMemory, type MemoryAccount, REPLY_BYTES_MAX } from './client-memory.js';
import { bulk, type Reply, throwRedisError, toByteString } from './replies.js';

/** A reply of up to this size never waits. */
const SMALL_REPLY_BYTES = 16 * KiB;

/** Tells a read to call `ReplyMemory.waitForRoom`, and to run again. */
export class NoRoomError extends Error {}

/** The memory for the replies that one connection is assembling. Its reads never overlap with another command. */
export class ReplyMemory {
  readonly #memory: ClientMemory;
  readonly #account: MemoryAccount;
  /** The size of the replies that `tryUse` has accepted since the last `release`. */
  #usedBytes = 0;
  /** What was added to the account. It covers `#usedBytes` once that exceeds `SMALL_REPLY_BYTES`. */
  #heldBytes = 0;
  /** What `waitForRoom` reserves after `tryUse` has returned false. */
  #wantedBytes = 0;
  #hasWaited = false;
  #endPartWait: (() => void) | undefined;

  constructor(memory: ClientMemory, account: MemoryAccount) {
    this.#memory = memory;
    this.#account = account;
  }

  /** See `ClientMemory.isFullFor`. */
  get isFull(): boolean {
    return this.#memory.isFullFor(this.#account);
  }

  /** Holds `bytes` more until `release`, if there is room. */
  tryUse(bytes: number): boolean {
    const total = this.#usedBytes + bytes;
    if (total > SMALL_REPLY_BYTES && total > this.#heldBytes) {
      // A reply of many values asks for twice as much each time, which limits the work that is repeated.
      this.#wantedBytes = Math.min(total + this.#usedBytes, REPLY_BYTES_MAX);
      if (!this.#memory.tryAdmit(this.#account, total - this.#heldBytes, this.#hasWaited)) return false;
      this.#memory.add(this.#account, total - this.#heldBytes);
      this.#heldBytes = total;
    }
    this.#usedBytes = total;
    return true;
  }

  release(): void {
    this.#memory.add(this.#account, -this.#heldBytes);
    this.#usedBytes = 0;
    this.#heldBytes = 0;
    this.#hasWaited = false;
  }

  /** Releases everything, and resolves once there is room for what `tryUse` has refused. */
  async waitForRoom(): Promise<void> {
    const bytes = this.#wantedBytes;
    this.release();
    await this.#reserve(bytes);
    this.#heldBytes += bytes;
    this.#hasWaited = true;
  }

  /**
   * Waits until there is room to queue a part of a streamed reply behind the unread ones, or until `onBacklogRead`. It
   * keeps no reservation, because the connection counts the part when it is sent.
   */
  async waitToAddPart(bytes: number): Promise<void> {
    if (this.#memory.tryAdmit(this.#account, bytes)) return;
    const isGranted = await new Promise((resolve) => {
      const cancel = this.#memory.reserve(this.#account, bytes, resolve);
      this.#endPartWait = () => {
        cancel();
        resolve(false);
      };
    });
    this.#endPartWait = undefined;
    if (isGranted) this.#memory.add(this.#account, -bytes);
  }

  /**
   * Ends `waitToAddPart` once the client has read its earlier replies. A streamed reply must not keep waiting then,
   * because the connections that hold the memory may be waiting for its slot (stream-slots.ts).
   */
  onBacklogRead(): void {
    this.#endPartWait?.();
  }

  /** Calls `submit` once there is room for a value of the maximum size. */
  async withRoomForValue<T>(submit: () => Promise<T>): Promise<T> {
    await this.#reserve(LIMITS.valueBytesMax);
    return await submit().finally(() => this.#memory.add(this.#account, -LIMITS.valueBytesMax));
  }

  async #reserve(bytes: number): Promise<void> {
    if (!(await new Promise((resolve) => this.#memory.reserve(this.#account, bytes, resolve))))
      throw new EraftError('ERAFT_OVERLOADED', 'the connection has closed while its command waited for memory');
  }

  /**
   * Returns the encoder for the values of one reply. It throws NoRoomError, or RedisError if the reply is too large.
   */
  createEncoder(): (bytes: Uint8Array) => Reply {
    let replyBytes = 0;
    return (bytes) => {
      // For a closed connection, the error only stops the command. No client receives it.
      if (replyBytes > REPLY_BYTES_MAX || this.#account.isClosed)
        throwRedisError(`ERR the reply would exceed ${REPLY_BYTES_MAX} bytes; request fewer keys`);
      const reply = bulk(toByteString(bytes));
      if (!this.tryUse(reply.length)) throw new NoRoomError();
      replyBytes += reply.length;
      return reply;
    };
  }

  /** Runs `build`, which changes nothing, until its reply finds room. */
  async assemble(build: (encodeValue: (bytes: Uint8Array) => Reply) => Promise<Reply>): Promise<Reply> {
    for (;;) {
      try {
        return await build(this.createEncoder());
      } catch (error) {
        if (!(error instanceof NoRoomError)) throw error;
      } finally {
        this.release();
      }
      await this.waitForRoom();
    }
  }
}
