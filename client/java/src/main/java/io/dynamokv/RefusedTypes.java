package io.dynamokv;

import com.google.gson.ExclusionStrategy;
import com.google.gson.FieldAttributes;
import java.lang.annotation.Annotation;
import java.lang.reflect.AnnotatedElement;
import java.lang.reflect.Modifier;
import java.util.ArrayList;
import java.util.Arrays;
import java.util.Collection;
import java.util.List;
import java.util.Map;
import java.util.stream.Stream;

/** Makes Gson throw for a type, at any depth, that it would not convert as the type's author meant. */
final class RefusedTypes implements ExclusionStrategy {
  /** The packages of other JSON libraries, whose annotations Gson ignores. */
  private static final List<String> OTHER_LIBRARIES = List.of(
      "com.fasterxml.jackson.", "tools.jackson.", "jakarta.json.", "javax.json.", "com.squareup.moshi.",
      "kotlinx.serialization.");

  private final boolean isReading;

  /** An annotation may matter in only one direction, so reading and writing each need their own Gson. */
  RefusedTypes(boolean isReading) {
    this.isReading = isReading;
  }

  @Override
  public boolean shouldSkipClass(Class<?> type) {
    boolean isLocal = (type.isAnonymousClass() || type.isLocalClass()) && !Modifier.isStatic(type.getModifiers());
    if (isLocal && Stream.of(Map.class, Collection.class, Enum.class).noneMatch(each -> each.isAssignableFrom(type)))
      throw refusal(type, "it would store null for a local class");
    // The application decides on the version of Gson. Some throw, and others store the private fields.
    if ((type.getName().startsWith("java.time.") && !type.isEnum()) || type.getName().startsWith("java.util.Optional"))
      throw refusal(type, "it has no standard format for that");
    if (isOfOtherLibrary(type)) throw refusal(type, "it would store the private fields of another JSON library");
    var jackson = new JacksonAnnotations(type, isReading);
    elements(type).forEach(element -> {
      for (var annotation : element.getAnnotations())
        if (!expand(annotation).allMatch(each -> jackson.isHarmless(each, element)))
          throw refusal(type, "it would ignore @" + annotation.annotationType().getName());
    });
    return false;
  }

  @Override
  public boolean shouldSkipField(FieldAttributes field) {
    return false;
  }

  /** The type, its members and its constructors' parameters, and the same for all that it inherits from. */
  private static Stream<AnnotatedElement> elements(Class<?> type) {
    if (type.getName().startsWith("java.")) return Stream.empty();
    var elements = new ArrayList<AnnotatedElement>(List.of(type));
    elements.addAll(List.of(type.getDeclaredFields()));
    elements.addAll(List.of(type.getDeclaredMethods()));
    for (var constructor : type.getDeclaredConstructors()) {
      elements.add(constructor);
      elements.addAll(List.of(constructor.getParameters()));
    }
    var supertypes = Stream.concat(Stream.ofNullable(type.getSuperclass()), Arrays.stream(type.getInterfaces()));
    return Stream.concat(elements.stream(), supertypes.flatMap(RefusedTypes::elements));
  }

  /**
   * What the annotation tells other libraries. Jackson lets an application bundle annotations in one of its own. A
   * bundle within a bundle stays as it is, and so is refused.
   */
  private static Stream<Annotation> expand(Annotation annotation) {
    if (isOfOtherLibrary(annotation.annotationType())) return Stream.of(annotation);
    return Arrays.stream(annotation.annotationType().getAnnotations()).filter(RefusedTypes::isMeantForOtherLibrary);
  }

  private static boolean isMeantForOtherLibrary(Annotation annotation) {
    Class<?> type = annotation.annotationType();
    return isOfOtherLibrary(type)
        || Arrays.stream(type.getAnnotations()).anyMatch(each -> isOfOtherLibrary(each.annotationType()));
  }

  private static boolean isOfOtherLibrary(Class<?> type) {
    return OTHER_LIBRARIES.stream().anyMatch(type.getName()::startsWith);
  }

  private static IllegalArgumentException refusal(Class<?> type, String reason) {
    return new IllegalArgumentException("Gson cannot convert " + type.getName() + ", because " + reason
        + "; use a plain record or a map, or your own JSON mapper with Value.ofBytes and bytes()");
  }
}
