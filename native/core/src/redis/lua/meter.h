// Stands in front of each C file of Lua (build.rs), and makes it count its own work.
//
// Counting instructions is not enough: one of them can walk a chain of colliding keys, copy thousands of arguments, or print a
// hundred numbers. But whatever takes long is a loop, or a call of the C library. So each round of each loop counts, and these calls.
// That follows from the source, not from the compiler. The unit is that of `Keys::spend`.

// First, so that their own loops stay as they are.
#include <ctype.h>
#include <math.h>
#include <setjmp.h>
#include <stdbool.h>
#include <stdio.h>
#include <stdlib.h>
#include <string.h>

enum { METER_ROUND = 4, METER_SLOW_CALL = 64, METER_DIGIT = 8, METER_OWED_MAX = 4096 };

extern __attribute__((visibility("hidden"))) _Thread_local size_t eraft_meter_owed;
// Does not return if the script is to end.
void eraft_meter_settle(void);

static inline void meter(size_t cost) {
  if (__builtin_expect((eraft_meter_owed += cost) > METER_OWED_MAX, 0)) eraft_meter_settle();
}

static inline size_t meter_bytes(size_t bytes) {
  meter(bytes / 4);
  return bytes;
}

static inline const char *meter_text(const char *text) {
  meter_bytes(strlen(text));
  return text;
}

static inline const char *meter_parsed(const char *text) {
  meter(METER_SLOW_CALL + strlen(text));
  return text;
}

static inline void meter_printed(int digits) { meter(METER_SLOW_CALL + METER_DIGIT * (size_t)digits); }

#define for(...) for (__VA_ARGS__) if (meter(METER_ROUND), false) {} else
#define while(...) while (meter(METER_ROUND), (__VA_ARGS__))

// Some C libraries have them as macros.
#undef memcpy
#undef sprintf
#undef strchr
#define memcmp(a, b, bytes) memcmp(a, b, meter_bytes(bytes))
#define memcpy(to, from, bytes) memcpy(to, from, meter_bytes(bytes))
#define strlen(text) meter_bytes(strlen(text))
#define strchr(text, byte) strchr(meter_text(text), byte)
#define strtod(text, end) strtod(meter_parsed(text), end)
#define strtoul(text, end, base) strtoul(meter_parsed(text), end, base)
#define sprintf(...) meter_printed(sprintf(__VA_ARGS__))
#define pow(x, y) (meter(METER_SLOW_CALL), pow(x, y))
#define fmod(x, y) (meter(4 * METER_SLOW_CALL), fmod(x, y))

// The same in each locale, and with each C library.
#define strcoll(a, b) strcmp(meter_text(a), b)
#undef BUFSIZ
#define BUFSIZ 8192
