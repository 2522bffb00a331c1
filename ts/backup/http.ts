// /v1/cluster/backup: configures continuous backup, and reports its state.
import { BACKUP_PERIOD_MS_MIN, type BackupOptions, isBackupTargetText } from '../proto/continuous-backup.js';
import { type Exchange, type HttpContext, requestTimeoutMs } from '../server/http/exchange.js';
import { badRequest, Query } from '../server/http/parse.js';
import { type HttpResponse, jsonResponse } from '../server/http/problem.js';

const ENABLE_PARAMETERS = ['target', 'fullEveryMs', 'retentionMs'];

export async function backupStatus({ request, signal }: Exchange, { kv }: HttpContext): Promise<HttpResponse> {
  const timeoutMs = requestTimeoutMs(new Query(request.query, ['timeout']));
  return jsonResponse(200, await kv.cluster.backupStatus({ timeoutMs, signal }));
}

export async function changeBackup({ request, signal }: Exchange, { kv }: HttpContext): Promise<HttpResponse> {
  const query = new Query(request.query, ['op', ...ENABLE_PARAMETERS, 'timeout']);
  const op = query.text('op');
  if (op !== 'enable' && op !== 'disable') throw badRequest('op must be enable or disable');
  const given = ENABLE_PARAMETERS.find((name) => query.text(name) !== undefined);
  if (op === 'disable' && given !== undefined) throw badRequest(`parameter ${given} is allowed only with op=enable`);
  const options = op === 'enable' ? parseOptions(query) : null;
  await kv.cluster.setBackup(options, { timeoutMs: requestTimeoutMs(query), signal });
  return jsonResponse(200, { ok: true });
}

function parseOptions(query: Query): BackupOptions {
  const target = Buffer.from(query.required('target')).toString();
  if (!isBackupTargetText(target)) throw badRequest('parameter target must be a directory or an s3:// URL');
  const period = (name: string) => query.integer(name, BACKUP_PERIOD_MS_MIN, Number.MAX_SAFE_INTEGER);
  return { target, fullEveryMs: period('fullEveryMs'), retentionMs: period('retentionMs') };
}
