package shop;

import io.dynamokv.DynamoException;
import java.util.Map;
import java.util.Optional;
import java.util.UUID;
import org.slf4j.Logger;
import org.slf4j.LoggerFactory;
import org.springframework.http.HttpHeaders;
import org.springframework.http.HttpStatus;
import org.springframework.http.ProblemDetail;
import org.springframework.http.ResponseCookie;
import org.springframework.http.ResponseEntity;
import org.springframework.web.bind.annotation.CookieValue;
import org.springframework.web.bind.annotation.DeleteMapping;
import org.springframework.web.bind.annotation.ExceptionHandler;
import org.springframework.web.bind.annotation.GetMapping;
import org.springframework.web.bind.annotation.PathVariable;
import org.springframework.web.bind.annotation.PostMapping;
import org.springframework.web.bind.annotation.RestController;
import org.springframework.web.server.ResponseStatusException;

@RestController
class ShopController {
  private static final Logger LOG = LoggerFactory.getLogger(ShopController.class);

  private final Sessions sessions;
  private final Carts carts;

  ShopController(Sessions sessions, Carts carts) {
    this.sessions = sessions;
    this.carts = carts;
  }

  /** A real shop would check a password here, and mark the cookie as secure. */
  @PostMapping("/login/{userName}")
  ResponseEntity<Void> logIn(@PathVariable String userName) {
    var cookie = ResponseCookie.from("session", sessions.create(userName)).path("/").httpOnly(true).sameSite("Lax");
    return ResponseEntity.noContent().header(HttpHeaders.SET_COOKIE, cookie.build().toString()).build();
  }

  @PostMapping("/logout")
  void logOut(@CookieValue Optional<UUID> session) {
    session.ifPresent(sessions::delete);
  }

  @GetMapping("/cart")
  Map<String, Long> cart(@CookieValue Optional<UUID> session) {
    return carts.get(userName(session));
  }

  @PostMapping("/cart/{product}")
  Map<String, Long> add(@CookieValue Optional<UUID> session, @PathVariable String product) {
    return carts.add(userName(session), product);
  }

  @DeleteMapping("/cart/{product}")
  Map<String, Long> take(@CookieValue Optional<UUID> session, @PathVariable String product) {
    return carts.take(userName(session), product);
  }

  /** A failed read of a session is no logout, so the browser keeps its cookie. */
  @ExceptionHandler
  ProblemDetail storeFailed(DynamoException error) {
    // Spring adds the trace ID to this line, and the nodes log the request ID.
    LOG.warn("request {} to DynamoKV has failed: {}", error.requestId(), error.getMessage());
    String advice = error.maybeApplied() ? "Reload to see whether your change was saved." : "Try again.";
    return ProblemDetail.forStatusAndDetail(HttpStatus.SERVICE_UNAVAILABLE, advice);
  }

  private String userName(Optional<UUID> session) {
    return session.flatMap(sessions::load)
        .orElseThrow(() -> new ResponseStatusException(HttpStatus.UNAUTHORIZED))
        .userName();
  }
}
