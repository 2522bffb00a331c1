// The Keys view: browses, watches and edits keys by prefix.
import { useLayoutEffect, useRef, useState } from 'preact/hooks';
import type { JsonBytes } from '../ts/base/bytes.js';
import { amount, counted } from '../ts/base/words.js';
import type { Rights } from '../ts/proto/users.js';
import { reasonOf, repeat, statusOf } from './api.js';
import { preview, spelt } from './bytes.js';
import { Editor } from './editor.js';
import { type Entry, type Listing, list, type Watched, watch } from './entries.js';
import { Head, Pager, submitted, VERBATIM } from './parts.js';

/** The minimum interval between reloads of the list while keys keep changing. */
const RELOAD_MS = 500;

interface Place {
  readonly prefix: string;
  /** The last key of each preceding page. Its length is the index of the current page. */
  readonly trail: readonly JsonBytes[];
}

export function Keys({ rights: { admin, read, write } }: { rights: Rights }) {
  const writable = admin ? [''] : write;
  const readable = [...new Set([...writable, ...read].map(spelt))].sort();
  return readable.length === 0 ? (
    <p class="card empty">You do not have permission to read any keys.</p>
  ) : (
    <Browser readable={readable} writable={writable} />
  );
}

/** `readable` and `writable` are the key prefixes for which the user has those permissions. */
function Browser({ readable, writable }: { readable: readonly string[]; writable: readonly JsonBytes[] }) {
  const [place, setPlace] = useState<Place>({ prefix: readable[0] ?? '', trail: [] });
  const [isWatching, setWatching] = useState(false);
  const [watched, setWatched] = useState<Watched>();
  const [edited, setEdited] = useState<{ entry?: Entry }>();
  const { prefix, trail } = place;
  useLayoutEffect(() => (isWatching ? watch(prefix, setWatched) : setWatched(undefined)), [isWatching, prefix]);
  const { listing, failure, of } = useListing(place, watched);
  const turn = (page: number): void => {
    if (of === place) setPlace({ prefix, trail: [...trail, listing?.entries.at(-1)?.key ?? ''].slice(0, page) });
  };
  const closeEditor = (): void => {
    setEdited((now) => (now === edited ? undefined : now));
    setPlace((now) => ({ ...now }));
  };
  return (
    <section aria-label="Keys">
      <div class="row title">
        <h1>Keys</h1>
        {readable[0] !== '' && (
          <span class="muted">
            Prefixes you can read:{' '}
            {readable.map((one) => (
              <span key={one}>
                <code>{one}</code>{' '}
              </span>
            ))}
          </span>
        )}
        {writable.length > 0 && (
          <button type="button" class="primary" onClick={() => setEdited({})}>
            New key
          </button>
        )}
      </div>
      <form
        class="row search"
        onSubmit={submitted((form) => setPlace({ prefix: String(form.get('prefix')), trail: [] }))}
      >
        <input
          name="prefix"
          class="data"
          defaultValue={readable[0]}
          aria-label="Prefix"
          placeholder="Prefix, such as user:"
          {...VERBATIM}
        />
        <button type="submit">Show</button>
        <button type="button" aria-pressed={isWatching} onClick={() => setWatching(!isWatching)}>
          Watch
        </button>
      </form>
      {failure && (
        <p class="notice warning" role="alert">
          {failure}
        </p>
      )}
      {listing?.isStale && (
        <p class="notice warning" role="alert">
          No leader responded. This data comes from a single node and may be out of date.
        </p>
      )}
      <div class="side-by-side">
        {!failure && (
          <div class="card" aria-busy={of !== place}>
            {listing?.entries.length ? (
              <Table listing={listing} onOpen={(entry) => setEdited({ entry })} />
            ) : (
              <p class="empty">{listing ? 'No keys found.' : 'Loading…'}</p>
            )}
            <Pager page={trail.length} hasMore={listing?.hasMore === true} onPage={turn} />
          </div>
        )}
        {watched && <Changes watched={watched} />}
      </div>
      {edited && <Editor entry={edited.entry} prefix={prefix} writable={writable} onClose={closeEditor} />}
    </section>
  );
}

interface Loaded {
  readonly of?: Place;
  readonly listing?: Listing;
  readonly failure?: string;
}

/** Loads the page at `position`, and reloads it whenever the watch reports a change. */
function useListing(place: Place, watched: Watched | undefined): Loaded {
  const [loaded, setLoaded] = useState<Loaded>({});
  const news = useRef('');
  news.current = `${watched?.state} ${watched?.changes[0]?.number}`;
  useLayoutEffect(() => {
    let known = '';
    return repeat(RELOAD_MS, async (signal) => {
      if (known === news.current) return;
      known = news.current;
      const found = await list(place.prefix, place.trail.at(-1)).then(
        (listing) => ({ listing }),
        (error) => ({
          failure:
            statusOf(error) === 403
              ? 'You do not have permission to read all of these keys. Enter a prefix that you can read.'
              : reasonOf(error),
        }),
      );
      if (!signal.aborted) setLoaded({ ...found, of: place });
    });
  }, [place]);
  return loaded;
}

function Table({ listing, onOpen }: { listing: Listing; onOpen: (entry: Entry) => void }) {
  return (
    <table class="entries">
      <Head names={['Key', 'Value', 'Size', 'Revision']} />
      <tbody>
        {listing.entries.map((entry) => (
          <tr key={spelt(entry.key)}>
            <th scope="row">
              <button type="button" class="link data" onClick={() => onOpen(entry)}>
                {preview(entry.key)}
              </button>
            </th>
            <td class="data muted">{preview(entry.value)}</td>
            <td>{amount(entry.bytes)}</td>
            <td>{entry.revision}</td>
          </tr>
        ))}
      </tbody>
    </table>
  );
}

function Changes({ watched: { state, changes } }: { watched: Watched }) {
  return (
    // biome-ignore lint/a11y/noNoninteractiveTabindex: it scrolls, also by keyboard
    <section class="card changes" aria-label="Changes" tabIndex={0}>
      <h2>{counted(changes[0]?.number ?? 0, 'change')}</h2>
      <p class="muted">{state}</p>
      <ul>
        {changes.map(({ number, time, key, value }) => (
          <li key={number}>
            <bdi class="data">{key}</bdi>
            <time class="muted">{time}</time>
            <p>
              {value === undefined ? <span class="badge critical">deleted</span> : <bdi class="data muted">{value}</bdi>}
            </p>
          </li>
        ))}
      </ul>
    </section>
  );
}
