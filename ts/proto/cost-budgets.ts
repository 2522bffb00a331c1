// The cluster's setting for the work that one Redis request may do (native/core/src/store/apply/cost.rs).
import { formatBytes } from '../base/format.js';
import { MiB } from '../base/limits.js';
import { hasFields, isOptional } from './json-validators.js';

/** The limits on the work of one Redis command, script or transaction. The unit is the cost of copying one byte. */
export interface CostBudgets {
  /** For administrators, and for all clients if access control is off. */
  readonly unrestricted: number;
  /** For all other users. It never exceeds `unrestricted`. */
  readonly restricted: number;
}

export const DEFAULT_COST_BUDGETS: CostBudgets = { unrestricted: 1024 * MiB, restricted: 64 * MiB };
/** Enough to write the largest element of a collection. */
export const COST_BUDGET_MIN = 16 * MiB;
/** A request blocks its shard while it runs, and this much work already exceeds a client's default timeout. */
export const COST_BUDGET_MAX = 4096 * MiB;

function isCostBudget(bytes: unknown): boolean {
  return typeof bytes === 'number' && Number.isInteger(bytes) && bytes >= COST_BUDGET_MIN && bytes <= COST_BUDGET_MAX;
}

export const isCostBudgetOverrides = hasFields({
  unrestricted: isOptional(isCostBudget),
  restricted: isOptional(isCostBudget),
});

/** Returns only `unrestricted` and `restricted`, and omits either if it is not a number. */
export function pickCostBudgets({
  unrestricted,
  restricted,
}: { readonly [Name in keyof CostBudgets]?: unknown }): Partial<CostBudgets> {
  return {
    ...(typeof unrestricted === 'number' && { unrestricted }),
    ...(typeof restricted === 'number' && { restricted }),
  };
}

/** Fills in the defaults, and rounds down to whole MiB, the unit of a log entry's budgets. */
export function effectiveCostBudgets(overrides: Partial<CostBudgets> | undefined): CostBudgets {
  if (overrides === undefined) return DEFAULT_COST_BUDGETS;
  const { unrestricted = DEFAULT_COST_BUDGETS.unrestricted, restricted = DEFAULT_COST_BUDGETS.restricted } = overrides;
  const round = (bytes: number): number => bytes - (bytes % MiB);
  return { unrestricted: round(unrestricted), restricted: round(Math.min(restricted, unrestricted)) };
}

export function formatCostBudgets({ unrestricted, restricted }: CostBudgets): string {
  return `cost budget: ${formatBytes(unrestricted)}, and ${formatBytes(restricted)} for restricted users`;
}
