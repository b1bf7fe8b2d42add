package io.dynamokv;

import static java.nio.charset.StandardCharsets.UTF_8;

import java.io.IOException;
import java.nio.file.Files;
import java.nio.file.Path;
import java.util.Arrays;
import java.util.List;
import java.util.function.Supplier;
import okhttp3.Credentials;

/**
 * The settings that the environment provides: a service binding (servicebinding.io), or else the DYNAMOKV_* variables.
 *
 * @param caFile null if there is none
 * @param login reads the present value of the Authorization header, which is null if there is none
 * @param routing whether to route requests, as long as the client uses these endpoints
 */
record Binding(List<String> endpoints, Path caFile, Supplier<String> login, boolean routing) {
  /** The name is that of the binding's directory, or null for the only one. */
  static Binding find(String name) {
    String root = variable("SERVICE_BINDING_ROOT");
    List<Path> found = root == null ? List.of() : list(Path.of(root), name);
    if (found.size() > 1) throw new IllegalStateException("there are several bindings; name one of " + found);
    if (found.size() == 1) return fromDirectory(found.get(0));
    if (name != null) throw new IllegalStateException("$SERVICE_BINDING_ROOT has no DynamoKV binding " + name);
    String endpoints = variable("DYNAMOKV_ENDPOINTS");
    if (endpoints == null)
      throw new IllegalStateException("mount a binding at $SERVICE_BINDING_ROOT/dynamokv, or set DYNAMOKV_ENDPOINTS");
    String caFile = variable("DYNAMOKV_CA_FILE");
    return new Binding(
        Arrays.stream(endpoints.split(",")).map(String::strip).toList(),
        caFile == null ? null : Path.of(caFile),
        () -> basic(variable("DYNAMOKV_USER"), variable("DYNAMOKV_PASSWORD")),
        false);
  }

  /** DYNAMOKV_ROUTING, which overrides a binding. Null if it is not set. */
  static Boolean routingVariable() {
    String text = variable("DYNAMOKV_ROUTING");
    if (text == null) return null;
    if (text.equals("true") || text.equals("false")) return Boolean.valueOf(text);
    throw new IllegalStateException("DYNAMOKV_ROUTING must be true or false, not \"" + text + "\"");
  }

  static String basic(String user, String password) {
    return user == null ? null : Credentials.basic(user, password == null ? "" : password, UTF_8);
  }

  private static List<Path> list(Path root, String name) {
    try (var directories = Files.list(root)) {
      return directories
          .filter(directory -> name == null || directory.endsWith(name))
          .filter(directory -> directory.endsWith("dynamokv") || "dynamokv".equals(readField(directory, "type")))
          .toList();
    } catch (IOException cause) {
      throw new IllegalStateException("cannot read the bindings in " + root + ": " + cause, cause);
    }
  }

  private static Binding fromDirectory(Path directory) {
    String uri = readField(directory, "uri");
    if (uri == null) throw new IllegalStateException("cannot read " + directory.resolve("uri"));
    // The login is read again during calls, which must not fail in this way, so it is checked only here.
    for (String file : List.of("username", "password")) readField(directory, file);
    Path caFile = directory.resolve("ca.crt");
    return new Binding(
        List.of(uri),
        Files.exists(caFile) ? caFile : null,
        () -> basic(read(directory, "username"), read(directory, "password")),
        "true".equals(readField(directory, "routing")));
  }

  /** Like {@link #read}, but throws IllegalStateException for a file that is not text. */
  private static String readField(Path directory, String file) {
    String text = read(directory, file);
    if (text == null || text.indexOf(0) < 0) return text;
    throw new IllegalStateException(directory.resolve(file) + " is UTF-16 or binary; it must be UTF-8 text");
  }

  /** Drops a byte order mark and surrounding whitespace. Returns null if the file cannot be read. */
  private static String read(Path directory, String file) {
    try {
      return new String(Files.readAllBytes(directory.resolve(file)), UTF_8).replaceFirst("^\uFEFF", "").strip();
    } catch (IOException missing) {
      return null;
    }
  }

  private static String variable(String name) {
    String value = System.getenv(name);
    return value == null || value.isEmpty() ? null : value;
  }
}
