// Checks the machines that the nodes run on: disks, clocks, open-file limits and eraft versions.
import { amount, duration, named } from '../base/words.js';
import { type Check, type Finding, idsOf, type Patient } from './finding.js';
import { standingsOf } from './standing.js';

/** An fsync takes 1 to 2 ms on an SSD, and up to 10 ms on a cloud volume. */
const SYNC_MS_MAX = 25;
/** The minimum number of fsyncs needed to judge a disk's latency. */
const SYNCS_MIN = 10;
const STALLED_MS = 1_000;
/** Twice the default size limit of the log. */
const FREE_BYTES_MIN = 1024 ** 3;
const CLOCK_OFF_MS_MAX = 1_000;
/** A server accepts 4,096 WebSocket connections by default, and the store needs additional file descriptors. */
const FILES_MIN = 8_192;
/** Just below 75% of the limit, at which a server stops accepting connections. */
const FILES_SHARE_MAX = 0.7;

const MAKE_ROOM = 'Free some space, or enlarge the disk. `eraft snapshot` compacts the log. No restart is needed.';

export const disks: Check = function* ({ status, present, measured }) {
  const full = idsOf(present.filter(({ diskFull }) => diskFull === true));
  if (full.length > 0) {
    const stopsWrites = standingsOf(status).shards.some(({ nodes, missing, state }) => {
      return (
        state !== 'down' && 2 * nodes.filter((id) => full.includes(id) || missing.includes(id)).length >= nodes.length
      );
    });
    yield {
      code: 'disk-full',
      severity: stopsWrites ? 'critical' : 'warning',
      what: `the disk is full on ${named('node', full)}`,
      why: stopsWrites
        ? 'too few nodes have free space to form a quorum, so writes fail. Reads still work.'
        : 'the other nodes keep serving, but new writes have fewer copies.',
      remedy: MAKE_ROOM,
    };
  }
  for (const node of measured) if (!full.includes(node.id)) yield* ofDisk(node);
  const times = measured.filter(({ vitals }) => vitals.syncs > 0).map(({ vitals }) => vitals.syncMs);
  return times.length === 0 ? undefined : `slowest disk takes ${duration(Math.max(...times))} per fsync`;
};

function* ofDisk({ id, storeBytes = 0, vitals }: Patient['measured'][number]): Generator<Finding> {
  const { syncMs, syncs, syncPendingMs, disk } = vitals;
  if (syncPendingMs > STALLED_MS) {
    yield {
      code: 'disk-stalled',
      severity: 'critical',
      what: `the disk of node ${id} has been stalled for ${duration(syncPendingMs)}`,
      why: 'the node cannot acknowledge writes or be the leader until its pending fsync completes.',
      remedy: 'Check `dmesg` and `iostat -x 1` on that machine. If the disk is failing, replace the node.',
    };
  } else if (syncs >= SYNCS_MIN && syncMs > SYNC_MS_MAX) {
    yield {
      code: 'disk-slow',
      severity: 'warning',
      what: `the disk of node ${id} takes ${duration(syncMs)} per fsync`,
      why: 'every write waits for an fsync on a majority of the nodes. On an SSD, an fsync takes 1 to 2 ms.',
      remedy: 'Put `--data-dir` on a local SSD that no other busy program uses.',
    };
  }
  if (disk !== undefined && disk.freeBytes < Math.max(storeBytes, Math.min(FREE_BYTES_MIN, disk.bytes / 4))) {
    yield {
      code: 'disk-low',
      severity: 'warning',
      what: `node ${id} has only ${amount(disk.freeBytes)} of free disk space`,
      why: `the node needs space for its log, and at times for a second copy of its data (${amount(storeBytes)}).`,
      remedy: MAKE_ROOM,
    };
  }
}

export const clocks: Check = function* ({ measured }) {
  const offsets = measured.map(({ clockAheadMs = 0 }) => clockAheadMs).sort((a, b) => a - b);
  // Compare with the median, because the node that produced the status may itself have the wrong time.
  const median = offsets[(offsets.length - 1) >> 1];
  if (median === undefined) return undefined;
  for (const { id, clockAheadMs = 0 } of measured) {
    const off = clockAheadMs - median;
    if (Math.abs(off) <= CLOCK_OFF_MS_MAX) continue;
    yield {
      code: 'clock-off',
      severity: 'warning',
      what: `the clock of node ${id} is ${duration(Math.abs(off))} ${off > 0 ? 'ahead of' : 'behind'} the others`,
      why: 'your data is safe, but this clock is used for the validity of certificates and tokens and for absolute expiry times. Logs are also harder to compare.',
      remedy: 'Synchronize the clocks of all machines: `timedatectl set-ntp true`.',
    };
  }
  if (offsets.length === 1) return 'only one clock, nothing to compare';
  const spread = Math.max(...offsets) - Math.min(...offsets);
  return spread === 0 ? 'no difference measured' : `${duration(spread)} apart`;
};

export const files: Check = function* ({ measured }) {
  const known = measured.flatMap(({ id, vitals }) => (vitals.files === undefined ? [] : [{ id, ...vitals.files }]));
  const raise = (max: number): string => {
    const wanted = Math.max(65_536, 2 * max);
    return `Raise the limit, and restart the node: \`LimitNOFILE=${wanted}\` for systemd, \`--ulimit nofile=${wanted}\` for Docker.`;
  };
  for (const { id, open, max } of known) {
    if (open > max * FILES_SHARE_MAX) {
      yield {
        code: 'files-used-up',
        severity: 'warning',
        what: `node ${id} uses ${open} of its ${max} file descriptors`,
        why: 'new client connections are rejected when the node nears the limit.',
        remedy: `Look for clients that leak connections. ${raise(max)}`,
      };
    } else if (max < FILES_MIN) {
      yield {
        code: 'file-limit-low',
        severity: 'warning',
        what: `node ${id} has an open-file limit of only ${max}`,
        why: 'each connection and each store file needs a file descriptor.',
        remedy: raise(max),
      };
    }
  }
  const [fullest] = known.sort((a, b) => b.open / b.max - a.open / a.max);
  return fullest && `at most ${fullest.open} of ${fullest.max} open`;
};

export const versions: Check = function* ({ status: { featureLevel = 0 }, present }) {
  const all = [...new Set(present.flatMap(({ version }) => version ?? []))];
  if (all.length > 1) {
    const where = all.map(
      (one) => `${one} on ${named('node', idsOf(present.filter(({ version }) => version === one)))}`,
    );
    const next = Math.max(...present.map(({ featureLevelMax = 0 }) => featureLevelMax));
    const waits = next > featureLevel ? ` Feature level ${next} takes effect when all nodes support it.` : '';
    yield {
      code: 'versions-differ',
      severity: 'note',
      what: 'the nodes run different versions',
      why: `${where.join('; ')}.${waits}`,
      remedy: 'Finish the upgrade, one node at a time.',
    };
  }
  return all.length === 0 ? undefined : `${all.join(', ')}; feature level ${featureLevel}`;
};
