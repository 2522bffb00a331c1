// A ledger as a state machine. It contains no replication logic: eraft applies the same commands in the same order on
// every node.
const decoder = new TextDecoder();

export class Ledger {
  /** The balance of each account, in cents. */
  balances = new Map();
  /** The total of all deposits, in cents. */
  deposited = 0;

  /** Applies JSON commands: `{ to, cents }` is a deposit, and `{ from, to, cents }` is a transfer. */
  apply(commands) {
    return commands.map((command) => this.#execute(parse(command)));
  }

  // An invalid command returns an error result. Throwing an exception would stop every node.
  #execute({ from, to, cents }) {
    if (typeof to !== 'string' || !Number.isSafeInteger(cents) || cents <= 0) return { ok: false, reason: 'malformed' };
    if (from === undefined) {
      if (!Number.isSafeInteger(this.deposited + cents)) return { ok: false, reason: 'too much' };
      this.deposited += cents;
    } else {
      if (this.query(from) < cents) return { ok: false, reason: 'not enough money' };
      this.balances.set(from, this.query(from) - cents);
    }
    this.balances.set(to, this.query(to) + cents);
    return { ok: true, balance: this.query(from ?? to) };
  }

  /** Returns the balance of an account. */
  query(account) {
    return this.balances.get(account) ?? 0;
  }

  /** Yields the state in small chunks, so that a large ledger is never held in one string. */
  *snapshot() {
    yield JSON.stringify({ deposited: this.deposited });
    for (const [account, cents] of this.balances) yield JSON.stringify({ account, cents });
  }

  async restore(chunks) {
    this.balances.clear();
    for await (const chunk of chunks) {
      const { deposited, account, cents } = JSON.parse(decoder.decode(chunk));
      if (account === undefined) this.deposited = deposited;
      else this.balances.set(account, cents);
    }
  }
}

function parse(command) {
  try {
    return JSON.parse(decoder.decode(command)) ?? {};
  } catch {
    return {};
  }
}
