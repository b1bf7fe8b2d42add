package io.dynamokv;

import java.lang.System.Logger.Level;
import java.nio.file.Path;
import java.time.Duration;
import java.time.Instant;
import java.util.List;
import java.util.Map;
import java.util.Objects;
import java.util.Optional;
import java.util.function.Consumer;
import java.util.function.Function;
import java.util.function.Supplier;
import java.util.stream.Stream;
import okhttp3.OkHttpClient;

/**
 * The DynamoKV client. Create one, and share it among all threads.
 *
 * <pre>{@code
 * try (var db = DynamoClient.fromBinding()) {
 *   db.document("carts.doc", "ada").update(Operation.increment("milk", 2));
 * }
 * }</pre>
 *
 * <p>A call blocks until it has succeeded, or throws {@link DynamoException}. It is retried within its timeout, as
 * docs/clients.md describes, and interrupting its thread cancels it. Every call for a value takes the
 * options {@code timeout}, {@code r} and {@code pr}, and every write also {@code w} and {@code pw}.
 */
public final class DynamoClient implements AutoCloseable {
  private static final String READ = "timeout r pr";
  private static final String WRITE = READ + " w pw";
  private static final String STORE = WRITE + " ttl noExpiry maxAge";

  private final Caller caller;
  private final long timeoutMs;

  private DynamoClient(Builder builder) {
    boolean hasCa = builder.caFile != null;
    // A binding has a CA whether the application wants it or not, so it does not rule out a choice of plaintext.
    boolean allowsHttp = !hasCa || (builder.isCaFromBinding && builder.hasChosenPlaintext());
    boolean routing = builder.routing != null ? builder.routing : builder.bindingRoutes && builder.areEndpointsFromBinding;
    var settings =
        new Binding(Endpoints.parse(builder.endpoints, hasCa, allowsHttp), builder.caFile, builder.login, routing);
    caller = new Caller(settings, builder.maxConcurrency, builder.queueTimeoutMs, builder.usesStreams);
    timeoutMs = builder.timeoutMs;
  }

  /** Short for {@code builder().binding().build()}. */
  public static DynamoClient fromBinding() {
    return builder().binding().build();
  }

  public static Builder builder() {
    return new Builder();
  }

  /** Reads a key. A missing key is not an error, but an entry without values. It also takes {@code consistent}. */
  public Entry get(String bucket, String key, Option... options) {
    return key(bucket, key).get(Option.collect("get", READ + " consistent", options));
  }

  /**
   * Overwrites whatever the key has, unless {@code context}, {@code ifMatch} or {@code ifAbsent} is given. It also
   * takes {@code ttl}, {@code noExpiry} and {@code maxAge}. The default expiry is that of the bucket, and not the old
   * value's.
   *
   * @return the entry as written, which can be passed to the next put
   */
  public Entry put(String bucket, String key, Value value, Option... options) {
    Objects.requireNonNull(value, "value");
    return key(bucket, key).put(value, Option.collect("put", STORE + " context ifMatch ifAbsent", options));
  }

  /**
   * Replaces the values of the entry. Any that were written since then stay as siblings. It also takes {@code ttl},
   * {@code noExpiry} and {@code maxAge}.
   */
  public Entry put(Entry seen, Value value, Option... options) {
    Objects.requireNonNull(value, "value");
    var all = withContext(seen, Option.collect("put of an entry", STORE, options));
    return key(seen.bucket(), seen.key()).put(value, all);
  }

  /**
   * Deletes whatever the key has, unless {@code context} or {@code ifMatch} is given. A missing key is not an error.
   */
  public Entry delete(String bucket, String key, Option... options) {
    return key(bucket, key).delete(Option.collect("delete", WRITE + " context ifMatch", options));
  }

  /** Deletes the values of the entry. In a bucket of values, any that were written since then stay. */
  public Entry delete(Entry seen, Option... options) {
    var all = withContext(seen, Option.collect("delete of an entry", WRITE, options));
    return key(seen.bucket(), seen.key()).delete(all);
  }

  /**
   * Extends the life of a value by the option {@code ttl}, or by its bucket's TTL, up to its maximum age.
   *
   * @return the new expiry, or nothing if the value never expires
   * @throws DynamoException {@code key_not_found} if it has expired or was deleted, and {@code not_renewable} if it has
   *     reached its maximum age or has none
   */
  public Optional<Instant> renew(String bucket, String key, Option... options) {
    return key(bucket, key).renew(Option.collect("renew", WRITE + " ttl", options));
  }

  /**
   * Reads a key, and stores what the function makes of it. If that returns an empty Optional, the key stays as it is.
   * The value keeps its expiry and maximum age, unless {@code ttl}, {@code noExpiry} or {@code maxAge} is given.
   *
   * <p>If the key has changed meanwhile, the update starts over, so the function must have no side effects. With {@code
   * nonAtomic}, a concurrent write becomes a sibling instead, or competes by its time in a last-write-wins bucket. Only
   * then does it take quorums. The {@code timeout} is that of each request.
   *
   * @throws DynamoException {@code precondition_failed} if it has lost the race for the key 30 times
   * @throws IllegalArgumentException if the key is a document or a lease
   */
  public Entry update(String bucket, String key, Function<Entry, Optional<Value>> change, Option... options) {
    return Update.run(key(bucket, key), change, Option.collect("update", STORE + " nonAtomic", options));
  }

  /**
   * Returns a handle to a document, whose bucket's name must end in {@code .doc}. The options apply to all its calls,
   * and can also be {@code ttl}, {@code noExpiry}, {@code maxAge} and {@code ifExists}.
   */
  public Document document(String bucket, String key, Option... options) {
    Key target = key(bucket, key);
    if (!target.isDocument())
      throw new IllegalArgumentException("the bucket of a document must end in .doc: " + bucket);
    return new Document(target, Option.collect("document", STORE + " ifExists", options));
  }

  /** The same as the other {@code watch}, but it logs a warning for each error after which it tries again. */
  public Watch watch(String bucket, String key, Option... options) {
    var log = System.getLogger(Watch.class.getName());
    String message = "the watch of {0}/{1} may be out of date: {2}";
    return watch(bucket, key, error -> log.log(Level.WARNING, message, bucket, key, error.getMessage()), options);
  }

  /**
   * Follows a key: the result yields its entry, and then the latest one after each change. A missing key is an entry
   * without values. The {@code timeout} is that of each request, apart from its wait for a change.
   *
   * @param onError gets each error after which the watch tries again, in the thread that iterates. Until a request
   *     succeeds, changes go unnoticed.
   */
  public Watch watch(String bucket, String key, Consumer<DynamoException> onError, Option... options) {
    Objects.requireNonNull(onError, "onError");
    return new Watch(key(bucket, key), onError, Option.collect("watch", READ, options));
  }

  /**
   * Lists the keys of a bucket, each once and in no particular order. The stream fetches a page whenever it needs one,
   * and holds nothing in between, so it need not be closed. The only options are {@code prefix},
   * {@code r} and {@code timeout}, which is for each page.
   *
   * <p>If the stream has left out a key, it throws {@link DynamoException} at its end: {@code key_lost} if the key has
   * no intact copy, and {@code unreadable_value} if its name is not UTF-8. By then, {@code forEach} has received all
   * other keys. An operation that needs the whole stream, such as {@code sorted} or {@code toList}, delivers none.
   */
  public Stream<String> keys(String bucket, Option... options) {
    return new Listing(caller, timeoutMs, bucket, Option.collect("keys", "timeout r prefix", options)).stream();
  }

  /**
   * Waits until no one else holds the key's lease, runs the work in this thread, and releases the lease. Those that
   * have waited longest tend to get it first. A lease is not reentrant. The only options are {@code ttl}, by default 10
   * seconds, and {@code maxWait}, by default twice the TTL.
   *
   * <p>If the lease is lost during the work, the thread is interrupted. That interrupt is cleared when the work has
   * ended, unless the thread was also interrupted from elsewhere, or the client was closed.
   *
   * @throws DynamoException {@code lease_held} if the wait was in vain, and {@code lease_lost} if the work did not have
   *     the lease throughout
   */
  public <E extends Exception> void withLease(String bucket, String key, Lease.Work<E> work, Option... options)
      throws E {
    Objects.requireNonNull(work, "work");
    new Lease(key(bucket, key), Option.collect("withLease", "ttl maxWait", options)).hold(work);
  }

  /**
   * Sends a failed write again, as further attempts of the same write, so that it takes effect once. Do so promptly,
   * and from one thread: after 50 seconds, most writes fail with {@code outcome_unknown}.
   *
   * @return the entry as written
   * @throws IllegalArgumentException unless the failure is that of a put, a delete or the write of an update
   */
  public Entry repeat(DynamoException failure) {
    if (failure.call == null || !failure.call.isRepeatable)
      throw new IllegalArgumentException("only a put, a delete or an update that was sent can be repeated", failure);
    return (Entry) caller.execute(failure.call);
  }

  /**
   * Returns an HTTP client for code that is generated from the OpenAPI document. Whatever the host of a request is, it
   * goes to this client's endpoints, with its credentials and retries. A {@code timeout_ms} covers all attempts.
   *
   * <p>It throws an IOException, whose cause is a {@link DynamoException}, if there is no response, if a failed write
   * may have been applied, or if a success or a 404 is not a node's answer to the request. It returns any other
   * response.
   */
  public OkHttpClient httpClient() {
    return new OkHttpClient.Builder().addInterceptor(new GeneratedCalls(caller, timeoutMs)).build();
  }

  /** Closes the connections. Leases are lost, watches end, and pending and later calls fail with {@code aborted}. */
  @Override
  public void close() {
    caller.close();
  }

  private Key key(String bucket, String key) {
    return new Key(caller, timeoutMs, bucket, key);
  }

  private Map<String, String> withContext(Entry seen, Map<String, String> options) {
    key(seen.bucket(), seen.key()).refuseDocument();
    options.put(Option.CONTEXT, Option.required(seen.context(), "context"));
    return options;
  }

  /** The settings of a client. A later call replaces what an earlier one has set. */
  public static final class Builder {
    private List<String> endpoints = List.of();
    private Path caFile;
    private Supplier<String> login = () -> null;
    private boolean areEndpointsFromBinding;
    private boolean isCaFromBinding;
    private boolean bindingRoutes;
    /** Null unless the application or DYNAMOKV_ROUTING has decided. */
    private Boolean routing;
    private boolean usesStreams = true;
    private long timeoutMs = 5_000;
    private int maxConcurrency = 64;
    private long queueTimeoutMs = 30_000;

    private Builder() {}

    private boolean hasChosenPlaintext() {
      return !areEndpointsFromBinding && endpoints.stream().allMatch(url -> url.matches("(?i)http://.*"));
    }

    /**
     * Takes the endpoints, the CA and the credentials from the service binding in {@code $SERVICE_BINDING_ROOT}, and
     * follows their rotation. Without a binding, it uses {@code DYNAMOKV_ENDPOINTS}, {@code DYNAMOKV_CA_FILE}, {@code
     * DYNAMOKV_USER} and {@code DYNAMOKV_PASSWORD}.
     *
     * @throws IllegalStateException if there is neither, or there are several bindings
     */
    public Builder binding() {
      return use(Binding.find(null));
    }

    /** Selects one of several bindings by the name of its directory. */
    public Builder binding(String name) {
      return use(Binding.find(Objects.requireNonNull(name, "name")));
    }

    private Builder use(Binding binding) {
      endpoints = binding.endpoints();
      caFile = binding.caFile();
      login = binding.login();
      areEndpointsFromBinding = true;
      isCaFromBinding = true;
      bindingRoutes = binding.routing();
      if (routing == null) routing = Binding.routingVariable();
      return this;
    }

    /**
     * The client ports of nodes, such as {@code http://127.0.0.1:8081}, or a proxy, whose URL may have a path. Without
     * a scheme, an endpoint uses https if there is a CA, and otherwise http. The CA of a binding does not apply if all
     * endpoints that are given here are http.
     */
    public Builder endpoints(String... urls) {
      endpoints = List.of(urls);
      areEndpointsFromBinding = false;
      return this;
    }

    /**
     * A PEM file with the CAs to trust instead of the JVM's. It is read for each new connection. With it, an http
     * endpoint is refused.
     */
    public Builder caFile(Path file) {
      caFile = Objects.requireNonNull(file, "file");
      isCaFromBinding = false;
      return this;
    }

    public Builder credentials(String user, String password) {
      String header = Binding.basic(Objects.requireNonNull(user, "user"), Objects.requireNonNull(password, "password"));
      login = () -> header;
      return this;
    }

    /** The time for all attempts of a call together, from when it leaves the queue. The default is five seconds. */
    public Builder timeout(Duration timeout) {
      timeoutMs = Option.millis(timeout, 1);
      return this;
    }

    /**
     * How many calls may be in flight. The others wait in a queue, in order. The default is 64. Watches and leases do
     * not count, and do not wait for those calls.
     */
    public Builder maxConcurrency(int calls) {
      if (calls < 1) throw new IllegalArgumentException("maxConcurrency must be at least 1, not " + calls);
      maxConcurrency = calls;
      return this;
    }

    /**
     * Sends a call straight to an owner of its key, at the address that the node advertises, and falls back to the
     * endpoints. It has no effect if an endpoint has a path, or with credentials but no https endpoint. It is off by
     * default. After {@link #binding()}, the default is {@code DYNAMOKV_ROUTING}, or else the binding's key
     * {@code routing}, unless you replace its endpoints.
     */
    public Builder routing(boolean isOn) {
      routing = isOn;
      return this;
    }

    /**
     * Whether the calls for keys share one WebSocket to each node, which is the default. Without it, or where a proxy
     * refuses the upgrade, each is an HTTP request of its own.
     */
    public Builder stream(boolean isOn) {
      usesStreams = isOn;
      return this;
    }

    /** How long a call may wait in the queue before it fails with {@code client_busy}. The default is 30 seconds. */
    public Builder queueTimeout(Duration timeout) {
      queueTimeoutMs = Option.millis(timeout, 0);
      return this;
    }

    /**
     * Connections are opened on first use.
     *
     * @throws IllegalArgumentException if an endpoint or the CA file is invalid
     */
    public DynamoClient build() {
      return new DynamoClient(this);
    }
  }
}
