// The web console's Keys view: browses, watches and edits keys by prefix. The empty prefix stands for all keys.
import { useLayoutEffect, useRef, useState } from 'preact/hooks';
import type { JsonBytes } from '../base/bytes.js';
import { formatBytes, formatCount } from '../base/format.js';
import type { Rights } from '../proto/users.js';
import { errorMessage, httpStatusOf, poll } from './api.js';
import { escapeKey, preview, previewKey } from './bytes.js';
import { Alert, formSubmitHandler, Pager, RAW_INPUT_ATTRIBUTES, TableHead } from './components.js';
import { KeyEditor } from './editor.js';
import {
  type DisplayedEntry,
  formatExpiry,
  getEntry,
  type Listing,
  listEntries,
  type WatchState,
  watchPrefix,
} from './entries.js';
import { PrefixTree } from './prefix-tree.js';
import { type ConsoleRoute, keysLink, useRoute } from './route.js';

/** The minimum interval between reloads of the list while keys keep changing. */
const RELOAD_MS = 500;

interface ListPosition {
  readonly prefix: string;
  /** The last key of each preceding page. Its length is the index of the current page. */
  readonly pageEndKeys: readonly JsonBytes[];
}

export function KeysView({ rights: { admin, read, write } }: { rights: Rights }) {
  const writablePrefixes = admin ? [''] : write;
  const readablePrefixes = [...new Set([...writablePrefixes, ...read].map(escapeKey))].sort();
  return readablePrefixes.length === 0 ? (
    <p class="card empty">You do not have permission to read any keys.</p>
  ) : (
    <KeyBrowser readable={readablePrefixes} writable={writablePrefixes} />
  );
}

/** `readable` and `writable` are the key prefixes for which the user has those permissions. */
function KeyBrowser({ readable, writable }: { readable: readonly string[]; writable: readonly JsonBytes[] }) {
  const route = useRoute();
  const prefix = route.parameters.get('prefix') ?? readable[0] ?? '';
  const [position, setPosition] = useState<ListPosition>({ prefix, pageEndKeys: [] });
  if (position.prefix !== prefix) setPosition({ prefix, pageEndKeys: [] });
  const [treeVersion, setTreeVersion] = useState(0);
  const [isWatching, setWatching] = useState(false);
  const [watchState, setWatchState] = useState<WatchState>();
  const editor = useEditor(route, prefix);
  const { pageEndKeys } = position;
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
    editor.close();
    setTreeVersion((version) => version + 1);
    setPosition((current) => ({ ...current })); // a new object makes the list reload
  };
  const showPrefix = (entered: string): void => {
    location.hash = keysLink(entered);
    if (entered !== prefix) return;
    setPosition({ prefix, pageEndKeys: [] });
    setTreeVersion(treeVersion + 1);
  };
  return (
    <section aria-label="Keys">
      <div class="row title">
        <h1>Keys</h1>
        {writable.length > 0 && (
          <button type="button" class="primary" onClick={() => editor.open()}>
            New key
          </button>
        )}
      </div>
      <SearchForm prefix={prefix} onShow={showPrefix} isWatching={isWatching} onWatch={setWatching} />
      {(failure || editor.failure) && <Alert tone="warning">{failure || editor.failure}</Alert>}
      {listing?.isStale && (
        <Alert tone="warning">No leader responded. This data comes from a single node and may be out of date.</Alert>
      )}
      <div class="side-by-side">
        <PrefixTree roots={readable} selected={prefix} version={treeVersion} />
        {!failure && (
          <div class="card" aria-busy={loadedFor !== position}>
            {listing?.entries.length ? (
              <EntryTable listing={listing} onOpen={editor.open} />
            ) : (
              <p class="empty">{listing ? 'No keys found.' : 'Loading…'}</p>
            )}
            <Pager page={pageEndKeys.length} hasMore={listing?.hasMore === true} onPage={goToPage} />
          </div>
        )}
        {watchState && <ChangeList watchState={watchState} />}
      </div>
      {editor.state && (
        <KeyEditor
          key={editor.state}
          entry={editor.state.entry}
          prefix={prefix}
          writable={writable}
          onClose={closeEditor}
        />
      )}
    </section>
  );
}

interface SearchFormProps {
  readonly prefix: string;
  readonly onShow: (prefix: string) => void;
  readonly isWatching: boolean;
  readonly onWatch: (isWatching: boolean) => void;
}

function SearchForm({ prefix, onShow, isWatching, onWatch }: SearchFormProps) {
  const [text, setText] = useState(prefix);
  useLayoutEffect(() => setText(prefix), [prefix]);
  return (
    <form class="row search" onSubmit={formSubmitHandler(() => onShow(text))}>
      <input
        class="data"
        value={text}
        onInput={({ currentTarget }) => setText(currentTarget.value)}
        aria-label="Prefix"
        placeholder="Prefix, such as user:"
        {...RAW_INPUT_ATTRIBUTES}
      />
      <button type="submit">Show</button>
      <button type="button" aria-pressed={isWatching} onClick={() => onWatch(!isWatching)}>
        Watch
      </button>
    </form>
  );
}

/** Opens the key that the URL names, and keeps the open key in the URL. */
function useEditor(route: ConsoleRoute, prefix: string) {
  // Undefined while the editor is closed. Without an `entry`, the editor creates a new key.
  const [state, setState] = useState<{ entry: DisplayedEntry | undefined }>();
  const [failure, setFailure] = useState<string>();
  // Identifies the latest request to open a key, so that late responses to earlier ones are ignored.
  const latest = useRef<object | undefined>(undefined);
  const show = (next: typeof state): void => {
    latest.current = next;
    setState(next);
    setFailure(undefined);
  };
  useLayoutEffect(() => {
    show(undefined);
    latest.current = route;
    const key = route.parameters.get('key');
    if (key)
      getEntry(key).then(
        (entry) => latest.current === route && (entry ? show({ entry }) : setFailure('The linked key does not exist.')),
        (error) => latest.current === route && setFailure(errorMessage(error)),
      );
    return () => {
      latest.current = undefined;
    };
  }, [route]);
  const open = (entry?: DisplayedEntry): void => {
    show({ entry });
    history.replaceState(null, '', keysLink(prefix, entry && escapeKey(entry.key)));
  };
  const close = (): void => {
    // A write that finishes late must not close an editor that was opened since.
    if (latest.current !== state) return;
    show(undefined);
    history.replaceState(null, '', keysLink(prefix));
  };
  return { state, failure, open, close };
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

function EntryTable({ listing, onOpen }: { listing: Listing; onOpen: (entry: DisplayedEntry) => void }) {
  return (
    <table class="entries">
      <TableHead names={['Key', 'Value', 'Expires', 'Size', 'Revision']} />
      <tbody>
        {listing.entries.map((entry) => (
          <tr key={escapeKey(entry.key)}>
            <th scope="row">
              <button type="button" class="link data" onClick={() => onOpen(entry)}>
                {previewKey(entry.key)}
              </button>
            </th>
            <td class="data muted">
              {entry.collection ? <span class="badge">{entry.collection}</span> : preview(entry.value)}
            </td>
            <td class={entry.expiresAtMs === undefined ? 'muted' : 'expiry'}>{formatExpiry(entry)}</td>
            <td>{entry.collection ? '–' : formatBytes(entry.bytes)}</td>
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
