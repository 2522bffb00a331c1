// The web console's view of the cluster, polled from the node that served the page. If the node stops responding, the
// last state is kept.
import { useEffect, useRef, useState } from 'preact/hooks';
import { type Diagnosis, diagnoseStatus } from '../doctor/diagnose.js';
import { appendTrendPoints, type TrendPoint } from '../doctor/trend.js';
import type { ClusterEvent } from '../proto/events.js';
import type { ClusterStatus } from '../proto/status.js';
import type { Whoami } from '../proto/users.js';
import { errorMessage, httpStatusOf, poll, requestJson } from './api.js';
import { withRecentCrashes } from './crashes.js';
import { computeUsage, type Usage } from './usage.js';

const POLL_INTERVAL_MS = 1_000;
/** Longer, because the node reads the whole event log for each request. */
export const EVENTS_INTERVAL_MS = 3_000;
/** Short, so that a hung node is not shown as healthy for long. */
const POLL_TIMEOUT_MS = 6_000;

/** The result of the last successful poll. It is unrelated to Raft snapshots. */
export interface ClusterSnapshot {
  readonly fetchedAt: Date;
  readonly status: ClusterStatus;
  readonly diagnosis: Diagnosis;
  /** Undefined until the event log has been read. `requestedAtMs` is a reading of `performance.now()`. */
  readonly crashes: { readonly events: readonly ClusterEvent[]; readonly requestedAtMs: number } | undefined;
  readonly usage: Usage;
  readonly points: readonly TrendPoint[];
}

export interface ClusterState {
  /** Null if the node requires authentication. Undefined until the first response. */
  readonly user?: Whoami | null;
  /** Undefined until the first response, and for a user without permission to monitor the cluster. */
  readonly snapshot?: ClusterSnapshot;
  /** The error of the latest poll. If it is set, the other fields are out of date. */
  readonly error?: string;
}

/** `withShardUsage` makes the nodes count keys, so it is set only while those figures are shown. */
export function useClusterState(withShardUsage: boolean): ClusterState {
  const wantsUsage = useRef(false);
  wantsUsage.current = withShardUsage;
  const [state, setState] = useState<ClusterState>({});
  useEffect(() => {
    let previous: ClusterState = {};
    return poll(POLL_INTERVAL_MS, async () => {
      // Stop requesting until the user signs in, which remounts the console.
      if (previous.user === null) return;
      previous = await fetchClusterState(previous, wantsUsage.current && !document.hidden);
      setState(previous);
    });
  }, []);
  return state;
}

/** Keeps the previous result if it is fresh, or if the request fails. */
async function fetchCrashes(previous: ClusterSnapshot['crashes']): Promise<ClusterSnapshot['crashes']> {
  const requestedAtMs = performance.now();
  if (previous && requestedAtMs - previous.requestedAtMs < EVENTS_INTERVAL_MS) return previous;
  return requestJson<ClusterEvent[]>('events?type=crash', { signal: AbortSignal.timeout(EVENTS_INTERVAL_MS) }).then(
    (events) => ({ events, requestedAtMs }),
    () => previous,
  );
}

async function fetchClusterState(previous: ClusterState, withShardUsage: boolean): Promise<ClusterState> {
  const requestInit = { signal: AbortSignal.timeout(POLL_TIMEOUT_MS) };
  try {
    const user = await requestJson<Whoami>('whoami', requestInit);
    if (!user.admin && !user.monitor) return { user };
    const points = previous.snapshot?.points ?? [];
    const [status, newPoints, crashes] = await Promise.all([
      requestJson<ClusterStatus>(`status?usage=${withShardUsage}`, requestInit),
      // The chart data is optional: an overloaded node rejects this request, but still serves the status.
      requestJson<TrendPoint[]>(`trend?after=${points.at(-1)?.timeMs ?? 0}`, requestInit).catch(() => []),
      fetchCrashes(previous.snapshot?.crashes),
    ]);
    const nowMs = status.nodes.find(({ id }) => id === status.answeredBy)?.vitals?.timeMs ?? Date.now();
    return {
      user,
      snapshot: {
        fetchedAt: new Date(),
        status,
        diagnosis: withRecentCrashes(diagnoseStatus(status), crashes?.events, nowMs),
        crashes,
        usage: computeUsage(previous.snapshot?.status, status),
        points: appendTrendPoints(points, newPoints),
      },
    };
  } catch (cause) {
    if (httpStatusOf(cause) === 401) return { user: null };
    return { ...previous, error: errorMessage(cause) };
  }
}
