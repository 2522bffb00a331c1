import type { TestContext } from 'node:test';
import { NodeReports } from '../../../ts/multiraft/peers/node-reports.js';
import { loadAddon } from '../../../ts/storage/native.js';
import { RollbackDetected } from '../../simulation/invariants/rollback-detected.js';

/**
 * Keeps all nodes from detecting a rollback until the test ends. That happens if the copy is a snapshot of a running
 * node, which knows every incarnation, and if the peers have restarted since, and so have forgotten its position.
 */
export function hideRollbacks({ mock }: TestContext): void {
  mock.method(loadAddon().Engine.prototype, 'hasIncarnation', () => true);
  mock.method(NodeReports.prototype, 'durablePositionOf', () => undefined);
  mock.method(RollbackDetected.prototype, 'onSend', () => undefined);
}
