// Changes eraft's modules as the measuring process loads them. See "Customization Hooks" in the documentation of
// node:module.
import type { LoadHook, ResolveHook } from 'node:module';

const PRODUCT = new URL('../../../ts/', import.meta.url).href;

/** Replaces the real timers, which an embedded store's client would otherwise use. */
export const resolve: ResolveHook = async (specifier, context, nextResolve) => {
  const resolved = await nextResolve(specifier, context);
  if (resolved.url !== `${PRODUCT}base/timers.js`) return resolved;
  return { ...resolved, url: new URL('virtual-timers.js', import.meta.url).href };
};

/** Disables each call of `invariant`, so that neither the call nor the evaluation of its arguments is counted. */
export const load: LoadHook = async (url, context, nextLoad) => {
  const loaded = await nextLoad(url, context);
  if (!url.startsWith(PRODUCT)) return loaded;
  return { ...loaded, source: String(loaded.source).replaceAll(/(?<![\w.#]|function )invariant\(/g, 'false && $&') };
};
