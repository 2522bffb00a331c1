// Converts a snapshot of a prefix to JSON Lines, and continues an export that was interrupted.
import { createReadStream } from 'node:fs';
import { stat } from 'node:fs/promises';
import { isDeepStrictEqual } from 'node:util';
import { type Bytes, toJsonBytes } from '../../base/bytes.js';
import type { Entry, KeyValue, Snapshot } from '../../client/key-value.js';
import { UsageError } from '../exit.js';
import { type CollectionPart, concatenate, readStoredParts } from './collection-parts.js';
import {
  FORMAT,
  formatEntry,
  formatMetadata,
  formatPart,
  type Header,
  type Line,
  parseLine,
  readLines,
} from './json-lines.js';
import type { PrefixRange } from './source.js';

const KEEP_ALIVE_INTERVAL_MS = 500;
const CHUNK_CHARS = 256 * 1024;

export class Exporter {
  keys = 0;
  /** The number of snapshots from which the entries were read. */
  snapshots = 0;
  readonly #kv: Pick<KeyValue, 'snapshot'>;
  readonly #cluster: string;
  readonly #range: PrefixRange;
  /** After `resumeFrom`, excludes the keys that the file already has. */
  #remaining: { readonly gt?: Bytes } = {};

  constructor(kv: Pick<KeyValue, 'snapshot'>, cluster: string, range: PrefixRange) {
    this.#kv = kv;
    this.#cluster = cluster;
    this.#range = range;
  }

  /** Yields the text of the export, one page at a time. */
  async *read(): AsyncGenerator<string> {
    const snapshot = await this.#kv.snapshot({ ...this.#range, ...this.#remaining });
    const keepAlive = this.#keepAlive(snapshot);
    try {
      const now = new Date().toISOString();
      this.snapshots++;
      yield this.snapshots === 1
        ? formatMetadata({ format: FORMAT, exportedAt: now, cluster: this.#cluster, ...headerFields(this.#range) })
        : formatMetadata({ resumedAt: now });
      for await (const page of snapshot.scan({ skipLocks: true }).pages()) {
        yield* formatPage(snapshot, page);
        this.keys += page.length;
      }
      yield formatMetadata({ end: true, keys: this.keys, snapshots: this.snapshots });
    } finally {
      clearInterval(keepAlive);
      snapshot.close();
    }
  }

  /** Reads the snapshot regularly, because it would otherwise expire while the output is blocked. */
  #keepAlive(snapshot: Snapshot<unknown>): NodeJS.Timeout {
    // A failure is ignored. If the snapshot is lost, the next page reports it.
    const read = () =>
      snapshot
        .scan({ limit: 1, keysOnly: true })
        .page()
        .catch(() => undefined);
    return setInterval(read, KEEP_ALIVE_INTERVAL_MS);
  }

  /**
   * Makes `read` continue after the last intact entry of an unfinished export. It checks every line, because a power
   * failure can damage any part of a file that was not synced.
   *
   * @returns The number of leading bytes of the file to keep.
   * @throws UsageError if the file is not an export of this cluster and prefix.
   */
  async resumeFrom(path: string): Promise<number> {
    const { size } = await stat(path);
    let offset = 0;
    let keptBytes = 0;
    let snapshots = 0;
    try {
      for await (const lines of readLines(createReadStream(path))) {
        for (const text of lines) {
          const line = parseLine(text);
          if (offset === 0) this.#assertSameExport(line, path);
          offset += Buffer.byteLength(text) + 1;
          // An offset beyond the size means that the line has no newline, so it was not written completely.
          if (offset > size || 'end' in line) return keptBytes;
          // All parts of a collection must come from one snapshot.
          if ('more' in line && line.more) continue;
          if ('key' in line) {
            this.keys++;
            this.snapshots = snapshots;
            this.#remaining = { gt: line.key };
            keptBytes = offset;
          } else {
            snapshots++; // The header and each resume marker start a snapshot.
          }
        }
      }
    } catch (error) {
      if (!(error instanceof SyntaxError)) throw error;
      if (offset === 0) throw cannotResume(path, 'it is not an export');
    }
    return keptBytes;
  }

  #assertSameExport(line: Line, path: string): void {
    if (!('format' in line)) throw cannotResume(path, 'it is not an export');
    if (line.cluster !== this.#cluster) throw cannotResume(path, 'it is an export of another cluster');
    const { prefix, isTuplePrefix } = headerFields(this.#range);
    const kind = line.isTuplePrefix ? 'tuple prefix' : 'prefix';
    if (!isDeepStrictEqual(line.prefix, prefix) || line.isTuplePrefix !== isTuplePrefix)
      throw cannotResume(path, `it is an export of the ${kind} ${JSON.stringify(line.prefix)}`);
  }
}

function headerFields({ prefix, lt }: PrefixRange): Pick<Header, 'prefix' | 'isTuplePrefix'> {
  return { prefix: toJsonBytes(prefix), ...(lt && { isTuplePrefix: true }) };
}

/** Yields the lines of a page in key order. A collection can have any size, so its text is yielded in chunks. */
async function* formatPage(
  snapshot: Pick<KeyValue, 'scan'>,
  page: readonly Entry<Uint8Array, Uint8Array>[],
): AsyncGenerator<string> {
  const parts = concatenate(
    page.flatMap(({ key, collection, ttlMs }) =>
      collection ? readStoredParts(snapshot, { key, collection }, ttlMs) : [],
    ),
  );
  let text = '';
  for (const entry of page) {
    if (entry.collection === undefined) {
      text += formatEntry(entry);
      continue;
    }
    let part: CollectionPart;
    do {
      part = (await parts.next()).value as CollectionPart;
      text += formatPart(part);
      if (text.length >= CHUNK_CHARS) {
        yield text;
        text = '';
      }
    } while (part.more);
  }
  yield text;
}

function cannotResume(path: string, reason: string): UsageError {
  return new UsageError(
    `cannot resume ${path}`,
    reason,
    'use the original options, or --force instead of --resume to start over',
  );
}
