/** Tests of Redis that eraft does not pass, by reason: parts of their names. docs/redis.md tells users of these differences. */
export const DIFFERENCES: Readonly<Record<string, readonly string[]>> = {};
