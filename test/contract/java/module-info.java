/** The tests are a module, so they also show that the library works on the module path. */
open module tests {
  requires com.fasterxml.jackson.annotation;
  requires io.dynamokv;
  requires jdk.httpserver;
}
