// An output file is written under a temporary name, so that an incomplete one is never taken for a complete one.
import { closeSync, fsyncSync, openSync, renameSync, rmSync } from 'node:fs';
import { dirname } from 'node:path';

export interface OutputFile {
  readonly path: string;
  /** The name of the file until it is complete. */
  readonly partialPath: string;
}

/** Renames the partial file to its final name, and syncs the directory so that the rename is durable. */
export function commitPartialFile({ partialPath, path }: OutputFile): void {
  renameSync(partialPath, path);
  const directoryFd = openSync(dirname(path), 'r');
  try {
    fsyncSync(directoryFd);
  } finally {
    closeSync(directoryFd);
  }
}

export function discardPartialFile({ partialPath }: OutputFile): void {
  rmSync(partialPath, { force: true });
}
