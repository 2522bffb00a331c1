// Applications give keys the same *hash tag*, such as `{user:7}`, if they use them together. As in Redis Cluster, the
// tag reaches from a key's first `{` to the next `}`, and must not be empty.
const UP_TO_TAG = /^[^{]*(\{[^}]+\})/;

/** Returns the beginning of `key` up to the end of its hash tag, if it has one. */
export function hashTagPrefix(key: string): string | undefined {
  return UP_TO_TAG.exec(key)?.[0];
}

export function haveSameHashTag(a: string, b: string): boolean {
  const tag = UP_TO_TAG.exec(a)?.[1];
  return tag !== undefined && tag === UP_TO_TAG.exec(b)?.[1];
}
