import { EraftError } from '../../base/errors.js';
import type { Rows } from '../../cluster/rows.js';
import { decodeError } from '../../proto/control-frames.js';
import { FRAME, frameBody } from '../../proto/frame.js';
import { BATCH_STATUS, COMMAND_STATUS, ResultReader } from '../../proto/result-batch.js';
import { decodeScanPage } from '../../proto/scan-frames.js';
import { encodeSystemScan, encodeSystemWrite, type SystemCommand } from '../../proto/system-frames.js';
import type { Requester } from '../requester.js';

const PAGE_ROWS = 1_000;

/** Reads and writes system keys through the ordinary request path. Keys and values are strings. */
export class SystemRows implements Rows {
  readonly #ask: (frame: Uint8Array, from: Requester) => void;

  /** @param submit - Submits a request frame to this node, as a client would. */
  constructor(ask: (frame: Uint8Array, from: Requester) => void) {
    this.#ask = ask;
  }

  async scan(prefix: string, limit = Number.POSITIVE_INFINITY, reverse = false): Promise<ReadonlyMap<string, string>> {
    const rows = new Map<string, string>();
    let [first, end] = [prefix, `${prefix}\x7f`];
    for (;;) {
      const count = Math.min(PAGE_ROWS, limit - rows.size);
      const answer = await answerTo(this.#ask, encodeSystemScan(first, end, count, reverse), FRAME.scanPage);
      const { entries, more } = decodeScanPage(answer);
      let last = '';
      while (entries.next()) {
        last = Buffer.from(entries.copyKey()).toString();
        rows.set(last, Buffer.from(entries.copyValue()).toString());
      }
      if (!more || rows.size >= limit) return rows;
      if (reverse) end = last;
      else first = `${last}\0`;
    }
  }

  async write(commands: readonly SystemCommand[], absent = ''): Promise<boolean> {
    const { status } = await this.#write(commands, absent);
    return status !== COMMAND_STATUS.conditionFailed;
  }

  async next(counter: string): Promise<number> {
    const { number } = await this.#write([{ increment: counter }], '');
    return number;
  }

  async #write(commands: readonly SystemCommand[], absent: string): Promise<{ status: number; number: number }> {
    const results = new ResultReader(await answerTo(this.#ask, encodeSystemWrite(commands, absent), FRAME.writeReply));
    if (results.status !== BATCH_STATUS.applied) throw new EraftError('ERAFT_NOT_HERE', 'system keys are not available before the first split');
    return results.next() ? { status: results.commandStatus, number: results.number } : { status: 0, number: 0 };
  }
}

/**
 * Submits `frame`, and resolves with a copy of the response body.
 *
 * @throws EraftError (rejects) The error in an error response.
 */
export function answerTo(
  ask: (frame: Uint8Array, from: Requester) => void,
  frame: Uint8Array,
  kind: number,
): Promise<Uint8Array> {
  return new Promise((resolve, reject) => {
    const reply = (answer: Uint8Array): void => {
      if (answer[0] === kind) resolve(frameBody(new Uint8Array(answer)));
      else if (answer[0] === FRAME.error) reject(decodeError(frameBody(answer)));
    };
    ask(frame, { alive: true, reply });
  });
}
