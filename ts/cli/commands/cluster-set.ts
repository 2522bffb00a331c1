// `eraft cluster set`: changes a setting of a running cluster.
import type { Client } from '../../client/client.js';
import { formatSplitLimits } from '../../doctor/shard-messages.js';
import { COST_BUDGET_MAX, COST_BUDGET_MIN, type CostBudgets, formatCostBudgets } from '../../proto/cost-budgets.js';
import { CLOCK_ASSUMPTION, formatReadLease, READ_LEASE_RANGE } from '../../proto/read-lease-setting.js';
import { isSplitLimit, SPLIT_LIMITS_MIN, type SplitLimits } from '../../proto/splitting.js';
import { runClusterChange } from '../cluster-change.js';
import type { CliCommand } from '../command.js';
import { bytes, integer, type OptionType, readLease } from '../config/option-types.js';
import { invalidValue } from '../exit.js';
import { type Io, write } from '../io.js';
import { Argument } from '../libraries/commander.js';
import { addClientFlags, type ChangeFlags, DEFAULT_TIMEOUT_MS, FORCE_FLAG } from './client-options.js';
import { oddCountArgument, typedArgument } from './number-options.js';
import { formatLayout } from './shard.js';

/**
 * Parses the value of a setting. The returned function applies it to the cluster, and resolves with the text to print.
 */
type SettingParser = (value: string, io: Io, force?: boolean) => (client: Client) => Promise<string>;

/** Returns the parser for a split limit. The value `off` removes the limit. */
function splitLimitSetting(
  dimension: keyof SplitLimits,
  optionType: OptionType<number>,
  advice: string,
): SettingParser {
  const parseLimit = (value: string): number => {
    const limit = typedArgument(`split-${dimension}`, value, optionType, advice);
    if (isSplitLimit(limit)) return limit;
    throw invalidValue(`split-${dimension}`, value, 'it is too large', advice);
  };
  return (value) => {
    const limits = { [dimension]: value === 'off' ? null : parseLimit(value) };
    return async ({ cluster }) => `${formatSplitLimits(await cluster.setSplitLimits(limits))}\n`;
  };
}

function costBudgetSetting(name: string, users: keyof CostBudgets): SettingParser {
  const advice = 'specify a size from 16MiB to 4GiB';
  return (value) => {
    const budget = typedArgument(name, value, bytes(COST_BUDGET_MIN), advice);
    if (budget > COST_BUDGET_MAX) throw invalidValue(name, value, 'it is too large', advice);
    return async ({ cluster }) => `${formatCostBudgets(await cluster.setCostBudgets({ [users]: budget }))}\n`;
  };
}

/** The cluster-wide settings, by their names in `eraft cluster set`. */
const SETTINGS = {
  replicas: (value, io, force) => {
    const count = oddCountArgument('replicas', value);
    return async ({ cluster }) => {
      const layout = await cluster.setReplicas(count, { force });
      await write(
        io.stderr,
        'eraft: shards are being rebalanced, except those that were placed manually; run eraft status to follow the progress\n',
      );
      return formatLayout(layout, /* isCurrent */ true);
    };
  },
  'split-size': splitLimitSetting('size', bytes(SPLIT_LIMITS_MIN.size), 'specify a size, such as 8GiB, or off'),
  'split-load': splitLimitSetting(
    'load',
    integer(SPLIT_LIMITS_MIN.load),
    'specify operations per second, such as 50000, or off',
  ),
  'cost-budget': costBudgetSetting('cost-budget', 'unrestricted'),
  'restricted-cost-budget': costBudgetSetting('restricted-cost-budget', 'restricted'),
  'read-lease-ms': (value, io) => {
    const ms = typedArgument('read-lease-ms', value, readLease) || null; // `off` is parsed as zero
    return async ({ cluster }) => {
      await cluster.setReadLease(ms);
      if (ms !== null) await write(io.stderr, `eraft: ${CLOCK_ASSUMPTION}\n`);
      return `${formatReadLease(ms)}\n`;
    };
  },
} satisfies Record<string, SettingParser>;

async function set(setting: keyof typeof SETTINGS, value: string, flags: ChangeFlags, io: Io): Promise<void> {
  const change = SETTINGS[setting](value, io, flags.force);
  await write(io.stdout, await runClusterChange(flags, io, change, DEFAULT_TIMEOUT_MS));
}

export const READ_LEASE_HELP = `duration of read leases, ${READ_LEASE_RANGE}, or off. ${CLOCK_ASSUMPTION}`;
const SETTINGS_HELP = `the setting to change. replicas: the number of replicas of each shard; split-size, split-load: the size in bytes, or the operations per second, above which a shard splits automatically, or off; cost-budget, restricted-cost-budget: the work in bytes that one Redis request of an administrator, or of another user, may do; read-lease-ms: the ${READ_LEASE_HELP}`;

export function addSetCommand(clusterCommand: CliCommand): void {
  addClientFlags(clusterCommand.command('set'))
    .addArgument(new Argument('<setting>', SETTINGS_HELP).choices(Object.keys(SETTINGS)))
    .argument('<value>')
    .option(...FORCE_FLAG)
    .description('change a setting of a running cluster')
    .run(set);
}
