// Log lines on their way to standard error, which may be a pipe that nobody reads, a file on a full disk, or a terminal that
// stands still. None of them may hold up a replica: what cannot be written soon is dropped and counted.
import { fstatSync, write, writeSync } from 'node:fs';

/** Lines that wait while others are being written; more are dropped. */
const HELD_CHARACTERS_MAX = 1024 * 1024;
const HELD_WITH_AUDIT_MAX = 16 * HELD_CHARACTERS_MAX;

/** Writes text somewhere, and says when it has arrived there or has failed. */
export type Put = (text: string, done: (error?: Error | null) => void) => void;

export class LogWriter {
  readonly #put: Put;
  readonly #lossLine: (lines: number) => string;
  #held: string[] = [];
  #heldCharacters = 0;
  #writing = false;
  #dropped = 0;
  #told = 0;

  /** @param lossLine - says, in the format of the log, that so many lines are missing here */
  constructor(put: Put, lossLine: (lines: number) => string) {
    this.#put = put;
    this.#lossLine = lossLine;
  }

  /** Lines dropped so far. */
  get dropped(): number {
    return this.#dropped;
  }

  /** @param line - with its newline */
  write(line: string): void {
    this.#add(line, HELD_CHARACTERS_MAX);
  }

  /** It has room that no flood of other lines can take. */
  writeAudit(line: string): void {
    this.#add(line, HELD_WITH_AUDIT_MAX);
  }

  /** The process ends: further lines wait for `takeHeld`. */
  hold(): void {
    this.#writing = true;
  }

  #add(line: string, heldMax: number): void {
    if (this.#heldCharacters + line.length > heldMax) {
      this.#dropped++;
      return;
    }
    this.#held.push(line);
    this.#heldCharacters += line.length;
    if (!this.#writing) this.#next();
  }

  /** What waits now, and is not going to be written by `put`: for the end of the process. */
  takeHeld(): string {
    const text = this.#held.join('');
    this.#held = [];
    this.#heldCharacters = 0;
    return text;
  }

  #next(): void {
    const lines = this.#held.length;
    const losses = this.#dropped;
    const loss = losses > this.#told ? this.#lossLine(losses - this.#told) : '';
    const text = this.takeHeld() + loss;
    if (text === '') return;
    this.#writing = true;
    this.#put(text, (error) => {
      this.#writing = false;
      if (error === null || error === undefined) {
        this.#told = losses;
        this.#next();
      } else {
        this.#dropped += lines; // tried again with the next line: a full disk may have room by then
      }
    });
  }
}

/** A writer to standard error of this process. What it still holds when the process ends is written then. */
export function openLogWriter(lossLine: (lines: number) => string): LogWriter {
  const kind = fstatSync(2);
  // Node writes to pipes without waiting for their reader. To files it does wait, so those are written by its thread pool.
  const isPipe = kind.isFIFO() || kind.isSocket();
  const writer = new LogWriter(isPipe ? (text, done) => process.stderr.write(text, done) : putInFile(2), lossLine);
  process.on('exit', () => {
    const rest = writer.takeHeld();
    try {
      if (rest !== '') writeSync(2, rest);
    } catch {
      // There is nobody left to tell.
    }
  });
  return writer;
}

function putInFile(file: number): Put {
  let torn = false; // a full disk may have taken a part of a line
  return (text, done) => {
    const bytes = Buffer.from(torn ? `\n${text}` : text);
    const from = (start: number): void => {
      write(file, bytes, start, bytes.length - start, null, (error, written) => {
        if (error !== null) {
          torn ||= start > 0;
          done(error);
        } else if (start + written < bytes.length) {
          from(start + written);
        } else {
          torn = false;
          done();
        }
      });
    };
    from(0);
  };
}
