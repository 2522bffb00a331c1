export function withoutUndefined<T extends object>(values: T): Partial<T> {
  return Object.fromEntries(Object.entries(values).filter(([, value]) => value !== undefined)) as Partial<T>;
}

/** Deletes the matching keys from each map or set. */
export function deleteKeys<K>(matches: (key: K) => boolean, ...collections: (Map<K, unknown> | Set<K>)[]): void {
  for (const collection of collections) for (const key of collection.keys()) if (matches(key)) collection.delete(key);
}
