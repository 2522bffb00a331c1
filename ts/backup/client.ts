// Sends the requests of ts/backup/proto/control.ts.
import { EraftError } from '../base/errors.js';
import type { AdminCall } from '../client/admin/maintenance.js';
import { FRAME, META_GROUP } from '../proto/frame.js';
import { type BackupControlRequest, decodeBackupControlReply, encodeBackupControlRequest } from './proto/control.js';

const POLL_PAUSE_MS = 20;

/** Repeats a request until it is done. Resolves with the time of the restore point, if it asked for one. */
export async function sendBackupControl(call: AdminCall, request: BackupControlRequest, group = META_GROUP) {
  for (let next = request; ; next = next.type === 'point' ? { ...next, isPoll: true } : next) {
    const frame = encodeBackupControlRequest(next, group);
    const { backupControl, backupControlReply } = FRAME;
    const reply = await call.send(
      'the backup request',
      backupControl,
      backupControlReply,
      frame,
      decodeBackupControlReply,
      group,
    );
    if (reply.state === 'done') return reply.timeMs ?? 0;
    if (reply.state === 'failed')
      throw new EraftError('ERAFT_IO', {
        summary: 'the leader cannot make a restore point',
        reason: reply.problem,
        advice: 'remove the cause, and try again',
      });
    await call.sleep(POLL_PAUSE_MS);
  }
}
