import type {
  DeleteRequest,
  GetRequest,
  PageResult,
  PageRequest,
  PutRequest,
  ReadResult,
  RenewResult,
  RenewRequest,
  WriteResult,
} from "../core/coordinator/types.ts";

/**
 * What the client port serves: the coordinator of this node. Promises settle within the request's deadline.
 * They never reject for an expected failure: it is a value.
 */
export interface KeyValueService {
  put(request: PutRequest): Promise<WriteResult>;
  get(request: GetRequest): Promise<ReadResult>;
  delete(request: DeleteRequest): Promise<WriteResult>;
  renew(request: RenewRequest): Promise<RenewResult>;
  page(request: PageRequest): Promise<PageResult>;
}
