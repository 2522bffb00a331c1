export function withoutUndefined<T extends object>(values: T): Partial<T> {
  return Object.fromEntries(Object.entries(values).filter(([, value]) => value !== undefined)) as Partial<T>;
}

/** Deletes the matching keys from each map or set. */
export function deleteKeys<K>(matches: (key: K) => boolean, ...collections: (Map<K, unknown> | Set<K>)[]): void {
  for (const collection of collections) for (const key of collection.keys()) if (matches(key)) collection.delete(key);
}

/** Divides `items` into consecutive groups of at most `size`. */
export function groupsOf<T>(items: readonly T[], size: number): T[][] {
  return Array.from({ length: Math.ceil(items.length / size) }, (_, i) => items.slice(i * size, (i + 1) * size));
}

/**
 * Copies options that are read later, so that their caller may change them meanwhile. Only arrays and plain objects
 * are copied. The option `logger` is not, because a logger may keep state in its own fields.
 *
 * @param depth - The levels of objects to copy. The default covers the options and their sections, such as `tls`.
 */
export function copyOptions<T>(options: T, depth = 2): T {
  if (Array.isArray(options)) return [...options] as T;
  if (depth === 0 || options?.constructor?.name !== 'Object') return options;
  const properties = Object.getOwnPropertyDescriptors(options as Record<string, unknown>);
  for (const [name, property] of Object.entries(properties))
    if (name !== 'logger' && 'value' in property) property.value = copyOptions(property.value, depth - 1);
  return Object.create(Object.getPrototypeOf(options), properties);
}
