// Reads JSON Lines from a file or a pipe. A position is the number of the next line, so it stays valid when the user
// corrects a bad line. In an export it also has a fingerprint of the header: repeating `eraft export | eraft import -`
// reads a newer snapshot, in which the skipped lines may hold other keys.
import type { Readable } from 'node:stream';
import { keyText } from '../../base/bytes.js';
import { EraftError } from '../../base/errors.js';
import type { PutEntry } from '../../client/key-value.js';
import { integerArgument } from '../commands/number-options.js';
import { invalidValue } from '../exit.js';
import type { CollectionPart } from './collection-parts.js';
import { type Line, parseLine, readLines } from './json-lines.js';
import {
  cannotResume,
  containsKey,
  FINGERPRINT_DIGITS,
  fingerprint,
  type ImportBatch,
  type ImportSource,
  type PrefixRange,
  type Selection,
} from './source.js';

const LEADING_FINGERPRINT = new RegExp(`^[\\da-f]{${FINGERPRINT_DIGITS}}\\.`);
/** An RDB file starts with a name and a version, such as `REDIS0011`. */
const RDB_SIGNATURE_BYTES = 9;

export class FileSource implements ImportSource {
  readonly ranges: ImportSource['ranges'];
  readonly #open: () => Readable;
  readonly #range: PrefixRange;
  readonly #resume: string;
  /** The line number in `#resume`. Earlier lines are checked, but not imported. */
  readonly #firstLine: number;
  readonly #warn: (message: string) => void;
  #input: Readable | undefined;
  #nextLine = 1;
  /** The fingerprint of the headers so far, followed by a dot. Empty before the first header. */
  #positionPrefix = '';
  /** The number of entries since the header of an export. Undefined before a header and after a trailer. */
  #exportedKeys: number | undefined;
  /** The previous line, if more parts of its collection must follow. */
  #openPart: CollectionPart | undefined;
  /** The line after the last complete key. Adding a part twice could duplicate elements, so an import resumes there. */
  #resumableLine = 1;
  #entries: PutEntry[] = [];
  #parts: CollectionPart[] = [];
  /** The keys of `#parts`. */
  readonly #partKeys = new Set<string>();

  constructor(open: () => Readable, { range, resume = '1' }: Selection, warn: (message: string) => void) {
    this.ranges = [range];
    this.#open = open;
    this.#range = range;
    this.#resume = resume;
    this.#firstLine = integerArgument('--resume', resume.replace(LEADING_FINGERPRINT, ''), 1);
    this.#warn = warn;
  }

  async *read(): AsyncGenerator<ImportBatch> {
    this.#input = this.#open();
    try {
      for await (const lines of readLines(rejectRdb(this.#input))) {
        for (const text of lines) {
          const entry = this.#parseAndTrack(text);
          if (entry !== undefined && this.#isSelected(entry)) {
            // The later line must win, but a batch writes its parts last.
            if (this.#parts.length > 0 && 'value' in entry && this.#partKeys.has(keyText(entry.key)))
              yield this.#takeBatch();
            this.#add(entry);
          }
          if (this.#openPart === undefined) this.#resumableLine = this.#nextLine + 1;
          if (++this.#nextLine === this.#firstLine) this.#assertCanResume();
        }
        yield this.#takeBatch();
      }
    } catch (error) {
      if (!(error instanceof SyntaxError)) throw error;
      yield this.#takeBatch();
      throw invalidInput(
        `line ${this.#nextLine} is invalid: ${error.message}`,
        'correct the line. If it is the last one, check whether the input was truncated',
      );
    }
    this.#assertComplete();
  }

  close(): void {
    this.#input?.destroy();
  }

  #add(entry: PutEntry | CollectionPart): void {
    if ('value' in entry) this.#entries.push(entry);
    else {
      this.#parts.push(entry);
      this.#partKeys.add(keyText(entry.key));
    }
  }

  #takeBatch(): ImportBatch {
    const position = this.#nextLine < this.#firstLine ? this.#resume : this.#position();
    const batch = { entries: this.#entries, parts: this.#parts, position };
    this.#entries = [];
    this.#parts = [];
    this.#partKeys.clear();
    return batch;
  }

  #position(): string {
    return `${this.#positionPrefix}${this.#resumableLine}`;
  }

  /** Checks that the import can resume at the next line. A position without a fingerprint matches any input. */
  #assertCanResume(): void {
    if (this.#openPart !== undefined)
      throw invalidValue(
        '--resume',
        this.#firstLine,
        `that line continues a collection; resume at line ${this.#resumableLine}`,
      );
    if (this.#resume.includes('.') && this.#resume !== this.#position())
      throw cannotResume('it belongs to another export or prefix, so keys could be left out');
  }

  #isSelected({ key }: Pick<PutEntry, 'key'>): boolean {
    return this.#nextLine >= this.#firstLine && containsKey(this.#range, key);
  }

  /**
   * Returns the entry or the part on a line, and checks the order of headers, parts and trailers. Lines before the
   * resume position are parsed too, so that a resumed import still detects truncation.
   */
  #parseAndTrack(text: string): PutEntry | CollectionPart | undefined {
    const json = text.trim(); // also removes a byte order mark
    if (json === '') return undefined;
    const line = parseLine(json);
    this.#trackParts(line);
    if ('key' in line) {
      if (this.#exportedKeys !== undefined && this.#openPart === undefined) this.#exportedKeys++;
      return line;
    }
    if ('format' in line) {
      if (this.#exportedKeys !== undefined)
        throw new SyntaxError('it starts an export, but the previous one has no end');
      this.#exportedKeys = 0;
      this.#positionPrefix = `${fingerprint(this.#positionPrefix + json, this.#range)}.`;
    } else if ('end' in line) {
      if (this.#exportedKeys === undefined) throw new SyntaxError('it ends an export whose first line is missing');
      if (line.keys !== this.#exportedKeys)
        throw new SyntaxError(`it counts ${Number(line.keys)} keys, but the export contains ${this.#exportedKeys}`);
      this.#exportedKeys = undefined;
    } else {
      this.#warn(`the export was resumed at line ${this.#nextLine}, so it does not show a single point in time`);
    }
    return undefined;
  }

  /** Checks that the parts of a collection are on consecutive lines, starting with part 0. */
  #trackParts(line: Line): void {
    const open = this.#openPart;
    const next = 'part' in line && 'key' in line ? line : undefined;
    const isExpected =
      open === undefined
        ? next === undefined || next.part === 0
        : next?.part === open.part + 1 &&
          next.collection === open.collection &&
          keyText(next.key) === keyText(open.key);
    if (!isExpected) throw new SyntaxError('a part of a collection is missing before it');
    this.#openPart = next?.more ? next : undefined;
  }

  #assertComplete(): void {
    const lineCount = this.#nextLine - 1;
    // In a pipeline, an export that fails to start writes nothing.
    if (lineCount === 0) throw invalidInput('the input is empty', 'check the program that wrote it');
    if (this.#exportedKeys !== undefined || this.#openPart !== undefined)
      throw invalidInput(`the export is truncated after line ${lineCount}`, 'get a complete copy of the export');
    if (this.#firstLine > this.#nextLine)
      throw invalidValue('--resume', this.#firstLine, `the input ends at line ${lineCount}`);
  }
}

/** Passes the input on, unless it starts with the signature of a Redis or Valkey dump. */
async function* rejectRdb(input: AsyncIterable<Buffer>): AsyncGenerator<Buffer> {
  let isFirst = true;
  for await (const chunk of input) {
    if (isFirst && /^(REDIS|VALKEY)\d{3}/.test(chunk.toString('latin1', 0, RDB_SIGNATURE_BYTES)))
      throw invalidInput(
        'the input is an RDB file, but only JSON Lines can be imported from a file',
        'load it into a standalone Redis or Valkey, and import from the redis:// URL of that server',
      );
    isFirst = false;
    yield chunk;
  }
}

function invalidInput(summary: string, advice: string): EraftError {
  return new EraftError('ERAFT_BAD_REQUEST', { summary, advice });
}
