// The cluster's event log: the Events view, and the latest events in the Overview.
import { useLayoutEffect, useState } from 'preact/hooks';
import type { ClusterEvent, EVENT_TYPES } from '../proto/events.js';
import { errorMessage, poll, requestJson } from './api.js';
import { EVENTS_INTERVAL_MS } from './cluster-state.js';
import { Pager, TableHead, Timestamp } from './components.js';

const EVENTS_PER_PAGE = 50;
const RECENT_EVENTS = 5;
/**
 * For each type, the CSS class that sets the colour of its badge; `unknown` is a neutral grey. The `backup-…` types are
 * not listed: `EventTable` recognizes their failures and gaps by name.
 */
const TONES: Readonly<Record<string, string>> = {
  crash: 'critical',
  'node-unreachable': 'warning',
  'node-reachable': 'ok',
  'node-joined': 'note',
  'node-removed': 'note',
  election: 'unknown',
  'shard-election': 'unknown',
  'shard-split': 'unknown',
  'shard-moved': 'unknown',
  setting: 'note',
  user: 'note',
  admin: 'note',
  backup: 'note',
  'range-deletion': 'warning',
  flush: 'warning',
  damage: 'warning',
} satisfies Record<(typeof EVENT_TYPES)[number], string>;

interface LoadedEvents {
  readonly events?: readonly ClusterEvent[] | undefined;
  readonly failure?: string | undefined;
}

export function EventsView() {
  // `pageEndIds` has the id of the last event of each preceding page.
  const [{ type, pageEndIds }, setPosition] = useState({ type: '', pageEndIds: [] as number[] });
  const before = pageEndIds.at(-1);
  // One more event than is shown tells whether there is a next page.
  const { events, failure } = useEvents(
    `limit=${EVENTS_PER_PAGE + 1}${type && `&type=${type}`}${before ? `&before=${before}` : ''}`,
  );
  const shown = events?.slice(0, EVENTS_PER_PAGE);
  const goToPage = (page: number): void =>
    setPosition({ type, pageEndIds: [...pageEndIds, shown?.at(-1)?.id ?? 0].slice(0, page) });
  return (
    <section aria-label="Events">
      <div class="row title">
        <h1>Events</h1>
        <select
          aria-label="Type"
          onChange={({ currentTarget }) => setPosition({ type: currentTarget.value, pageEndIds: [] })}
        >
          <option value="">All types</option>
          {Object.keys(TONES).map((name) => (
            <option key={name}>{name}</option>
          ))}
        </select>
      </div>
      <div class="card">
        <EventTable events={shown} failure={failure} />
        <Pager page={pageEndIds.length} hasMore={events?.length !== shown?.length} onPage={goToPage} />
      </div>
    </section>
  );
}

export function RecentEvents() {
  const loaded = useEvents(`limit=${RECENT_EVENTS}`);
  return (
    <section aria-label="Latest events">
      <div class="row title">
        <h2>Latest events</h2>
        <a href="#events">Show all</a>
      </div>
      <div class="card">
        <EventTable {...loaded} />
      </div>
    </section>
  );
}

/** Keeps the last events if a request fails. */
function useEvents(query: string): LoadedEvents {
  const [loaded, setLoaded] = useState<LoadedEvents>({});
  useLayoutEffect(() => {
    setLoaded({});
    return poll(EVENTS_INTERVAL_MS, async (signal) => {
      const result = await requestJson<ClusterEvent[]>(`events?${query}`).then(
        (events) => ({ events, failure: undefined }),
        (error) => ({ failure: errorMessage(error) }),
      );
      if (!signal.aborted) setLoaded((previous) => ({ ...previous, ...result }));
    });
  }, [query]);
  return loaded;
}

function EventTable({ events, failure }: LoadedEvents) {
  if (!events?.length) return <p class="empty">{failure ?? (events ? 'No events.' : 'Loading…')}</p>;
  return (
    <>
      {failure && <p class="notice warning">{failure} Newer events may be missing.</p>}
      <table class="events">
        <TableHead names={['Time', 'Type', 'Event', 'Node', 'User']} />
        <tbody>
          {events.map(({ id, timeMs, type, message, node, user }) => (
            <tr key={id}>
              <td class="muted">
                <Timestamp ms={timeMs} />
              </td>
              <td>
                <span class={`badge ${TONES[type] ?? (/fail|gap/.test(type) ? 'warning' : 'note')}`}>{type}</span>
              </td>
              <td class="message">
                <bdi>{message}</bdi>
              </td>
              <td data-name="Node">{node}</td>
              <td data-name="User">{user}</td>
            </tr>
          ))}
        </tbody>
      </table>
    </>
  );
}
