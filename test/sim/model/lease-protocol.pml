/*
 * Rules 1 to 7 and 12 of docs/internals/read-leases.md, over an abstraction of Raft. That page states the bounds.
 *
 * One replica requests leases. Further holders would only delay more commits. Replica 0 leads term 0, and keeps
 * running after any replica has won term 1. Every step is optional, which stands for pauses and for lost messages.
 *
 * -DNO_<NAME> switches off a rule or a part of it:  spin -DNO_RULE_4 -run -E lease-protocol.pml
 */

/* In one tick, the holder's clock advances by HOLDER_TICK and all others by TICK. A faster holder only reads less. */
#define TICK 10
#ifndef HOLDER_TICK
#define HOLDER_TICK 8
#endif
#define SHORT_D 10
#define LONG_D 20

/*
 * An entry is a bit, and a log is a set of entries. Term 0 can append the entries 1 and 2, and term 1 its no-op and the
 * entry 8. Of two logs, the greater number is thus the more up-to-date. Each write has a key of its own.
 */
#define NO_OP 4
#define firstEntry(t) (t == 0 -> 1 : NO_OP)
#define lastEntry(t) (t == 0 -> 2 : 8)
#define contains(set, subset) (((set) & (subset)) == (subset))
#define upTo(entries, entry) ((entries) & (2 * (entry) - 1))

/* A set of replicas is also a set of bits. */
#define ALL 7
#define only(r) (1 << (r))
#define size(set) (((set) & 1) + ((set) >> 1 & 1) + ((set) >> 2 & 1))
#define isQuorum(set, entries) (2 * size((set) & members(entries)) > size(members(entries)))

#define max(a, b) ((a) > (b) -> (a) : (b))
#define minus(a, b) ((a) > (b) -> (a) - (b) : 0)

/* Raft */
byte holder;
bit term[3];
byte log[3];

typedef Leader {
  byte id;
  bool isActive;
  byte entries;
  byte commit;
  byte acked[3]; /* Acknowledgements that were sent. The leader acts on them at any later time, or never. */
  byte grantLeft /* How long commits still wait for the holder (rule 3). */
}
Leader leader[2];
byte electionWaitLeft; /* Rule 5 */
#define committed (leader[0].commit | leader[1].commit)
#define hasCommittedInTerm(t) (t == 0 || leader[t].commit & NO_OP)

/* At most one entry is a configuration. It takes effect when it is appended. */
byte configEntry, oldD, newD, newMembers;
#define members(entries) ((entries) & configEntry -> newMembers : ALL)
#define duration(entries) ((entries) & configEntry -> newD : oldD)

/* The holder */
bool isRequesting;
byte requestAge;
byte leaseLeft;

/* The network holds one request or its grant, and one return. */
mtype = { REQUESTED, CONFIRMING, GRANTED };
mtype phase;
bit requestTerm;
byte confirmedBy;
byte grantEntries, grantD;
bool isReturning;

inline dropMessage() {
  phase = 0; requestTerm = 0; confirmedBy = 0; grantEntries = 0; grantD = 0
}

inline forgetRequest() {
  isRequesting = false; requestAge = 0;
#ifndef NO_RULE_2_MATCH
  dropMessage() /* Its grant would be ignored, and could only delay commits. */
#endif
}

inline endLease(r) {
  if
  :: r == holder ->
    leaseLeft = 0;
#ifndef NO_CANCEL_REQUEST
    forgetRequest()
#endif
  :: else
  fi
}

inline tick() {
  leader[0].grantLeft = minus(leader[0].grantLeft, TICK);
  leader[1].grantLeft = minus(leader[1].grantLeft, TICK);
  electionWaitLeft = minus(electionWaitLeft, TICK);
  leaseLeft = minus(leaseLeft, HOLDER_TICK);
#ifndef NO_RULE_2_FROM_REQUEST
  requestAge = (isRequesting && requestAge < LONG_D * 8 / 10 -> requestAge + HOLDER_TICK : requestAge)
#endif
}

/* Raft's steps. The first statement of a step is its precondition. */

inline stepDown(t, r) {
  if
  :: leader[t].isActive && leader[t].id == r ->
    leader[t].isActive = false; leader[t].grantLeft = 0;
    leader[t].acked[0] = 0; leader[t].acked[1] = 0; leader[t].acked[2] = 0
  :: else
  fi
}

/* The replica votes or responds in term 1. */
inline enterNewTerm(r) {
  term[r] == 0;
  term[r] = 1;
  stepDown(0, r);
#ifndef NO_RULE_6
  endLease(r)
#endif
}

/* The term and the log are durable. Leases, grants and leadership are not. */
inline restart(r) {
  stepDown(0, r); stepDown(1, r); endLease(r)
}

#define vote(v, r) (term[v] == 1 && log[v] <= log[r] -> only(v) : 0)

/* The winner knows which of its entries are committed. Knowing less would only make it wait longer. */
inline winElection(r) {
  !leader[1].entries && term[r] == 1 && isQuorum(vote(0, r) | vote(1, r) | vote(2, r), log[r]);
  log[r] = log[r] | NO_OP;
  leader[1].id = r; leader[1].isActive = true; leader[1].entries = log[r]; leader[1].acked[r] = log[r];
  leader[1].commit = leader[0].commit;
#if defined(NO_RULE_5_MEMBERS)
  electionWaitLeft = (members(log[r]) & only(holder) -> LONG_D : 0)
#elif defined(NO_RULE_5_LONGEST)
  electionWaitLeft = duration(log[r])
#elif !defined(NO_RULE_5)
  electionWaitLeft = (members(committed) & only(holder) -> max(duration(committed), duration(log[r])) : 0)
#endif
}

inline acknowledge(t, r, received) {
#ifndef NO_RULE_7_END
  if
  :: received & ~log[r] & configEntry -> endLease(r)
  :: else
  fi;
#endif
  log[r] = received;
  leader[t].acked[r] = (leader[t].isActive -> log[r] : 0)
}

#define canAppend(t) (leader[t].isActive && !(leader[t].entries & lastEntry(t)))
#define nextEntry(t) (leader[t].entries & firstEntry(t) -> lastEntry(t) : firstEntry(t))

inline append(t) {
  canAppend(t);
  leader[t].entries = leader[t].entries | nextEntry(t);
  acknowledge(t, leader[t].id, leader[t].entries)
}

inline appendConfig(t, replicas, d) {
#ifdef ONLY_CONFIG
  replicas == ONLY_CONFIG &&
#endif
  canAppend(t) && !configEntry && hasCommittedInTerm(t);
  configEntry = nextEntry(t); newMembers = replicas; newD = d;
  append(t)
}

/* Entries can arrive after their leader has stopped. They replace a conflicting suffix. */
inline receive(t, r, entry) {
  term[r] == t && leader[t].entries & ~log[r] & entry;
  acknowledge(t, r, upTo(leader[t].entries, entry))
}

#define ack(t, r, entry) (leader[t].acked[r] & entry -> only(r) : 0)
#define awaitsOldLease(t) (t == 1 && electionWaitLeft > 0 && term[holder] == 0)
#if defined(NO_RULE_3)
#define isHolder(t) false
#elif defined(NO_RULE_3_REMOVED)
#define isHolder(t) (leader[t].grantLeft > 0 && members(leader[t].entries) & only(holder))
#else
#define isHolder(t) (leader[t].grantLeft > 0)
#endif

inline commitUpTo(t, entry) {
  leader[t].isActive && !(leader[t].commit & entry) &&
    isQuorum(ack(t, 0, entry) | ack(t, 1, entry) | ack(t, 2, entry), leader[t].entries) &&
    (!isHolder(t) || ack(t, holder, entry)) && !awaitsOldLease(t);
  leader[t].commit = upTo(leader[t].entries, entry)
}

/* The lease protocol's steps */

inline request() {
  dropMessage();
  isRequesting = true; requestAge = 0; phase = REQUESTED; requestTerm = term[holder]
}

/* The new request is lost, and the previous one or its grant is still on its way. */
inline requestAgain() {
  phase != 0;
  forgetRequest();
  isRequesting = (phase != 0)
}

inline startRound(t) {
  phase == REQUESTED && requestTerm == t && leader[t].isActive && hasCommittedInTerm(t);
  phase = CONFIRMING;
#ifdef NO_RULE_1
  confirmedBy = ALL
#else
  /* Terms only grow, so a replica that would confirm later also confirms now. The responses arrive in grant(). */
  confirmedBy = (term[0] <= t) | (term[1] <= t) << 1 | (term[2] <= t) << 2
#endif
}

inline grant(t) {
  phase == CONFIRMING && requestTerm == t && leader[t].isActive &&
#ifndef NO_RULE_7_MEMBERS
    members(leader[t].entries) & only(holder) &&
#endif
#ifndef NO_RULE_7_COMMITTED
    contains(leader[t].commit, leader[t].entries & configEntry) &&
#endif
    isQuorum(confirmedBy, leader[t].entries);
  phase = GRANTED; confirmedBy = 0; grantEntries = leader[t].entries; grantD = duration(grantEntries);
  leader[t].grantLeft = max(leader[t].grantLeft, grantD);
#ifndef NO_RULE_12_MATCH
  isReturning = false /* The leader ignores the return of an earlier grant. */
#endif
}

/* Until a renewal is usable, the previous lease keeps its own end. */
inline useGrant() {
  phase == GRANTED && isRequesting &&
#ifndef NO_RULE_4
    contains(log[holder], grantEntries) &&
#endif
    requestTerm == term[holder];
#ifdef NO_RULE_2_MARGIN
  leaseLeft = max(leaseLeft, minus(grantD, requestAge));
#else
  leaseLeft = max(leaseLeft, minus(grantD * 8 / 10, requestAge));
#endif
  forgetRequest(); dropMessage()
}

inline returnLease() {
  leaseLeft > 0;
  isReturning = true;
#ifndef NO_RULE_12
  endLease(holder)
#endif
}

inline receiveReturn(t) {
  isReturning;
  isReturning = false; leader[t].grantLeft = 0
}

/*
 * lease-reader.pml divides a read into its steps. An uncommitted no-op or configuration blocks all keys, except on a
 * leader, which reads at its commit index.
 */
#define KEYLESS (NO_OP | configEntry)
#define isLeader(r) (leader[term[r]].isActive && leader[term[r]].id == r)
#define isBlocked(r) (!isLeader(r) && log[r] & ~committed & KEYLESS)
bool isStale;

inline read() {
  leaseLeft > 0;
#ifdef INVARIANT
  assert(contains(log[holder], committed));
#endif
  isStale = !isBlocked(holder) && !contains(log[holder], committed & ~KEYLESS);
  assert(!isStale)
}

proctype Replica(byte me) {
  do
  :: d_step { enterNewTerm(me) }
  :: d_step { winElection(me) }
  :: d_step { receive(term[me], me, firstEntry(term[me])) }
  :: d_step { receive(term[me], me, lastEntry(term[me])) }
  :: d_step { restart(me) }
  od
}

proctype LeaderOf(bit own) {
  do
  :: d_step { append(own) }
  :: d_step { appendConfig(own, ALL, SHORT_D + LONG_D - oldD) }
  :: d_step { appendConfig(own, ALL - only(0), oldD) }
  :: d_step { appendConfig(own, ALL - only(1), oldD) }
  :: d_step { appendConfig(own, ALL - only(2), oldD) }
  :: d_step { commitUpTo(own, firstEntry(own)) }
  :: d_step { commitUpTo(own, lastEntry(own)) }
  :: d_step { startRound(own) }
  :: d_step { grant(own) }
  :: d_step { receiveReturn(own) }
  od
}

proctype Holder() {
  do
  :: d_step { read() }
  :: d_step { useGrant() }
  :: d_step { request() }
  :: d_step { requestAgain() }
  :: d_step { returnLease() }
  :: d_step { tick() }
  od
}

init {
  atomic {
    if :: holder = 1 :: holder = 0 fi; /* Replicas 1 and 2 are symmetric. */
    if :: oldD = LONG_D :: oldD = SHORT_D fi;
#ifdef ONLY_HOLDER
    holder = ONLY_HOLDER;
#endif
#ifdef ONLY_D
    oldD = ONLY_D;
#endif
    leader[0].isActive = true;
    run Replica(0); run Replica(1); run Replica(2); run LeaderOf(0); run LeaderOf(1); run Holder()
  }
}
