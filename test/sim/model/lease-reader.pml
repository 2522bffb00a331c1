/*
 * Rules 8 to 11 of docs/internals/read-leases.md: one thread reads a key while another runs the holder's replica.
 * This model assumes what lease-protocol.pml checks: during the lease, only acknowledged entries commit.
 *
 * The key's value is a version, which each change increments. Expiry is its last change.
 */
#define ENTRIES 2
#define EXPIRED 99
#define LEASE_END 1 /* The leader's log time at the end of the lease. */

/* A LATE entry writes another key, but its log time is past the key's deadline. */
mtype = { PUT, SCRIPT, LOCK, LATE };
mtype kind[ENTRIES + 1];
byte versionAt[ENTRIES + 1];
byte appended, published, acked, committed, applied;

byte now, deadline;
bool hasLease = true;
byte pendingIndex;
byte horizon = LEASE_END;
byte visible; /* The latest version that a client of another replica can have seen. */

inline reveal(version) {
  visible = (version > visible -> version : visible)
}

/* The entry after a LOCK is the PUT that resolves it. */
inline append(entry, version) {
  appended < ENTRIES && (kind[appended] != LOCK || entry == PUT);
  kind[appended + 1] = entry; versionAt[appended + 1] = version; appended++
}

proctype Cluster() {
  do
  :: d_step { append(PUT, versionAt[appended] + 1) }
  :: d_step { append(SCRIPT, versionAt[appended] + 1) }
  :: d_step { append(LOCK, versionAt[appended]) }
  :: d_step { append(LATE, versionAt[appended]) }
  :: d_step { committed < (hasLease -> acked : appended); committed++; reveal(versionAt[committed]) }
  :: d_step { kind[committed] == LOCK; reveal(versionAt[committed] + 1) } /* Another group commits the transaction. */
  :: d_step { kind[committed] == LATE || now >= deadline; reveal(EXPIRED) }
  :: d_step { now <= LEASE_END; now++; hasLease = hasLease && now <= LEASE_END }
  od
}

inline publish() {
  published < appended;
  published++;
  if
  :: kind[published] == PUT || kind[published] == LOCK -> pendingIndex = published
#ifndef NO_RULE_8_UNNAMED
  :: kind[published] == SCRIPT -> pendingIndex = published
#endif
#ifndef NO_RULE_11_ENTRIES
  :: kind[published] == LATE -> horizon = deadline
#endif
  :: else
  fi
}

proctype Replica() {
  do
  :: d_step { publish() }
#ifdef NO_RULE_8
  :: d_step { acked < appended; acked++ }
#else
  :: d_step { acked < published; acked++ }
#endif
  :: d_step { applied < committed && applied < published; applied++ }
  :: hasLease = false
  od
}

/* Each statement is one step. A check that fails blocks the reader, which stands for a read on the leader. */
proctype Reader() {
  byte visibleAtStart, state;
  visibleAtStart = visible;
#ifndef NO_RULE_9_FIRST_CHECK
  hasLease;
#endif
#ifdef NO_RULE_9_ORDER
  state = applied;
  pendingIndex <= applied;
#else
  pendingIndex <= applied;
  state = applied;
#endif
#ifndef NO_RULE_10
  kind[state] != LOCK;
#endif
  deadline > horizon;
#ifndef NO_RULE_9_SECOND_CHECK
  hasLease;
#endif
  bool isStale = versionAt[state] < visibleAtStart;
  assert(!isStale)
}

init {
  atomic {
    if :: deadline = LEASE_END :: deadline = LEASE_END + 1 fi;
#ifdef NO_RULE_11_LEASE_END
    horizon = 0;
#endif
    run Cluster(); run Replica(); run Reader()
  }
}
