import { listItems } from '../../proto/byte-lists.js';
import { COMMAND, COMMAND_FLAG, type DecodedCommand } from '../../proto/command-batch.js';
import { redisCommandSpec } from '../proto/commands.js';

/**
 * Implements `KvFeatures.checksOwnGrowth`. Returns true for a Redis request that may be proposed while the disks are
 * full, because none of its commands is known to add data. That includes scripts and SORT (`hasUndeclaredKeys`): only
 * their execution shows what they write, so the state machine checks their growth.
 */
export function checksOwnGrowth({ kind, flags, value }: DecodedCommand): boolean {
  if (kind !== COMMAND.redis) return false;
  // The commands follow an ACL scope of two items and a preamble, if the flags announce them.
  let itemsToSkip = (flags & COMMAND_FLAG.aclScoped ? 2 : 0) + (flags & COMMAND_FLAG.preamble ? 1 : 0);
  for (const words of listItems(value)) {
    if (itemsToSkip-- > 0) continue;
    const [name, subcommand = new Uint8Array()] = listItems(words);
    const spec = name && redisCommandSpec([name, subcommand]);
    if (!(spec?.isReadOnly || spec?.addsNothing || spec?.hasUndeclaredKeys)) return false;
  }
  return true;
}
