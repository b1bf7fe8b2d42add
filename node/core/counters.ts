/**
 * The value at which the counters begin that grow with every key, write or message. A busy node takes them past 2^32
 * within months. Only tests change it, to just below that, as Linux starts its tick counter shortly before it wraps.
 */
export const counterOrigin = { value: 0 };
