// A ledger as a state machine. It knows nothing of replication: eraft gives each replica the same commands in the same order.
const text = new TextDecoder();

export class Ledger {
  /** Account to cents. */
  balances = new Map();
  /** All that was ever deposited. */
  deposited = 0;

  /** A command is JSON: `{ to, cents }` deposits, `{ from, to, cents }` transfers. */
  apply(commands) {
    return commands.map((command) => this.#book(parse(command)));
  }

  // What is wrong with a command is a result. An exception would stop every replica.
  #book({ from, to, cents }) {
    if (typeof to !== 'string' || !Number.isSafeInteger(cents) || cents <= 0) return { ok: false, why: 'malformed' };
    if (from === undefined) {
      if (!Number.isSafeInteger(this.deposited + cents)) return { ok: false, why: 'too much' };
      this.deposited += cents;
    } else {
      if (this.query(from) < cents) return { ok: false, why: 'not enough money' };
      this.balances.set(from, this.query(from) - cents);
    }
    this.balances.set(to, this.query(to) + cents);
    return { ok: true, balance: this.query(from ?? to) };
  }

  /** The balance of an account. */
  query(account) {
    return this.balances.get(account) ?? 0;
  }

  /** Piece by piece, so that a large ledger is never one large string. */
  *snapshot() {
    yield JSON.stringify({ deposited: this.deposited });
    for (const [account, cents] of this.balances) yield JSON.stringify({ account, cents });
  }

  async restore(pieces) {
    this.balances.clear();
    for await (const piece of pieces) {
      const { deposited, account, cents } = JSON.parse(text.decode(piece));
      if (account === undefined) this.deposited = deposited;
      else this.balances.set(account, cents);
    }
  }
}

function parse(command) {
  try {
    return JSON.parse(text.decode(command)) ?? {};
  } catch {
    return {};
  }
}
