import { ByteReader, ByteWriter } from "../../core/codec/bytes.ts";

/**
 * Rewrites a WebAssembly module so that its host can stop it, like the fuel of Wasmtime. A *step* is a function call or
 * an iteration of a loop, so no code runs for long without one. The encodings are those of the WebAssembly Core
 * Specification 2.0, chapter 5.
 */

interface Metering {
  /** The size of the memory, which cannot grow. A multiple of 64 KiB. */
  readonly memoryBytes: number;
  /**
   * The index of an imported function of the type (i32) → i32. It is called when the exported global `fuel` has been
   * counted down to 0, and either returns the next amount or throws.
   */
  readonly refuelImport: number;
}

const SECTION = { memory: 5, global: 6, export: 7, code: 10 };
const [LOOP, IF, END, CALL, GLOBAL_GET, GLOBAL_SET] = [0x03, 0x04, 0x0b, 0x10, 0x23, 0x24];
const [I32_CONST, I32_EQZ, I32_SUB] = [0x41, 0x45, 0x6b];
const [NO_RESULT, I32, MUTABLE, HAS_MAXIMUM, GLOBAL_EXPORT] = [0x40, 0x7f, 1, 1, 3];
const HEADER_BYTES = 8;
const PAGE_BYTES = 64 * 1024;

/** The module must define one memory and fewer than 128 globals, and import neither. Throws on an unknown instruction. */
export function addMetering(module: Uint8Array, { memoryBytes, refuelImport }: Metering): Uint8Array {
  const input = new ByteReader(module);
  const output = new ByteWriter(2 * module.length).raw(input.raw(HEADER_BYTES));
  let fuel = 0;
  while (input.remaining > 0) {
    const id = input.u8();
    const section = new ByteReader(input.bytes(Infinity));
    const rewritten = new ByteWriter(section.remaining);
    if (id === SECTION.memory) {
      const pages = memoryBytes / PAGE_BYTES;
      rewritten.varint(1).u8(HAS_MAXIMUM).varint(pages).varint(pages);
    } else if (id === SECTION.global) {
      fuel = section.varint();
      rewritten.varint(fuel + 1).raw(section.raw(section.remaining));
      rewritten.raw(Uint8Array.of(I32, MUTABLE, I32_CONST, 0, END));
    } else if (id === SECTION.export) {
      rewritten.varint(section.varint() + 1).raw(section.raw(section.remaining));
      rewritten.text("fuel").u8(GLOBAL_EXPORT).varint(fuel);
    } else if (id === SECTION.code) {
      const refuel = [I32_CONST, 0, CALL, refuelImport, GLOBAL_SET, fuel];
      const decrement = [GLOBAL_GET, fuel, I32_CONST, 1, I32_SUB, GLOBAL_SET, fuel];
      const step = Uint8Array.of(GLOBAL_GET, fuel, I32_EQZ, IF, NO_RESULT, ...refuel, END, ...decrement);
      rewritten.varint(section.varint());
      while (section.remaining > 0) rewritten.bytes(meterFunction(section.bytes(Infinity), step));
    } else rewritten.raw(section.raw(section.remaining));
    output.u8(id).bytes(rewritten.finish());
  }
  return output.finish();
}

function meterFunction(body: Uint8Array, step: Uint8Array): Uint8Array {
  const reader = new ByteReader(body);
  const writer = new ByteWriter(2 * body.length);
  let copied = 0;
  const insertStep = (): void => {
    const offset = body.length - reader.remaining;
    writer.raw(body.subarray(copied, offset)).raw(step);
    copied = offset;
  };
  // Each group of local variables has a count and a type.
  skipIntegers(reader, 2 * reader.varint());
  insertStep();
  while (reader.remaining > 0) {
    const opcode = reader.u8();
    skipImmediates(opcode, reader);
    if (opcode === LOOP) insertStep();
  }
  return writer.raw(body.subarray(copied)).finish();
}

/** Ranges of opcodes, and how many integers follow them. */
const IMMEDIATES: readonly (readonly [first: number, last: number, integers: number])[] = [
  [0x20, 0x24, 1], // variables
  [0x45, 0xc4, 0], // arithmetic
  [0x28, 0x3e, 2], // loads and stores
  [0x3f, 0x42, 1], // memory.size, memory.grow, integer constants
  [0x00, 0x01, 0], // unreachable, nop
  [0x02, 0x04, 1], // block, loop, if
  [0x05, 0x05, 0], // else
  [0x0b, 0x0b, 0], // end
  [0x0c, 0x0d, 1], // br, br_if
  [0x0f, 0x0f, 0], // return
  [0x10, 0x10, 1], // call
  [0x11, 0x11, 2], // call_indirect
  [0x1a, 0x1b, 0], // drop, select
  [0xfc00, 0xfc07, 0], // saturating conversions
  [0xfc0a, 0xfc0a, 2], // memory.copy
  [0xfc0b, 0xfc0b, 1], // memory.fill
];
const [BR_TABLE, F32_CONST, F64_CONST, PREFIX] = [0x0e, 0x43, 0x44, 0xfc];

function skipImmediates(byte: number, reader: ByteReader): void {
  if (byte === BR_TABLE) return skipIntegers(reader, reader.varint() + 1);
  if (byte === F32_CONST || byte === F64_CONST) return void reader.raw(byte === F32_CONST ? 4 : 8);
  const opcode = byte === PREFIX ? (PREFIX << 8) + reader.varint() : byte;
  const found = IMMEDIATES.find((range) => opcode >= range[0] && opcode <= range[1]);
  if (found === undefined)
    throw new Error(`cannot meter the WebAssembly instruction 0x${opcode.toString(16)}`);
  skipIntegers(reader, found[2]);
}

function skipIntegers(reader: ByteReader, count: number): void {
  for (let i = 0; i < count; i++) while (reader.u8() >= 0x80);
}
