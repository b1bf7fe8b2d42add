/**
 * All who ask a node for the whole cluster share one look, for this long. So a hundred browsers cost the
 * cluster as much as one.
 */
export function sharedLookMs(nodes: number): number {
  return nodes > 100 ? 5_000 : 1_000;
}
