import type {
  DeleteRequest,
  GetRequest,
  PageOutcome,
  PageRequest,
  PutRequest,
  ReadOutcome,
  RenewOutcome,
  RenewRequest,
  WriteOutcome,
} from "../core/coordinator/types.ts";

/**
 * What the client port serves: the coordinator of this node. Promises settle within the request's deadline.
 * They never reject for an expected failure: it is a value.
 */
export interface KeyValueService {
  put(request: PutRequest): Promise<WriteOutcome>;
  get(request: GetRequest): Promise<ReadOutcome>;
  delete(request: DeleteRequest): Promise<WriteOutcome>;
  renew(request: RenewRequest): Promise<RenewOutcome>;
  page(request: PageRequest): Promise<PageOutcome>;
}
