import { toLatin1 } from "../core/codec/bytes.ts";
import type {
  DeleteRequest,
  GetRequest,
  PageResult,
  PageRequest,
  PutRequest,
  RangeDeleteRequest,
  RangeDeleteResult,
  RangeRequest,
  RangeResult,
  ReadResult,
  RenewResult,
  RenewRequest,
  UpdateRequest,
  WriteResult,
} from "../core/coordinator/types.ts";
import { isRedisBucket } from "../core/ring/ring.ts";
import { toClientName } from "../core/version/item-name.ts";

/**
 * The coordinator's interface to the client listeners. Promises settle within the request's deadline.
 * Expected failures are returned as values, never as rejections.
 */
export interface KeyValueService {
  put(request: PutRequest): Promise<WriteResult>;
  get(request: GetRequest): Promise<ReadResult>;
  update(request: UpdateRequest): Promise<ReadResult>;
  delete(request: DeleteRequest): Promise<WriteResult>;
  renew(request: RenewRequest): Promise<RenewResult>;
  scanPage(request: PageRequest): Promise<PageResult>;
  readRange(request: RangeRequest): Promise<RangeResult>;
  deleteRange(request: RangeDeleteRequest): Promise<RangeDeleteResult>;
}

/**
 * Makes every put in a Redis database reach at least `minOwners()` owners, as the Redis listener's own do. A
 * GET or DEL reads only owners, so it would miss a value that fallback nodes had acknowledged.
 */
export function withRedisWriteQuorum(service: KeyValueService, minOwners: () => number): KeyValueService {
  const withQuorum = (request: PutRequest): PutRequest => {
    if (!isRedisBucket(toLatin1(toClientName(request).bucket))) return request;
    return {
      ...request,
      options: { ...request.options, pw: Math.max(request.options.pw ?? 0, minOwners()) },
    };
  };
  return {
    put: (request) => service.put(withQuorum(request)),
    update: (request) => service.update(request),
    get: (request) => service.get(request),
    delete: (request) => service.delete(request),
    renew: (request) => service.renew(request),
    scanPage: (request) => service.scanPage(request),
    readRange: (request) => service.readRange(request),
    deleteRange: (request) => service.deleteRange(request),
  };
}
