import { ByteReader, ByteWriter, MalformedBytes, varintBytes } from "./bytes.ts";

/**
 * How a value is written into a message and read from it. A message is declared once, out of the shapes
 * below. The declaration gives its type, its bytes, its size and its bounds:
 *
 *   const markShape = struct({ life: text(64), at: varint });
 *   type Mark = TypeOf<typeof markShape>; // { readonly life: string; readonly at: number }
 *
 * Fields follow each other in the order of the declaration, without names. What every request sends is
 * written by hand, because that is twice as fast.
 */
export interface Shape<T> {
  readonly write: (writer: ByteWriter, value: T) => void;
  /** Throws MalformedBytes. Byte strings are views of what is read. */
  readonly read: (reader: ByteReader) => T;
  /** Upper bound of the bytes that `write` adds. */
  readonly maxBytes: (value: T) => number;
}

interface AnyShape extends Omit<Shape<never>, "read"> {
  readonly read: (reader: ByteReader) => unknown;
}

/** The type of the values that a shape describes. */
export type TypeOf<S extends AnyShape> = ReturnType<S["read"]>;

/** The result can be transferred to another thread. */
export function encode<T>(shape: Shape<T>, value: T): Uint8Array {
  const writer = new ByteWriter(shape.maxBytes(value));
  shape.write(writer, value);
  return writer.finish();
}

/** Throws MalformedBytes, also if bytes remain. */
export function decode<T>(shape: Shape<T>, bytes: Uint8Array): T {
  const reader = new ByteReader(bytes);
  const value = shape.read(reader);
  reader.end();
  return value;
}

/** 0 … 2^53−1. */
export const varint: Shape<number> = {
  write: (writer, value) => writer.varint(value),
  read: (reader) => reader.varint(),
  maxBytes: () => 8,
};

export const bool: Shape<boolean> = {
  write: (writer, value) => writer.u8(value ? 1 : 0),
  read: (reader) => {
    const byte = reader.u8();
    if (byte > 1) throw new MalformedBytes(`${byte} is neither true nor false`);
    return byte === 1;
  },
  maxBytes: () => 1,
};

/** Exactly 16 bytes: an MD5, such as a position or a digest. */
export const md5: Shape<Uint8Array> = {
  write: (writer, value) => writer.raw(value),
  read: (reader) => reader.raw(16),
  maxBytes: () => 16,
};

export function byteString(most: number): Shape<Uint8Array> {
  return {
    write: (writer, value) => writer.bytes(value),
    read: (reader) => reader.bytes(most),
    maxBytes: (value) => 8 + value.length,
  };
}

/** `most`: bytes of UTF-8. With a type argument, the reader takes on trust that the text is of that type. */
export function text(most: number): Shape<string>;
export function text<T extends string>(most: number): Shape<T>;
export function text<T extends string>(most: number): Shape<T> {
  return {
    write: (writer, value) => writer.text(value),
    read: (reader) => reader.text(most) as T,
    maxBytes: (value) => 8 + 3 * value.length,
  };
}

/** A sentence for people. It is cut where it is too long. */
export const sentence: Shape<string> = {
  ...text(4_096),
  write: (writer, value) => writer.text(value.slice(0, 1_000)),
};

/** A value that takes no bytes, because it is always the same. */
export function literal<const T extends string | boolean | undefined>(value: T): Shape<T> {
  return { write: () => {}, read: () => value, maxBytes: () => 0 };
}

/** `most`: items. With Infinity, only the length of the message bounds them. */
export function list<T>(item: Shape<T>, most: number): Shape<readonly T[]> {
  return {
    write: (writer, values) => {
      writer.varint(values.length);
      for (const value of values) item.write(writer, value);
    },
    read: (reader) => {
      const count = reader.varint();
      if (count > most) throw new MalformedBytes(`a list of ${count} exceeds ${most}`);
      // Grows item by item, so that a wrong count takes no memory.
      const values: T[] = [];
      while (values.length < count) values.push(item.read(reader));
      return values;
    },
    maxBytes: (values) => values.reduce((sum, value) => sum + item.maxBytes(value), 8),
  };
}

type Fields = Readonly<Record<string, AnyShape>>;

export function struct<F extends Fields>(fields: F): Shape<{ readonly [K in keyof F]: TypeOf<F[K]> }> {
  const names: readonly (keyof F)[] = Object.keys(fields);
  const shapes = Object.values(fields) as unknown as readonly Shape<unknown>[];
  return {
    write: (writer, value) => {
      for (let i = 0; i < names.length; i++) shapes[i]!.write(writer, value[names[i]!]);
    },
    read: (reader) => {
      const value: Partial<Record<keyof F, unknown>> = {};
      for (let i = 0; i < names.length; i++) value[names[i]!] = shapes[i]!.read(reader);
      return value as { readonly [K in keyof F]: TypeOf<F[K]> };
    },
    maxBytes: (value) => names.reduce((sum, name, i) => sum + shapes[i]!.maxBytes(value[name]), 0),
  };
}

/** One of several shapes. `nameOf` chooses it. Its index is the first byte, so a new one comes last. */
export function oneOf<F extends Fields>(
  alternatives: F,
  nameOf: (value: TypeOf<F[keyof F]>) => keyof F,
): Shape<TypeOf<F[keyof F]>> {
  const names: readonly (keyof F)[] = Object.keys(alternatives);
  const shapes = Object.values(alternatives) as unknown as readonly Shape<unknown>[];
  return {
    write: (writer, value) => {
      const index = names.indexOf(nameOf(value));
      shapes[index]!.write(writer.u8(index), value);
    },
    read: (reader) => {
      const index = reader.u8();
      if (index >= names.length) throw new MalformedBytes(`${index} is not one of ${names.join(", ")}`);
      return shapes[index]!.read(reader) as TypeOf<F[keyof F]>;
    },
    maxBytes: (value) => 1 + shapes[names.indexOf(nameOf(value))]!.maxBytes(value),
  };
}

export function optional<T>(shape: Shape<T>): Shape<T | undefined> {
  return {
    write: (writer, value) => {
      writer.u8(value === undefined ? 0 : 1);
      if (value !== undefined) shape.write(writer, value);
    },
    read: (reader) => (bool.read(reader) ? shape.read(reader) : undefined),
    maxBytes: (value) => 1 + (value === undefined ? 0 : shape.maxBytes(value)),
  };
}

/** Refuses a value that was read and is not sound. `fault` says what is wrong with it. */
export function checked<T>(shape: Shape<T>, isSound: (value: T) => boolean, fault: string): Shape<T> {
  return {
    ...shape,
    read: (reader) => {
      const value = shape.read(reader);
      if (!isSound(value)) throw new MalformedBytes(fault);
      return value;
    },
  };
}

/** One commit in the life of a data.db. What was acknowledged at this point must stay there for ever. */
export interface StorePoint {
  /**
   * Which data.db: 16 hex digits. They are drawn when it is created, and again if it was found rolled back.
   */
  readonly storeId: string;
  /** Which process start on this data.db: 16 hex digits, drawn at each start. */
  readonly runId: string;
  /** Number of commits so far. */
  readonly sequence: number;
}

const MAX_ID_BYTES = 64;

/** Every acknowledgement contains one, so this is written by hand, and its size is exact. */
export const pointShape: Shape<StorePoint> = {
  write: (writer, { storeId, runId, sequence }) => writer.text(storeId).text(runId).varint(sequence),
  read: (reader) => ({
    storeId: reader.text(MAX_ID_BYTES),
    runId: reader.text(MAX_ID_BYTES),
    sequence: reader.varint(),
  }),
  // The ids are ASCII and shorter than 128 characters.
  maxBytes: ({ storeId, runId, sequence }) => 2 + storeId.length + runId.length + varintBytes(sequence),
};
