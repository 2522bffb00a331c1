export function requireAddon(): typeof import('./index.js');
export function requireBesideAddon(id: string): unknown;
