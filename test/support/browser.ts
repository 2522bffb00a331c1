// Helpers for testing the web console in a real Chromium, with checks that apply to every page load.
import assert from 'node:assert/strict';
import { execFileSync } from 'node:child_process';
import { after, before } from 'node:test';
import axe from 'axe-core';
import { type Browser, type BrowserContextOptions, chromium, type Locator, type Page } from 'playwright-core';

export function launch(): Promise<Browser> {
  const executablePath = execFileSync('sh', ['-c', 'command -v "$0"', process.env.CHROMIUM || 'chromium'])
    .toString()
    .trim();
  // Resolve evil.example to the local node, as an attacker's DNS server would in a DNS rebinding attack.
  return chromium.launch({
    executablePath,
    args: ['--host-resolver-rules=MAP evil.example 127.0.0.1', '--no-proxy-server', '--disable-gpu'],
  });
}

type Visit = (
  url: string,
  body: (page: Page) => Promise<void>,
  options?: BrowserContextOptions & { isHostile?: boolean },
) => Promise<void>;

/**
 * Launches one browser for the tests of a file, and returns a function that opens a URL and runs `body` on the page.
 * Unless `allowViolations` is set, the visit fails if the page throws, violates its content security policy, or sends a
 * request to another origin.
 */
export function visitor(): Visit {
  let browser: Browser;
  before(async () => {
    browser = await launch();
  });
  after(() => browser.close());
  return async (url, body, { isHostile = false, ...options } = {}) => {
    const page = await browser.newPage(options);
    const wrong: string[] = [];
    page.on('pageerror', (error) => wrong.push(String(error.stack)));
    page.on('console', (message) => /Security Policy|Trusted/.test(message.text()) && wrong.push(message.text()));
    page.on('request', (request) => new URL(request.url()).origin === new URL(url).origin || wrong.push(request.url()));
    try {
      await page.goto(url);
      await body(page);
      if (!isHostile) assert.deepEqual(wrong, []);
    } catch (cause) {
      throw new Error(`the visit failed; page errors and text: ${JSON.stringify([...wrong, await page.textContent('body')]).slice(0, 3_000)}`, {
        cause,
      });
    } finally {
      await page.close();
    }
  };
}

export const sees = (where: Page | Locator, text: string | RegExp): Promise<void> =>
  where.getByText(text).first().waitFor();
export const button = (where: Page | Locator, name: string): Locator =>
  where.getByRole('button', { name, exact: true });
export const field = (page: Page, name: string): Locator => page.getByRole('textbox', { name, exact: true });

/** Clicks a button of the open dialog, and waits for the dialog to close. */
export async function confirm(page: Page, name: string): Promise<void> {
  await button(page.getByRole('dialog'), name).click();
  await page.getByRole('dialog').waitFor({ state: 'detached' });
}

/** Asserts that the page meets WCAG AA (contrast, names and roles) and that no element scrolls horizontally. */
export async function assertAccessible(page: Page): Promise<void> {
  if (await page.evaluate('!window.axe')) await page.evaluate(axe.source);
  const run = `axe.run({ runOnly: ['wcag2a', 'wcag2aa'], preload: false, resultTypes: ['violations'] })
    .then(({ violations }) => violations.map(({ nodes: [node] }) => node.html + node.failureSummary))`;
  assert.deepEqual(await page.evaluate(run), []);
  const wide = `[...document.querySelectorAll('html, dialog, .card:not(.chart)')].filter((e) => e.scrollWidth > e.clientWidth).length`;
  assert.equal(await page.evaluate(wide), 0);
}

export const PHONE = { viewport: { width: 375, height: 740 }, hasTouch: true, isMobile: true };
