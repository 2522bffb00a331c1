import {
  type BackupTarget,
  missingObjectError,
  type NameRange,
  type StoredObject,
  throwIfAborted,
} from '../../ts/backup/target/target.js';
import { EraftError } from '../../ts/base/errors.js';

type Operation = 'put' | 'get' | 'list' | 'delete';

/** Small, so that the files of one point are often on different pages. */
const PAGE_OBJECTS = 3;

/** A backup target in memory. It uses no timers, so it works in virtual time. */
export class MemoryTarget implements BackupTarget {
  readonly location = '/memory';
  readonly objects = new Map<string, Uint8Array>();
  /** While this is true, every operation fails with `ERAFT_IO`. */
  isDown = false;
  /** Called just before an operation takes effect. It can delay the operation, or throw to fail it. */
  intercept: ((operation: Operation, name: string) => unknown) | undefined;

  async put(
    name: string,
    bytes: AsyncIterable<Uint8Array> | Iterable<Uint8Array>,
    signal?: AbortSignal,
  ): Promise<void> {
    const chunks: Uint8Array[] = [];
    for await (const chunk of bytes) chunks.push(Buffer.from(chunk));
    await this.#admit('put', name, signal);
    this.objects.set(name, Buffer.concat(chunks));
  }

  async *get(name: string, signal?: AbortSignal): AsyncGenerator<Uint8Array> {
    await this.#admit('get', name, signal);
    const bytes = this.objects.get(name);
    if (bytes === undefined) throw missingObjectError(this.location, name);
    yield bytes;
  }

  async *list({ after, before }: NameRange, signal?: AbortSignal): AsyncGenerator<StoredObject[]> {
    const names = [...this.objects.keys()].filter((name) => name > after && name < before).sort();
    const listing = names.map((name) => ({ name, bytes: this.objects.get(name)?.length ?? 0 }));
    await this.#admit('list', after, signal);
    while (listing.length > 0) yield listing.splice(0, PAGE_OBJECTS);
  }

  async delete(name: string, signal?: AbortSignal): Promise<void> {
    await this.#admit('delete', name, signal);
    this.objects.delete(name);
  }

  async discardAbandonedUploads(): Promise<void> {}

  async #admit(operation: Operation, name: string, signal: AbortSignal | undefined): Promise<void> {
    await this.intercept?.(operation, name);
    throwIfAborted(signal);
    if (this.isDown) throw new EraftError('ERAFT_IO', `${this.location} is unreachable`);
  }
}
