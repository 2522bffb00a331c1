// Shows the type, the length and the elements of a Redis collection, one page at a time.
import { useLayoutEffect, useState } from 'preact/hooks';
import type { JsonBytes } from '../base/bytes.js';
import { formatCount } from '../base/format.js';
import type { CollectionType } from '../proto/collection-type.js';
import { errorMessage, requestJson } from './api.js';
import { encodeQueryBytes, fromJsonBytes, preview } from './bytes.js';
import { Pager, TableHead } from './components.js';

const PAGE_ELEMENTS = 10;
/** The number of fields and values that are shown of one stream entry. */
const WORDS_MAX = 40;
const COLUMNS = {
  hash: ['Field', 'Value'],
  list: ['Element'],
  set: ['Member'],
  zset: ['Member', 'Score'],
  stream: ['ID', 'Fields and values'],
};

interface ElementPage {
  readonly collection: CollectionType;
  readonly length: number;
  readonly elements: readonly (readonly JsonBytes[])[];
  readonly cursor: string | null;
}

/** Empty until the first response. `loadedFor` is the list of cursors that `page` belongs to. */
type LoadedPage = Partial<{ page: ElementPage; loadedFor: readonly string[]; failure: string }>;

export function Elements({ storedKey }: { storedKey: JsonBytes }) {
  // The cursor of each page after the first, up to the current one.
  const [cursors, setCursors] = useState<readonly string[]>([]);
  const [{ page, loadedFor, failure }, setLoaded] = useState<LoadedPage>({});
  useLayoutEffect(() => {
    const cursor = cursors.length === 0 ? '' : `&cursor=${cursors.at(-1)}`;
    requestJson<ElementPage>(
      `collection?key=${encodeQueryBytes(fromJsonBytes(storedKey))}&limit=${PAGE_ELEMENTS}${cursor}`,
    ).then(
      (loaded) => setLoaded({ page: loaded, loadedFor: cursors }),
      (error) => setLoaded({ failure: errorMessage(error) }),
    );
  }, [storedKey, cursors]);
  if (page === undefined) return <p role="status">{failure ?? 'Loading…'}</p>;
  // Going forward appends this page's cursor, and going back drops cursors. Clicks are ignored while a page loads.
  const goToPage = (index: number): void => {
    if (loadedFor === cursors) setCursors([...cursors, page.cursor ?? ''].slice(0, index));
  };
  return (
    <div aria-busy={loadedFor !== cursors}>
      <p>
        <span class="badge">{page.collection}</span> {formatCount(page.length, 'element')}
      </p>
      <table class="elements">
        <TableHead names={COLUMNS[page.collection]} />
        <tbody>
          {page.elements.map(([first = '', ...rest], index) => (
            <tr key={index}>
              <td class="data">{preview(first)}</td>
              {rest.length > 0 && (
                <td class="data">
                  {rest.slice(0, WORDS_MAX).map(preview).join(' ')}
                  {rest.length > WORDS_MAX && ' …'}
                </td>
              )}
            </tr>
          ))}
        </tbody>
      </table>
      <Pager page={cursors.length} hasMore={page.cursor !== null} onPage={goToPage} />
    </div>
  );
}
