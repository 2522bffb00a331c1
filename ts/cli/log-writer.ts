// A non-blocking writer of log lines to stderr, which may be an unread pipe, a file on a full disk or a suspended
// terminal. Logging must never stall the node, so lines that exceed a bounded queue are dropped and counted.
import { fstatSync, write, writeSync } from 'node:fs';

const STDERR_FD = 2;

/** The maximum size of the queue that fills while a write is in progress. Further lines are dropped. */
const QUEUED_CHARACTERS_MAX = 1024 * 1024;
const AUDIT_QUEUED_CHARACTERS_MAX = 16 * QUEUED_CHARACTERS_MAX;

/** Writes `text` asynchronously, and calls `done` when the write has completed or failed. */
export type LogSink = (text: string, done: (error?: Error | null) => void) => void;

export class LogWriter {
  readonly #sink: LogSink;
  readonly #formatDropNotice: (lineCount: number) => string;
  #queue: string[] = [];
  #queuedCharacters = 0;
  #writing = false;
  #dropped = 0;
  #reportedDrops = 0;

  /** @param formatDropNotice - Returns a log line which reports that the given number of lines were dropped. */
  constructor(sink: LogSink, formatDropNotice: (lineCount: number) => string) {
    this.#sink = sink;
    this.#formatDropNotice = formatDropNotice;
  }

  /** The total number of dropped lines. */
  get dropped(): number {
    return this.#dropped;
  }

  /** @param line - Must end with a newline. */
  write(line: string): void {
    this.#enqueue(line, QUEUED_CHARACTERS_MAX);
  }

  /**
   * Writes an audit line. Audit lines have a higher queue limit, so a flood of ordinary lines cannot cause them to be
   * dropped.
   */
  writeAudit(line: string): void {
    this.#enqueue(line, AUDIT_QUEUED_CHARACTERS_MAX);
  }

  /** Called at process exit. Marks a write as in progress, so that later lines are only queued, for `takeQueued`. */
  pause(): void {
    this.#writing = true;
  }

  #enqueue(line: string, queuedMax: number): void {
    if (this.#queuedCharacters + line.length > queuedMax) {
      this.#dropped++;
      return;
    }
    this.#queue.push(line);
    this.#queuedCharacters += line.length;
    if (!this.#writing) this.#flush();
  }

  /** Empties the queue and returns its text. The caller is then responsible for writing it. */
  takeQueued(): string {
    const text = this.#queue.join('');
    this.#queue = [];
    this.#queuedCharacters = 0;
    return text;
  }

  #flush(): void {
    const lineCount = this.#queue.length;
    const droppedSoFar = this.#dropped;
    const dropNotice =
      droppedSoFar > this.#reportedDrops ? this.#formatDropNotice(droppedSoFar - this.#reportedDrops) : '';
    const text = this.takeQueued() + dropNotice;
    if (text === '') return;
    this.#writing = true;
    this.#sink(text, (error) => {
      this.#writing = false;
      if (error === null || error === undefined) {
        this.#reportedDrops = droppedSoFar;
        this.#flush();
      } else {
        // The next log line starts a new write attempt; a full disk may have free space by then.
        this.#dropped += lineCount;
      }
    });
  }
}

/** Creates a writer to the stderr of this process. Lines that are still queued at exit are written synchronously. */
export function openLogWriter(formatDropNotice: (lineCount: number) => string): LogWriter {
  const stderrStats = fstatSync(STDERR_FD);
  // `process.stderr` does not block on a pipe, but it blocks on a file or terminal, so those are written through the
  // thread pool.
  const isPipe = stderrStats.isFIFO() || stderrStats.isSocket();
  const writer = new LogWriter(
    isPipe ? (text, done) => process.stderr.write(text, done) : fileSink(STDERR_FD),
    formatDropNotice,
  );
  process.on('exit', () => {
    const remaining = writer.takeQueued();
    try {
      if (remaining !== '') writeSync(STDERR_FD, remaining);
    } catch {
      // stderr itself failed, so the error cannot be reported.
    }
  });
  return writer;
}

function fileSink(fd: number): LogSink {
  let partialLine = false; // set if a failed write (on a full disk) may have left an incomplete line
  return (text, done) => {
    const bytes = Buffer.from(partialLine ? `\n${text}` : text);
    const writeFrom = (start: number): void => {
      write(fd, bytes, start, bytes.length - start, null, (error, written) => {
        if (error !== null) {
          partialLine ||= start > 0;
          done(error);
        } else if (start + written < bytes.length) {
          writeFrom(start + written);
        } else {
          partialLine = false;
          done();
        }
      });
    };
    writeFrom(0);
  };
}
