// What the doc tests of all replacement procedures share: a node whose log really is corrupt, and the final members.
import assert from 'node:assert/strict';
import type { Machine } from '../sandbox.js';

const CORRUPT_LOG_MODULE = new URL('../../../support/corrupt-log.js', import.meta.url);

/** Flips bytes in the middle of the log of a node that is not running. */
export async function corruptLogOn(machine: Machine, dataDir: string): Promise<void> {
  await machine.run(`node -e 'import("${CORRUPT_LOG_MODULE}").then((module) => module.corruptLog("${dataDir}"))'`);
}

/** Asserts that the node which `command` starts exits with ERAFT_LOG_LOST and `exitCode`. Returns its output. */
export async function assertRefusesToStart(machine: Machine, command: string, exitCode: number): Promise<string> {
  const { code, output } = await machine.tryRun(`(${command})`);
  assert.match(output, /ERAFT_LOG_LOST/);
  assert.equal(code, exitCode, output);
  return output;
}

/**
 * Waits until the members of the cluster are exactly `ids`, and all are connected voters.
 *
 * @param listCommand - Prints the nodes as JSON, as `eraft node list --json` does.
 */
export function waitForMembers(machine: Machine, listCommand: string, ids: readonly number[]): Promise<void> {
  const expected = ids.map((id) => `${id} voter true\n`).join('');
  const format = String.raw`jq -r '.[] | "\(.id) \(.role) \(.connected)"'`;
  return machine.retryUntil(`${listCommand} | ${format}`, new RegExp(`^${expected}$`));
}
