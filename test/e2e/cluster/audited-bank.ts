// Bank transfers that each write a receipt, so that any earlier state of the store can be checked exactly.
import assert from 'node:assert/strict';
import { setTimeout as delay } from 'node:timers/promises';
import type { Prng } from '../../../ts/simulation/prng.js';
import type { TextKeyValue } from '../../support/bank.js';

export const ACCOUNT_PREFIX = 'account/';
export const accountKey = (index: number): string => `${ACCOUNT_PREFIX}${String(index).padStart(2, '0')}`;
const ACCOUNTS = Array.from({ length: 100 }, (_, i) => accountKey(i));
const RECEIPT_PREFIX = 'receipt/';
const OPENING_BALANCE = 1_000;
const WORKERS = 4;
/** The pause after each transfer, which leaves CPU time for the nodes that are restarting. */
const PAUSE_MS = 10;

interface Transfer {
  readonly from: string;
  readonly to: string;
  readonly amount: number;
  readonly beganAtMs: number;
  /** Infinity until the transfer is acknowledged. */
  acknowledgedAtMs: number;
}

/** Two readings of the wall clock, between which the store had a certain state. */
export interface Instant {
  readonly startedAtMs: number;
  readonly timeMs: number;
}

export async function readPrefix(kv: TextKeyValue, prefix: string): Promise<Map<string, string>> {
  const entries = new Map<string, string>();
  for await (const { key, value } of kv.scan({ prefix })) entries.set(key, value);
  return entries;
}

export class AuditedBank {
  readonly #kv: TextKeyValue;
  readonly #prng: Prng;
  /** Every transfer that has begun, by the key of its receipt. */
  readonly #transfers = new Map<string, Transfer>();
  #isRunning = false;

  constructor(kv: TextKeyValue, prng: Prng) {
    this.#kv = kv;
    this.#prng = prng;
  }

  async openAccounts(): Promise<void> {
    await Promise.all(ACCOUNTS.map((key) => this.#kv.put(key, `${OPENING_BALANCE}`)));
  }

  /** Makes transfers for as long as `body` runs. No transfer may fail. */
  async transferDuring<T>(body: () => Promise<T>): Promise<T> {
    this.#isRunning = true;
    const workers = Promise.allSettled(
      Array.from({ length: WORKERS }, async () => {
        for (; this.#isRunning; await delay(PAUSE_MS)) await this.transfer();
      }),
    );
    const result = await body().finally(() => {
      this.#isRunning = false;
    });
    for (const worker of await workers) if (worker.status === 'rejected') throw worker.reason;
    return result;
  }

  async transfer(): Promise<void> {
    const [from = '', to = ''] = this.#prng.shuffled(ACCOUNTS);
    const amount = 1 + this.#prng.below(100);
    const receipt = `${RECEIPT_PREFIX}${this.#transfers.size}`;
    const transfer = { from, to, amount, beganAtMs: Date.now(), acknowledgedAtMs: Number.POSITIVE_INFINITY };
    this.#transfers.set(receipt, transfer);
    await this.#kv.transact([
      { increment: from, by: -amount },
      { increment: to, by: amount },
      { put: receipt, value: `${amount}` },
    ]);
    transfer.acknowledgedAtMs = Date.now();
  }

  /** Checks that `copy` has the receipts that the store had at one instant, and returns their transfers. */
  async auditReceipts(copy: TextKeyValue, { startedAtMs, timeMs }: Instant): Promise<Transfer[]> {
    const receipts = await readPrefix(copy, RECEIPT_PREFIX);
    const present = [...receipts.keys()].map((key) => this.#transfers.get(key) ?? assert.fail(`${key} is unknown`));
    // The instant cannot precede the beginning of any transfer that is present.
    const earliestMs = present.reduce((ms, { beganAtMs }) => Math.max(ms, beganAtMs), startedAtMs);
    assert.ok(earliestMs <= timeMs, `the state of ${timeMs} has a transfer that began at ${earliestMs}`);
    for (const [key, { acknowledgedAtMs, amount }] of this.#transfers)
      if (acknowledgedAtMs < earliestMs)
        assert.equal(receipts.get(key), `${amount}`, `the state of ${timeMs} lacks ${key} of ${acknowledgedAtMs}`);
    return present;
  }

  /** Checks the receipts, the total, and that each balance reflects exactly the transfers that have a receipt. */
  async audit(copy: TextKeyValue, instant: Instant): Promise<void> {
    const expected = new Map(ACCOUNTS.map((key) => [key, OPENING_BALANCE]));
    for (const { from, to, amount } of await this.auditReceipts(copy, instant)) {
      expected.set(from, (expected.get(from) ?? 0) - amount);
      expected.set(to, (expected.get(to) ?? 0) + amount);
    }
    const balances = new Map([...(await readPrefix(copy, ACCOUNT_PREFIX))].map(([key, value]) => [key, Number(value)]));
    assert.equal(
      [...balances.values()].reduce((a, b) => a + b, 0),
      ACCOUNTS.length * OPENING_BALANCE,
    );
    assert.deepEqual(balances, expected);
  }
}
