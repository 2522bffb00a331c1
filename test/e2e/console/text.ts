import type { Locator } from 'playwright-core';

/** Waits for the element and returns its text. */
export async function textOf(element: Locator): Promise<string> {
  return (await element.textContent())?.trim() ?? '';
}
