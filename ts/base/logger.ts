/** Where eraft tells what happens inside it. Each method gets one sentence and the facts as fields. */
export interface Logger {
  debug(message: string, fields?: Readonly<Record<string, unknown>>): void;
  info(message: string, fields?: Readonly<Record<string, unknown>>): void;
  warn(message: string, fields?: Readonly<Record<string, unknown>>): void;
  error(message: string, fields?: Readonly<Record<string, unknown>>): void;
  /** Lines that were dropped because nobody took them; shown as a metric. */
  readonly dropped?: number;
  /** Lines that were left out because they repeat; shown as a metric. */
  readonly suppressed?: number;
}

/** The message of the lines that say who has done what. No limit of a log applies to them. */
export const AUDIT = 'audit';

const ignore = (): void => undefined;

export const SILENT: Logger = { debug: ignore, info: ignore, warn: ignore, error: ignore };
