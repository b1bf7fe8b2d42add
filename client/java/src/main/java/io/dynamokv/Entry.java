package io.dynamokv;

import java.util.List;
import java.util.Optional;

/**
 * A key as a get has found it, or as a write has left it.
 *
 * @param siblings none if the key is missing, and several after concurrent writes
 * @param context covers exactly these siblings. A missing key has one too, but that of a document is empty.
 * @param etag identifies this state of the key, for {@link Option#ifMatch}. A missing key has one too.
 */
public record Entry(String bucket, String key, List<Value> siblings, String context, String etag) {
  public Entry {
    siblings = List.copyOf(siblings);
  }

  /**
   * The only value, or nothing if the key is missing.
   *
   * @throws DynamoException {@code siblings_unresolved} if there are several
   */
  public Optional<Value> value() {
    if (siblings.size() <= 1) return siblings.stream().findFirst();
    String message = "%s/%s has %d concurrent values; merge siblings(), and put the result with this entry";
    throw new DynamoException("siblings_unresolved", message.formatted(bucket, key, siblings.size()), null);
  }
}
