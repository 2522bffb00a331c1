// What the page knows of the cluster, kept up to date. When its node is silent, it keeps what it had.
import { useEffect, useState } from 'preact/hooks';
import { type Diagnosis, diagnose } from '../ts/doctor/diagnose.js';
import { extended, type Point } from '../ts/doctor/trend.js';
import type { ClusterStatus } from '../ts/proto/status.js';
import type { Whoami } from '../ts/proto/users.js';
import { ask, reasonOf, repeat, statusOf } from './api.js';

const PAUSE_MS = 1_000;
/** A node that hangs must not look healthy for long. */
const PATIENCE_MS = 6_000;

export interface Seen {
  readonly at: Date;
  readonly status: ClusterStatus;
  readonly diagnosis: Diagnosis;
  readonly points: readonly Point[];
}

export interface Live {
  /** null: the node wants to know who is asking. */
  readonly user?: Whoami | null;
  /** Absent, too, for a user who may not see the cluster. */
  readonly seen?: Seen;
  /** Why all this is old. */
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
      ask<Point[]>(`trend?after=${points.at(-1)?.timeMs ?? 0}`, patience).catch(() => []), // a busy node answers the status alone
    ]);
    return { user, seen: { at: new Date(), status, diagnosis: diagnose(status), points: extended(points, newer) } };
  } catch (error) {
    if (statusOf(error) === 401) return { user: null };
    return { ...known, trouble: reasonOf(error) };
  }
}
