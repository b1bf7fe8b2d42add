package shop;

import jakarta.servlet.http.HttpServletRequest;
import jakarta.servlet.http.HttpSession;
import org.springframework.boot.SpringApplication;
import org.springframework.boot.autoconfigure.SpringBootApplication;
import org.springframework.web.bind.annotation.GetMapping;
import org.springframework.web.bind.annotation.PathVariable;
import org.springframework.web.bind.annotation.RestController;

/** A Spring Boot shop with Spring Session's default repository. Its only Redis setting is the URL. */
@SpringBootApplication
@RestController
public class SpringShop {
  public static void main(String[] args) {
    SpringApplication.run(SpringShop.class, args);
  }

  /** Changes the ID of an existing session, as Spring Security does at login. */
  @GetMapping("/login/{user}")
  void login(@PathVariable("user") String user, HttpServletRequest request) {
    if (request.getSession(false) != null) request.changeSessionId();
    request.getSession().setAttribute("user", user);
  }

  @GetMapping("/name")
  Object name(HttpServletRequest request) {
    HttpSession session = request.getSession(false);
    return session == null ? "nobody" : session.getAttribute("user");
  }

  @GetMapping("/visit")
  String visit(HttpSession session) {
    int visits = session.getAttribute("visits") instanceof Integer earlier ? earlier + 1 : 1;
    session.setAttribute("visits", visits);
    return session.getAttribute("user") + " " + visits;
  }

  @GetMapping("/logout")
  void logout(HttpSession session) {
    session.invalidate();
  }
}
