import { crc32 } from 'node:zlib';

/**
 * Records the events of a simulation run as a hash, and optionally as log lines. Two runs that behave identically have
 * the same hash.
 */
export class Trace {
  /** Receives log lines. Null if logging is disabled, in which case callers should not format any. */
  readonly write: ((line: string) => void) | null;
  readonly #now: () => number;
  /** A checksum of the contents of all events and network frames. */
  #crc = 0;
  /**
   * A hash of the same contents, plus their times and each frame's sender and receiver. The initial value is arbitrary.
   */
  #timedHash = 0x9e37_79b9;
  #eventCount = 0;

  constructor(now: () => number, write: ((line: string) => void) | null) {
    this.#now = now;
    this.write = write;
  }

  /**
   * Adds a frame that node `from` sent to node `to` to the hash. The multipliers make the two directions hash
   * differently.
   */
  recordFrame(from: number, to: number, bytes: Uint8Array): void {
    this.#crc = crc32(bytes, this.#crc);
    this.#mix(Math.imul(from, 31) ^ Math.imul(to, 1_000_003) ^ this.#crc);
  }

  /** Adds an event to the hash and logs it. */
  recordEvent(text: string): void {
    this.#crc = crc32(text, this.#crc);
    this.#mix(this.#crc);
    this.log(text);
  }

  /** Logs a line without changing the hash. */
  log(text: string): void {
    this.write?.(`${this.#now().toFixed(3).padStart(11)} ${text}`);
  }

  get hash(): string {
    return [this.#crc, this.#timedHash, this.#eventCount].map((n) => (n >>> 0).toString(16).padStart(8, '0')).join('');
  }

  /** Mixes `value` and the current time into the hash. The multipliers are arbitrary hashing constants. */
  #mix(value: number): void {
    this.#eventCount++;
    const micros = Math.floor(this.#now() * 1_000);
    let mixed = Math.imul(this.#timedHash ^ value, 0x85eb_ca6b) ^ Math.imul(micros, 0xc2b2_ae35);
    mixed ^= mixed >>> 15;
    this.#timedHash = Math.imul(mixed, 0x27d4_eb2f) >>> 0;
  }
}
