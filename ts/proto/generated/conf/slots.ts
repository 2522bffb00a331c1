// Generated from proto/conf.fbs by `npm run proto`. Do not edit it by hand.

export const MEMBER = { id: 0, directoryId: 1, role: 2, address: 3, isJoining: 4, decommission: 5, rebuild: 6 } as const;

export const REBUILD = { from: 0, archive: 1 } as const;

export const DECOMMISSION = { replacement: 0, isForced: 1 } as const;

export const SPLIT_LIMIT = { max: 0 } as const;

export const ORIGIN = { from: 0, cause: 1, limit: 2 } as const;

export const VERDICT = { checkedAtMs: 0, diverged: 1, isDisputed: 2, disputants: 3 } as const;

export const BACKUP = { target: 0, fullEveryMs: 1, retentionMs: 2 } as const;

export const CONF_STATE = { members: 0, nextId: 1, voters: 2, level: 3, levelSince: 4, isInherited: 5, splitSize: 6, splitLoad: 7, origin: 8, verdict: 9, readLeaseMs: 10, backup: 11, costBudget: 12, restrictedCostBudget: 13, firstSplitKey: 14 } as const;
