// Formats keys and values as the columns of a line, and says so on standard error if the text is not the stored bytes.
import { isUtf8 } from 'node:buffer';
import { formatTupleKey } from '../base/tuple-text.js';
import { escapeControls, escapeInvalidUtf8, type Io } from './io.js';

export type OutputEncoding = 'text' | 'hex' | 'base64';

const EXACT_FORMATS = 'For the exact bytes, use --json, --hex or --base64';
const NOTICES = {
  tuple: 'tuple keys are shown as arrays. To pass one to a command, add --tuple-key',
  binary: `some data is not UTF-8, and is shown with \\xNN for a byte and \\\\ for a backslash. ${EXACT_FORMATS}`,
  separator: `some data contains tabs or line breaks, which look like further columns or lines. ${EXACT_FORMATS}`,
};

export class ColumnFormatter {
  readonly #io: Io;
  readonly #encoding: OutputEncoding;
  readonly #givenNotices = new Set<string>();

  constructor(io: Io, encoding: OutputEncoding) {
    this.#io = io;
    this.#encoding = encoding;
  }

  key(bytes: Uint8Array): string {
    const tuple = this.#encoding === 'text' ? formatTupleKey(bytes) : undefined;
    if (tuple !== undefined) this.#notify(NOTICES.tuple);
    return tuple ?? this.value(bytes);
  }

  /** On a terminal, newlines and tabs are escaped, so that the data cannot forge other lines or columns. */
  value(bytes: Uint8Array): string {
    if (this.#encoding !== 'text') return Buffer.from(bytes).toString(this.#encoding);
    const text = this.text(bytes);
    if (this.#io.stdout.isTTY === true) return escapeControls(text);
    if (/[\t\n\r]/.test(text)) this.#notify(NOTICES.separator);
    return text;
  }

  /** Keeps newlines and tabs, for a value that is printed by itself. */
  text(bytes: Uint8Array): string {
    if (!isUtf8(bytes)) this.#notify(NOTICES.binary);
    return escapeInvalidUtf8(bytes);
  }

  #notify(notice: string): void {
    if (!this.#givenNotices.has(notice)) this.#io.stderr.write(`eraft: ${notice}\n`);
    this.#givenNotices.add(notice);
  }
}
