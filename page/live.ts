// Polls the node for the state of the cluster. If the node stops responding, the last state is kept.
import { useEffect, useState } from 'preact/hooks';
import { type Diagnosis, diagnose } from '../ts/doctor/diagnose.js';
import { appendTrendPoints, type TrendPoint } from '../ts/doctor/trend.js';
import type { ClusterStatus } from '../ts/proto/status.js';
import type { Whoami } from '../ts/proto/users.js';
import { ask, reasonOf, repeat, statusOf } from './api.js';

const PAUSE_MS = 1_000;
/** Short, so that a hung node is not shown as healthy for long. */
const PATIENCE_MS = 6_000;

export interface Seen {
  readonly at: Date;
  readonly status: ClusterStatus;
  readonly diagnosis: Diagnosis;
  readonly points: readonly TrendPoint[];
}

export interface Live {
  /** Null if the node requires authentication. Undefined until the first response. */
  readonly user?: Whoami | null;
  /** Undefined until the first response, and for a user without permission to monitor the cluster. */
  readonly seen?: Seen;
  /** The error of the latest poll. If it is set, the other fields are out of date. */
  readonly trouble?: string;
}

export function useLive(): Live {
  const [live, setLive] = useState<Live>({});
  useEffect(() => {
    let known: Live = {};
    return repeat(PAUSE_MS, async () => {
      if (known.user === null) return;
      known = await look(known);
      setLive(known);
    });
  }, []);
  return live;
}

async function look(known: Live): Promise<Live> {
  const patience = { signal: AbortSignal.timeout(PATIENCE_MS) };
  try {
    const user = await ask<Whoami>('whoami', patience);
    if (!user.admin && !user.monitor) return { user };
    const points = known.seen?.points ?? [];
    const [status, newer] = await Promise.all([
      ask<ClusterStatus>('status', patience),
      // Ignore a failure: an overloaded node serves only the status.
      ask<TrendPoint[]>(`trend?after=${points.at(-1)?.timeMs ?? 0}`, patience).catch(() => []),
    ]);
    return { user, seen: { at: new Date(), status, diagnosis: diagnose(status), points: appendTrendPoints(points, newer) } };
  } catch (error) {
    if (statusOf(error) === 401) return { user: null };
    return { ...known, trouble: reasonOf(error) };
  }
}
