// Reads the counters, groups, consumers and pending entries of a stream from a real Redis.
import type { Bytes } from '../../base/bytes.js';
import { type CollectionSource, type Element, groupsOf, textOf } from '../../client/collections/elements.js';

type Stream = Pick<CollectionSource, 'key' | 'call'>;

/** Nothing follows this stream ID, and Redis refuses it as an exclusive start. */
const STREAM_ID_MAX = '18446744073709551615-18446744073709551615';

/** Picks fields from a reply of XINFO. It omits those that are null, or that this version of Redis lacks. */
function pick(reply: unknown, ...names: string[]): Bytes[] {
  const fields = new Map(groupsOf(reply as unknown[], 2).map(([name, value]) => [textOf(name), value]));
  const values = names.flatMap((name) => fields.get(name) ?? []);
  return values.map((value) => (value instanceof Uint8Array ? value : String(value)));
}

export async function* readStreamState(source: Stream): AsyncGenerator<Element[]> {
  const { key } = source;
  const stream = await source.call('xinfo', 'stream', key);
  yield [['state', ...pick(stream, 'last-generated-id', 'entries-added', 'max-deleted-entry-id')]];
  for (const group of (await source.call('xinfo', 'groups', key)) as unknown[]) {
    const [name = '', ...position] = pick(group, 'name', 'last-delivered-id', 'entries-read');
    yield [['group', name, ...position]];
    const consumers = (await source.call('xinfo', 'consumers', key, name)) as unknown[];
    yield consumers.map((consumer) => ['consumer', name, ...pick(consumer, 'name')]);
    yield* readPending(source, name);
  }
}

async function* readPending(source: Stream, group: Bytes): AsyncGenerator<Element[]> {
  const count = 256;
  for (let start = '-'; start !== `(${STREAM_ID_MAX}`; ) {
    const reply = await source.call('xpending', source.key, group, start, '+', count);
    const pending = reply as [id: Bytes, consumer: Bytes, idleMs: number, deliveries: number][];
    const nowMs = Date.now();
    yield pending.map(([id, consumer, idleMs, deliveries]) => [
      'pending',
      group,
      consumer,
      id,
      `${nowMs - idleMs}`,
      `${deliveries}`,
    ]);
    if (pending.length < count) return;
    start = `(${textOf(pending.at(-1)?.[0])}`;
  }
}
