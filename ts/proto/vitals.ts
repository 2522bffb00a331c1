// What a node measures of itself and its machine: `vitals` in its status. docs/doctor.md describes each field.

/** A replica that lacks committed entries, as the leader of its group sees it. */
export interface Lag {
  readonly shard: number;
  readonly node: number;
  readonly entries: number;
  /** It is being sent a copy of all data. */
  readonly snapshot: boolean;
}

export interface Vitals {
  /** Its wall clock, in milliseconds since 1970. */
  readonly timeMs: number;
  /** Tells one run of the node from the next: the counts below begin anew with each. */
  readonly startedMs: number;
  readonly uptimeMs: number;
  /** Commands that it has proposed as a leader. */
  readonly writes: number;
  /** Keys, and pages of scans. */
  readonly reads: number;
  /** From proposal to answer. `counts` has one more than `bounds`, and is not cumulative. */
  readonly writeSeconds: { readonly bounds: readonly number[]; readonly counts: readonly number[] };
  /** The mean time of the log's syncs in the last minutes; since the start, if there were few. */
  readonly syncMs: number;
  /** How many syncs that mean is of. */
  readonly syncs: number;
  /** For how long a sync has been running. */
  readonly syncPendingMs: number;
  /** Of the first group, in the last minutes. */
  readonly elections: number;
  /** `problem` in the status only tells how much of a snapshot has arrived. */
  readonly receiving: boolean;
  /** In the groups that it leads; of many, the worst. */
  readonly lags: readonly Lag[];
  /** Absent where the system does not tell. */
  readonly files?: { readonly open: number; readonly max: number } | undefined;
  readonly disk?: { readonly freeBytes: number; readonly bytes: number } | undefined;
}
