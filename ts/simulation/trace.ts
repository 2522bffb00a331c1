import { crc32 } from 'node:zlib';

/** Records the events of a run, as a hash that distinguishes runs and optionally as log lines. */
export class Trace {
  /** Receives log lines. Null if logging is disabled, in which case callers should not format any. */
  readonly write: ((line: string) => void) | null;
  readonly #now: () => number;
  #one = 0;
  #two = 0x9e37_79b9;
  #notes = 0;

  constructor(now: () => number, write: ((line: string) => void) | null) {
    this.#now = now;
    this.write = write;
  }

  /** Adds a delivered frame to the hash. */
  bytes(from: number, to: number, bytes: Uint8Array): void {
    this.#one = crc32(bytes, this.#one);
    this.#mix(Math.imul(from, 31) ^ Math.imul(to, 1_000_003) ^ this.#one);
  }

  /** Adds an event to the hash and logs it. */
  note(text: string): void {
    this.#one = crc32(text, this.#one);
    this.#mix(this.#one);
    if (this.write !== null) this.line(text);
  }

  /** Logs a line without changing the hash. */
  line(text: string): void {
    this.write?.(`${this.#now().toFixed(3).padStart(11)} ${text}`);
  }

  get hash(): string {
    return [this.#one, this.#two, this.#notes].map((n) => (n >>> 0).toString(16).padStart(8, '0')).join('');
  }

  #mix(value: number): void {
    this.#notes++;
    const micros = Math.floor(this.#now() * 1_000);
    let mixed = Math.imul(this.#two ^ value, 0x85eb_ca6b) ^ Math.imul(micros, 0xc2b2_ae35);
    mixed ^= mixed >>> 15;
    this.#two = Math.imul(mixed, 0x27d4_eb2f) >>> 0;
  }
}
