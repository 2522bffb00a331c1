// Helpers for testing the web console in a real Chromium, with checks that apply to every page load.
import assert from 'node:assert/strict';
import { execFileSync } from 'node:child_process';
import { after, before } from 'node:test';
import axe from 'axe-core';
import { type Browser, type BrowserContextOptions, chromium, type Locator, type Page } from 'playwright-core';

export function launchBrowser(): Promise<Browser> {
  const executablePath = execFileSync('sh', ['-c', 'command -v "$0"', process.env.CHROMIUM || 'chromium'])
    .toString()
    .trim();
  // Resolve evil.example to the local node, as an attacker's DNS server would in a DNS rebinding attack.
  return chromium.launch({
    executablePath,
    args: ['--host-resolver-rules=MAP evil.example 127.0.0.1', '--no-proxy-server', '--disable-gpu'],
  });
}

type VisitPage = (
  url: string,
  body: (page: Page) => Promise<void>,
  options?: BrowserContextOptions & { allowViolations?: boolean },
) => Promise<void>;

/**
 * Launches one browser for the tests of a file, and returns a function that opens a URL and runs `body` on the page.
 * Unless `allowViolations` is set, the visit fails if the page throws, violates its content security policy, or sends a
 * request to another origin.
 */
export function createPageVisitor(): VisitPage {
  let browser: Browser;
  before(async () => {
    browser = await launchBrowser();
  });
  after(() => browser.close());
  return async (url, body, { allowViolations = false, ...options } = {}) => {
    const page = await browser.newPage(options);
    const violations: string[] = [];
    page.on('pageerror', (error) => violations.push(String(error.stack)));
    // Chromium reports violations of the Content Security Policy and of Trusted Types as console messages.
    page.on('console', (message) => /Security Policy|Trusted/.test(message.text()) && violations.push(message.text()));
    page.on(
      'request',
      (request) => new URL(request.url()).origin === new URL(url).origin || violations.push(request.url()),
    );
    try {
      await page.goto(url);
      await body(page);
      if (!allowViolations) assert.deepEqual(violations, []);
    } catch (cause) {
      throw new Error(
        `the visit failed; page errors and text: ${JSON.stringify([...violations, await page.textContent('body')]).slice(0, 3_000)}`,
        {
          cause,
        },
      );
    } finally {
      await page.close();
    }
  };
}

export const waitForText = (scope: Page | Locator, text: string | RegExp): Promise<void> =>
  scope.getByText(text).first().waitFor();
export const button = (scope: Page | Locator, name: string): Locator =>
  scope.getByRole('button', { name, exact: true });
export const textbox = (page: Page, name: string): Locator => page.getByRole('textbox', { name, exact: true });

/** Clicks a button of the open dialog, and waits for the dialog to close. */
export async function confirmDialog(page: Page, name: string): Promise<void> {
  await button(page.getByRole('dialog'), name).click();
  await page.getByRole('dialog').waitFor({ state: 'detached' });
}

/** Asserts that the page meets WCAG AA (contrast, names and roles) and that no element scrolls horizontally. */
export async function assertAccessible(page: Page): Promise<void> {
  if (await page.evaluate('!window.axe')) await page.evaluate(axe.source);
  const findViolations = `axe.run({ runOnly: ['wcag2a', 'wcag2aa'], preload: false, resultTypes: ['violations'] })
    .then(({ violations }) => violations.map(({ nodes: [node] }) => node.html + node.failureSummary))`;
  assert.deepEqual(await page.evaluate(findViolations), []);
  // Checks the page, its dialogs and its cards. Charts are exempt because they clip their content.
  const countOverflowing = `[...document.querySelectorAll('html, dialog, .card:not(.chart)')].filter((e) => e.scrollWidth > e.clientWidth).length`;
  assert.equal(await page.evaluate(countOverflowing), 0);
}

/** Browser context options that emulate a phone. */
export const PHONE_CONTEXT = { viewport: { width: 375, height: 740 }, hasTouch: true, isMobile: true };
