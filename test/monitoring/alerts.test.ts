// Tests the alert rules with promtool. prometheus.ts checks that a real cluster exports the series that the rules use.
import assert from 'node:assert/strict';
import { spawnSync } from 'node:child_process';
import { test } from 'node:test';
import { parse } from 'yaml';
import { checkOptions, isName, isOption, optionsIn } from '../support/documented-names.js';
import { ROOT, readText } from '../support/sources.js';

const CASES = 'test/monitoring/alerts.test.yml';

test('each alert fires when its condition holds, and not earlier', () => {
  const ran = spawnSync('promtool', ['test', 'rules', CASES], { cwd: ROOT, encoding: 'utf8' });
  assert.equal(ran.status, 0, `${ran.error ?? ran.stdout + ran.stderr}`);
});

test('each alert has a test case, and a remedy whose commands and options exist', () => {
  for (const { alert, labels, annotations } of parse(readText('deploy/prometheus/alerts.yml')).groups[0].rules) {
    assert.ok(readText(CASES).includes(`alertname="${alert}"`), alert);
    assert.match(labels.severity, /^(critical|warning)$/);
    assert.ok(annotations.summary && annotations.remedy, alert);
    for (const [, line] of annotations.remedy.matchAll(/`(eraft [^`]+)`/g)) {
      assert.ok(isName(line), line);
      checkOptions(line);
    }
    for (const option of optionsIn(annotations.remedy)) assert.ok(isOption(option), option);
  }
});
