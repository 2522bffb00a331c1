/** The argument of a replica's process, as JSON. Replica 1 leads, proposes, and prints a `Done`. All run until they are killed. */
export interface Job {
  readonly id: number;
  readonly dir: string;
  readonly peers: Readonly<Record<number, string>>;
  readonly inFlight: number;
  /** Of a proposal; eight of them are random. */
  readonly bytes: number;
  readonly warmSeconds: number;
  readonly seconds: number;
  /** One of so many proposals is timed, and counts for all of them: a look at the clock costs a good part of a proposal. */
  readonly timedEach: number;
}

/** `startMs` and `endMs` are times of `Date.now`. */
export type Done = Readonly<Record<'count' | 'p50Ms' | 'p99Ms' | 'startMs' | 'endMs', number>>;
