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
 * The coordinator's interface to the client listeners. Promises settle within the request's deadline.
 * Expected failures are returned as values, never as rejections.
 */
export interface KeyValueService {
  put(request: PutRequest): Promise<WriteResult>;
  get(request: GetRequest): Promise<ReadResult>;
  delete(request: DeleteRequest): Promise<WriteResult>;
  renew(request: RenewRequest): Promise<RenewResult>;
  scanPage(request: PageRequest): Promise<PageResult>;
}
