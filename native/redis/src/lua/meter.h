// Makes the Lua interpreter count its own work. build.rs includes this header before each of Lua's
// C files.
//
// Counting VM instructions is not enough: a single one can follow a long hash chain, copy thousands
// of arguments or format a hundred numbers. But all slow work happens in loops or in the C library.
// So this header adds a cost to every loop iteration and to the library calls below. The total
// depends only on the source code, not on the compiler. Costs use the unit of the script's budget
// (`KeyAccess::charge`), which is roughly the work of copying one byte.

// Include the system headers first, so that the macros below do not affect them.
#include <ctype.h>
#include <fenv.h>
#include <locale.h>
#include <math.h>
#include <setjmp.h>
#include <stdbool.h>
#include <stdint.h>
#include <stdio.h>
#include <stdlib.h>
#include <string.h>
#ifdef __APPLE__
#include <xlocale.h>
#endif

#include "portable.h"

// The costs of a loop iteration, a slow library call and a printed character; and how much cost may
// accumulate in `eraft_meter_pending` before it is charged.
enum { METER_ITERATION = 4, METER_SLOW_CALL = 64, METER_DIGIT = 8, METER_PENDING_MAX = 4096 };

extern __attribute__((visibility("hidden"))) _Thread_local size_t eraft_meter_pending;
// Charges the pending cost to the script's budget. Does not return if the script must be aborted.
void eraft_meter_settle(void);

static inline void meter(size_t cost) {
  if (__builtin_expect((eraft_meter_pending += cost) > METER_PENDING_MAX, 0)) eraft_meter_settle();
}

static inline size_t meter_bytes(size_t bytes) {
  meter(bytes / 4);
  return bytes;
}

static inline const char *meter_text(const char *text) {
  meter_bytes(strlen(text));
  return text;
}

// Counts the cost of parsing `text` as a number.
static inline const char *meter_parsed(const char *text) {
  meter(METER_SLOW_CALL + strlen(text));
  return text;
}

static inline void meter_printed(int digits) { meter(METER_SLOW_CALL + METER_DIGIT * (size_t)digits); }

// Lua hashes only 32 bytes of a string, so similar strings, such as the jobs of one queue, collide
// and take quadratic time. This makes it hash up to 4,096, by resetting the variable `step` in the
// loop of `luaS_newlstr`, where `l` is the length. It applies only in lstring.c, which defines
// `lstring_c` as empty. The other loops of that file see these two unused variables instead.
__attribute__((unused)) static _Thread_local size_t step, l;
#define SET_HASH_STEP(file_marker) SET_HASH_STEP_IF_EMPTY(file_marker)
#define SET_HASH_STEP_IF_EMPTY(file_marker) SET_HASH_STEP_##file_marker
#define SET_HASH_STEP_ (step = l / 4096 + 1)
#define SET_HASH_STEP_lstring_c (void)0

// The `if ... else` runs the meter before each iteration, and leaves the loop's body as the `else`
// branch.
#define for(...) for (__VA_ARGS__) if (SET_HASH_STEP(lstring_c), meter(METER_ITERATION), false) {} else
#define while(...) while (meter(METER_ITERATION), (__VA_ARGS__))

// Some C libraries define these functions as macros.
#undef memcpy
#undef sprintf
#undef strchr
#define memcmp(a, b, bytes) memcmp(a, b, meter_bytes(bytes))
#define memcpy(to, from, bytes) memcpy(to, portable_bytes(from), meter_bytes(bytes))
#define strlen(text) meter_bytes(strlen(text))
#define strchr(text, byte) strchr(meter_text(text), byte)
#define strtod(text, end) strtod(meter_parsed(text), end)
#define strtoul(text, end, base) strtoul(meter_parsed(text), end, base)
#define sprintf(...) meter_printed(sprintf(__VA_ARGS__))
#define fmod(x, y) (meter(4 * METER_SLOW_CALL), portable_call(fmod, x, y))
