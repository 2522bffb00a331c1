// The web console's Keys view: browses, watches and edits keys by prefix. The empty prefix stands for all keys.
import { useLayoutEffect, useRef, useState } from 'preact/hooks';
import type { JsonBytes } from '../base/bytes.js';
import { formatBytes, formatCount } from '../base/format.js';
import type { Rights } from '../proto/users.js';
import { errorMessage, httpStatusOf, poll } from './api.js';
import { escapeBytes, preview } from './bytes.js';
import { formSubmitHandler, Pager, RAW_INPUT_ATTRIBUTES, TableHead } from './components.js';
import { KeyEditor } from './editor.js';
import { type Entry, type Listing, listEntries, type WatchState, watchPrefix } from './entries.js';

/** The minimum interval between reloads of the list while keys keep changing. */
const RELOAD_MS = 500;

interface ListPosition {
  readonly prefix: string;
  /** The last key of each preceding page. Its length is the index of the current page. */
  readonly pageEndKeys: readonly JsonBytes[];
}

export function KeysView({ rights: { admin, read, write } }: { rights: Rights }) {
  const writablePrefixes = admin ? [''] : write;
  const readablePrefixes = [...new Set([...writablePrefixes, ...read].map(escapeBytes))].sort();
  return readablePrefixes.length === 0 ? (
    <p class="card empty">You do not have permission to read any keys.</p>
  ) : (
    <KeyBrowser readable={readablePrefixes} writable={writablePrefixes} />
  );
}

/** `readable` and `writable` are the key prefixes for which the user has those permissions. */
function KeyBrowser({ readable, writable }: { readable: readonly string[]; writable: readonly JsonBytes[] }) {
  const [position, setPosition] = useState<ListPosition>({ prefix: readable[0] ?? '', pageEndKeys: [] });
  const [isWatching, setWatching] = useState(false);
  const [watchState, setWatchState] = useState<WatchState>();
  // Undefined while the editor is closed. Without an `entry`, the editor creates a new key.
  const [editorState, setEditorState] = useState<{ entry?: Entry }>();
  const { prefix, pageEndKeys } = position;
  useLayoutEffect(
    () => (isWatching ? watchPrefix(prefix, setWatchState) : setWatchState(undefined)),
    [isWatching, prefix],
  );
  const { listing, failure, loadedFor } = useListing(position, watchState);
  // Going forward appends this page's last key, and going back drops keys. Clicks are ignored while a page loads.
  const goToPage = (page: number): void => {
    if (loadedFor === position)
      setPosition({ prefix, pageEndKeys: [...pageEndKeys, listing?.entries.at(-1)?.key ?? ''].slice(0, page) });
  };
  const closeEditor = (): void => {
    // A late response from this editor must not close one that was opened afterwards.
    setEditorState((current) => (current === editorState ? undefined : current));
    setPosition((current) => ({ ...current })); // a new object makes the list reload
  };
  return (
    <section aria-label="Keys">
      <div class="row title">
        <h1>Keys</h1>
        {readable[0] !== '' && (
          <span class="muted">
            Prefixes you can read:{' '}
            {readable.map((readablePrefix) => (
              <span key={readablePrefix}>
                <code>{readablePrefix}</code>{' '}
              </span>
            ))}
          </span>
        )}
        {writable.length > 0 && (
          <button type="button" class="primary" onClick={() => setEditorState({})}>
            New key
          </button>
        )}
      </div>
      <form
        class="row search"
        onSubmit={formSubmitHandler((form) => setPosition({ prefix: String(form.get('prefix')), pageEndKeys: [] }))}
      >
        <input
          name="prefix"
          class="data"
          defaultValue={readable[0]}
          aria-label="Prefix"
          placeholder="Prefix, such as user:"
          {...RAW_INPUT_ATTRIBUTES}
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
          <div class="card" aria-busy={loadedFor !== position}>
            {listing?.entries.length ? (
              <EntryTable listing={listing} onOpen={(entry) => setEditorState({ entry })} />
            ) : (
              <p class="empty">{listing ? 'No keys found.' : 'Loading…'}</p>
            )}
            <Pager page={pageEndKeys.length} hasMore={listing?.hasMore === true} onPage={goToPage} />
          </div>
        )}
        {watchState && <ChangeList watchState={watchState} />}
      </div>
      {editorState && <KeyEditor entry={editorState.entry} prefix={prefix} writable={writable} onClose={closeEditor} />}
    </section>
  );
}

interface ListingState {
  /** The position that `listing` belongs to. It differs from the current position while a page is loading. */
  readonly loadedFor?: ListPosition;
  readonly listing?: Listing;
  readonly failure?: string;
}

/** Loads the page at `position`, and reloads it whenever the watch reports a change. */
function useListing(position: ListPosition, watchState: WatchState | undefined): ListingState {
  const [loaded, setLoaded] = useState<ListingState>({});
  // A string that changes with every watched change and every change of the watch's status.
  const watchVersion = useRef('');
  watchVersion.current = `${watchState?.statusText} ${watchState?.changes[0]?.sequence}`;
  useLayoutEffect(() => {
    let loadedVersion = '';
    return poll(RELOAD_MS, async (signal) => {
      if (loadedVersion === watchVersion.current) return;
      loadedVersion = watchVersion.current;
      const result = await listEntries(position.prefix, position.pageEndKeys.at(-1)).then(
        (listing) => ({ listing }),
        (error) => ({
          failure:
            httpStatusOf(error) === 403
              ? 'You do not have permission to read all of these keys. Enter a prefix that you can read.'
              : errorMessage(error),
        }),
      );
      if (!signal.aborted) setLoaded({ ...result, loadedFor: position });
    });
  }, [position]);
  return loaded;
}

function EntryTable({ listing, onOpen }: { listing: Listing; onOpen: (entry: Entry) => void }) {
  return (
    <table class="entries">
      <TableHead names={['Key', 'Value', 'Size', 'Revision']} />
      <tbody>
        {listing.entries.map((entry) => (
          <tr key={escapeBytes(entry.key)}>
            <th scope="row">
              <button type="button" class="link data" onClick={() => onOpen(entry)}>
                {preview(entry.key)}
              </button>
            </th>
            <td class="data muted">{preview(entry.value)}</td>
            <td>{formatBytes(entry.bytes)}</td>
            <td>{entry.revision}</td>
          </tr>
        ))}
      </tbody>
    </table>
  );
}

function ChangeList({ watchState: { statusText, changes } }: { watchState: WatchState }) {
  return (
    // biome-ignore lint/a11y/noNoninteractiveTabindex: it scrolls, also by keyboard
    <section class="card changes" aria-label="Changes" tabIndex={0}>
      <h2>{formatCount(changes[0]?.sequence ?? 0, 'change')}</h2>
      <p class="muted">{statusText}</p>
      <ul>
        {changes.map(({ sequence, time, key, value }) => (
          <li key={sequence}>
            <bdi class="data">{key}</bdi>
            <time class="muted">{time}</time>
            <p>
              {value === undefined ? (
                <span class="badge critical">deleted</span>
              ) : (
                <bdi class="data muted">{value}</bdi>
              )}
            </p>
          </li>
        ))}
      </ul>
    </section>
  );
}
