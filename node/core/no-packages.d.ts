// tsconfig.json maps every package except TypeBox, which is pure, to this empty module. Otherwise importing a
// package could bring in the types of Node.js, and timers and Buffer would compile in the core.
export type NoPackagesInCore = never;
