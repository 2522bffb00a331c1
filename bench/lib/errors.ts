/** An invalid command line. It is printed without a stack trace, and the exit code is 2. */
export class UsageError extends Error {
  constructor(message: string) {
    super(message);
    this.name = 'UsageError';
  }
}

/**
 * A missing prerequisite, or a failure of a system under test. It is printed without a stack trace, and the exit code
 * is 1.
 */
export class BenchError extends Error {
  constructor(message: string) {
    super(message);
    this.name = 'BenchError';
  }
}
