// Tests the Prometheus alert rules with promtool. test/e2e/docs/pages/prometheus.ts checks that a real cluster exports
// the series that the rules use.
//
// Needs: promtool
import assert from 'node:assert/strict';
import { spawnSync } from 'node:child_process';
import { test } from 'node:test';
import { parse } from 'yaml';
import { assertOptionsExist, isCommandSynopsis, isKnownOption, optionsIn } from '../../support/documented-names.js';
import { ROOT, readText } from '../../support/sources.js';

const CASES_FILE = 'test/e2e/monitoring/alerts.test.yml';
const RULES: {
  alert: string;
  labels: { severity: string };
  annotations: Record<'summary' | 'remedy' | 'runbook_url', string>;
}[] = parse(readText('deploy/prometheus/alerts.yml')).groups[0].rules;

test('each alert fires when its condition holds, and not earlier', () => {
  const result = spawnSync('promtool', ['test', 'rules', CASES_FILE], { cwd: ROOT, encoding: 'utf8' });
  assert.equal(result.status, 0, `${result.error ?? result.stdout + result.stderr}`);
});

test('each alert has a test case, and a remedy whose commands and options exist', () => {
  for (const { alert, labels, annotations } of RULES) {
    assert.ok(readText(CASES_FILE).includes(`alertname="${alert}"`), alert);
    assert.match(labels.severity, /^(critical|warning)$/);
    assert.ok(annotations.summary && annotations.remedy, alert);
    for (const [, line = ''] of annotations.remedy.matchAll(/`(eraft [^`]+)`/g)) {
      assert.ok(isCommandSynopsis(line), line);
      assertOptionsExist(line);
    }
    for (const option of optionsIn(annotations.remedy)) assert.ok(isKnownOption(option), option);
  }
});

test('each alert links to its own section of the runbook, which has no other sections', () => {
  const runbook = 'docs/how-to/operate/runbook.md';
  for (const { alert, annotations } of RULES)
    assert.equal(annotations.runbook_url, `${runbook}#${alert.toLowerCase()}`);
  assert.deepEqual(new Set(readText(runbook).match(/(?<=^### ).*/gm)), new Set(RULES.map(({ alert }) => alert)));
});
