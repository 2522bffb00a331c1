// A non-blocking writer of log lines to stderr, which may be an unread pipe, a file on a full disk or a suspended
// terminal. Logging must never stall the node, so lines that exceed a bounded queue are dropped and counted.
import { fstatSync, write, writeSync } from 'node:fs';

/** The maximum size of the queue that fills while a write is in progress. Further lines are dropped. */
const HELD_CHARACTERS_MAX = 1024 * 1024;
const HELD_WITH_AUDIT_MAX = 16 * HELD_CHARACTERS_MAX;

/** Writes `text` asynchronously, and calls `done` when the write has completed or failed. */
export type Put = (text: string, done: (error?: Error | null) => void) => void;

export class LogWriter {
  readonly #put: Put;
  readonly #lossLine: (lines: number) => string;
  #held: string[] = [];
  #heldCharacters = 0;
  #writing = false;
  #dropped = 0;
  #told = 0;

  /** @param formatDropNotice - Returns a log line which reports that the given number of lines were dropped. */
  constructor(put: Put, lossLine: (lines: number) => string) {
    this.#put = put;
    this.#lossLine = lossLine;
  }

  /** The total number of dropped lines. */
  get dropped(): number {
    return this.#dropped;
  }

  /** @param line - Must end with a newline. */
  write(line: string): void {
    this.#add(line, HELD_CHARACTERS_MAX);
  }

  /**
   * Writes an audit line. Audit lines have a higher queue limit, so a flood of ordinary lines cannot cause them to be
   * dropped.
   */
  writeAudit(line: string): void {
    this.#add(line, HELD_WITH_AUDIT_MAX);
  }

  /** Called at process exit. Later lines are only queued, to be collected by `takeQueued`. */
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

  /** Empties the queue and returns its text. The caller is then responsible for writing it. */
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
        // The next log line starts a new write attempt; a full disk may have free space by then.
        this.#dropped += lines;
      }
    });
  }
}

/** Creates a writer to the stderr of this process. Lines that are still queued at exit are written synchronously. */
export function openLogWriter(lossLine: (lines: number) => string): LogWriter {
  const kind = fstatSync(2);
  // `process.stderr` does not block on a pipe, but it blocks on a file or terminal, so those are written through the
  // thread pool.
  const isPipe = kind.isFIFO() || kind.isSocket();
  const writer = new LogWriter(isPipe ? (text, done) => process.stderr.write(text, done) : putInFile(2), lossLine);
  process.on('exit', () => {
    const rest = writer.takeHeld();
    try {
      if (rest !== '') writeSync(2, rest);
    } catch {
      // stderr itself failed, so the error cannot be reported.
    }
  });
  return writer;
}

function putInFile(file: number): Put {
  let torn = false; // set if a failed write (on a full disk) may have left an incomplete line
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
