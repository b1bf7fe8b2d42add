/**
 * The initial value of the counters that grow with every key, write or message. A busy node takes them past 2^32 within
 * months, so tests start them just below 2^32, as Linux starts its tick counter shortly before it wraps.
 */
export const counterOrigin = { value: 0 };
