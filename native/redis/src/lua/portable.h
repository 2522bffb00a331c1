// Replaces the parts of Lua whose results depend on the processor, the compiler or the C library.
// meter.h includes this header, after the system headers and before each of Lua's C files. meter.c
// fixes the locale and the floating-point environment, and format.rs replaces `string.format`.
//
// The C library still parses and prints finite numbers, and provides `floor`, `ceil`, `sqrt`,
// `fmod`, `modf`, `frexp` and `ldexp`. IEEE 754 defines these results exactly.

// Read Lua's configuration now, with the sections that only some of its files enable, so that the
// definitions below replace those in it.
#define LUA_CORE
#define loslib_c
#include "luaconf.h"
#undef LUA_CORE
#undef loslib_c

// The operator `^`. Implemented in library.rs.
double eraft_lua_pow(double base, double exponent);
#undef luai_numpow
#define luai_numpow(base, exponent) (meter(METER_SLOW_CALL), eraft_lua_pow(base, exponent))

// C leaves the conversion of a number that does not fit undefined. These conversions saturate, and
// turn NaN into 0.
static inline ptrdiff_t portable_integer(double number) {
  if (fabs(number) < 0x1p63) return (ptrdiff_t)number;
  return isnan(number) ? 0 : number < 0 ? PTRDIFF_MIN : PTRDIFF_MAX;
}
#undef lua_number2int
#undef lua_number2integer
#define lua_number2int(result, number) ((result) = (int)portable_integer(number))
#define lua_number2integer(result, number) ((result) = portable_integer(number))

// The sign and the payload of a NaN depend on the processor, so they are neither printed nor hashed.
// The hash decides which chain a table lookup walks, and thus what the lookup costs.
#undef lua_number2str
#define lua_number2str(text, number)                       \
  (isfinite(number) ? sprintf(text, LUA_NUMBER_FMT, number) \
                    : sprintf(text, "%s", isnan(number) ? "nan" : (number) < 0 ? "-inf" : "inf"))

static inline const void *portable_number_bytes(const void *number) {
  static const uint64_t canonical_nan = 0x7ff8000000000000;
  return isnan(*(const double *)number) ? &canonical_nan : number;
}
// Applied to the source of each `memcpy`. Lua copies from a `double *` only to hash a number.
#define portable_bytes(from) _Generic((from), double *: portable_number_bytes(from), default: (from))

// The compiler chooses the order in which arguments are evaluated, and so which of two invalid
// arguments an error message names.
#define portable_call(function, first, second) ({ double first_value = (first); function(first_value, second); })
#define ldexp(x, exponent) portable_call(ldexp, x, exponent)

// C leaves the exponent of an infinity or a NaN unspecified.
#define frexp(x, exponent) (*(exponent) = 0, frexp(x, exponent))

// Compare strings by their bytes, and use the same buffer size with every C library.
#define strcoll(a, b) strcmp(meter_text(a), b)
#undef BUFSIZ
#define BUFSIZ 8192
