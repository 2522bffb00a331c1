/**
 * The command-line argument of a node process, as JSON. Node 1 becomes the leader, proposes commands and prints a
 * `JobResult`. All nodes run until they are killed. The `job` struct in go/main.go must have the same field names.
 */
export interface Job {
  readonly id: number;
  readonly dir: string;
  readonly peers: Readonly<Record<number, string>>;
  readonly inFlight: number;
  /** The size of a proposal. Its first eight bytes are random. */
  readonly bytes: number;
  readonly warmupSeconds: number;
  readonly seconds: number;
  /** Only one in this many proposals is timed, because reading the clock costs a significant fraction of a proposal. */
  readonly sampleEvery: number;
}

/** `startMs` and `endMs` bound the measured interval, as `Date.now()` timestamps. */
export type JobResult = Readonly<Record<'count' | 'p50Ms' | 'p99Ms' | 'startMs' | 'endMs', number>>;
