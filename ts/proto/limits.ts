// The limits that several codecs share. Those that users see are in ts/base/limits.ts.

/** The members of one group. All members and their addresses must fit in a snapshot header (`CONF_BYTES_MAX`). */
export const MEMBERS_MAX = 128;

/** The most bytes of UTF-8 for one UTF-16 code unit. It converts between limits on a string's length and its size. */
export const UTF8_BYTES_PER_UNIT_MAX = 3;
