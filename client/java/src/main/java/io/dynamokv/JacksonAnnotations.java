package io.dynamokv;

import com.google.gson.annotations.SerializedName;
import java.lang.annotation.Annotation;
import java.lang.reflect.AnnotatedElement;
import java.lang.reflect.Constructor;
import java.lang.reflect.Field;
import java.lang.reflect.Method;
import java.lang.reflect.Modifier;
import java.lang.reflect.Parameter;
import java.lang.reflect.RecordComponent;
import java.util.Arrays;
import java.util.List;
import java.util.Objects;
import java.util.Optional;
import java.util.stream.Stream;

/**
 * Decides which of Jackson's annotations Gson may ignore when it converts one type in one direction. It reads them by
 * reflection, because the client does not depend on Jackson.
 */
final class JacksonAnnotations {
  private final Class<?> type;
  private final boolean isReading;

  JacksonAnnotations(Class<?> type, boolean isReading) {
    this.type = type;
    this.isReading = isReading;
  }

  /**
   * Whether the result is the same without the annotation, apart from the order of fields. That is false for an unknown
   * annotation, and for an attribute that a later Jackson adds. The element belongs to the type or to a supertype.
   */
  boolean isHarmless(Annotation annotation, AnnotatedElement element) {
    String name = annotation.annotationType().getName();
    if (!name.startsWith("com.fasterxml.jackson.") && !name.startsWith("tools.jackson.")) return false;
    return switch (annotation.annotationType().getSimpleName()) {
      case "JacksonAnnotationsInside", "JsonClassDescription", "JsonPropertyDescription", "JsonPropertyOrder" -> true;
      case "JsonSerialize" -> isReading;
      case "JsonAlias", "JsonDeserialize", "JsonEnumDefaultValue", "JsonPOJOBuilder" -> !isReading;
      case "JsonInclude" -> isReading || setsOnly(annotation);
      case "JsonCreator" -> !isReading || takesComponentsByName(annotation, element);
      case "JsonIgnore" -> element instanceof Field field ? !isStored(field) : isDerived(element);
      case "JsonIgnoreProperties" -> ignoresNoField(annotation, element);
      case "JsonProperty" -> agreesWithGson(annotation, element);
      default -> false;
    };
  }

  /** Given a constructor with one parameter, Jackson may pass it the whole value. */
  private boolean takesComponentsByName(Annotation creator, AnnotatedElement element) {
    String mode = attribute(creator, "mode").toString();
    return isCanonicalConstructor(element)
        && (mode.equals("PROPERTIES") || (mode.equals("DEFAULT") && type.getRecordComponents().length > 1));
  }

  /** Whether it is a getter without a field. Outside a record, any getter may stand for a private field of another name. */
  private boolean isDerived(AnnotatedElement element) {
    return type.isRecord() && element instanceof Method method && method.getParameterCount() == 0
        && findField(method).isEmpty();
  }

  /** Gson always ignores unknown fields. On a member, the names are those of another type's fields. */
  private boolean ignoresNoField(Annotation annotation, AnnotatedElement element) {
    var names = List.of((String[]) attribute(annotation, "value"));
    if (names.isEmpty()) return true;
    return type.isRecord() && element instanceof Class
        && storedFields().noneMatch(field -> names.contains(field.getName()) || names.contains(storedName(field)));
  }

  private boolean agreesWithGson(Annotation property, AnnotatedElement element) {
    boolean isOnlyAName = isReading
        ? setsOnly(property, "value", "access", "index", "defaultValue")
        : setsOnly(property, "value", "access", "index", "defaultValue", "required", "isRequired");
    // Jackson names the access from the object's side: it never reads a READ_ONLY property from JSON.
    boolean isLeftOut = attribute(property, "access").toString().equals(isReading ? "READ_ONLY" : "WRITE_ONLY");
    if (!isOnlyAName || isLeftOut) return false;
    if (isReading && isDerived(element)) return true;
    String name = (String) attribute(property, "value");
    // Gson reads without calling such a constructor.
    if (element instanceof Parameter parameter && !isCanonicalConstructor(parameter.getDeclaringExecutable()))
      return !isReading && storedFields().anyMatch(field -> storedName(field).equals(name));
    return findField(element)
        .filter(field -> storedName(field).equals(name.isEmpty() ? field.getName() : name))
        .isPresent();
  }

  /** The stored field that the element is, or whose getter, setter or parameter it is by its name. */
  private Optional<Field> findField(AnnotatedElement element) {
    return storedFields().filter(field -> {
      if (element instanceof Parameter parameter) return parameter.getName().equals(field.getName());
      if (element instanceof Method method)
        return Stream.of("", "get", "is", "set").anyMatch(each -> method.getName().equalsIgnoreCase(each + field.getName()));
      return field.equals(element);
    }).findFirst();
  }

  private Stream<Field> storedFields() {
    return Stream.<Class<?>>iterate(type, each -> each != null && !each.getName().startsWith("java."), Class::getSuperclass)
        .flatMap(each -> Arrays.stream(each.getDeclaredFields()))
        .filter(JacksonAnnotations::isStored);
  }

  private boolean isCanonicalConstructor(AnnotatedElement element) {
    return type.isRecord() && element instanceof Constructor<?> constructor && Arrays.equals(
        constructor.getParameterTypes(), Arrays.stream(type.getRecordComponents()).map(RecordComponent::getType).toArray());
  }

  private static boolean isStored(Field field) {
    return field.isEnumConstant() || (field.getModifiers() & (Modifier.STATIC | Modifier.TRANSIENT)) == 0;
  }

  private static String storedName(Field field) {
    var renamed = field.getAnnotation(SerializedName.class);
    return renamed == null ? field.getName() : renamed.value();
  }

  /** Whether all other attributes have their default values. */
  private static boolean setsOnly(Annotation annotation, String... names) {
    return Arrays.stream(annotation.annotationType().getDeclaredMethods())
        .filter(method -> !List.of(names).contains(method.getName()))
        .allMatch(method -> Objects.deepEquals(method.getDefaultValue(), attribute(annotation, method.getName())));
  }

  private static Object attribute(Annotation annotation, String name) {
    try {
      return annotation.annotationType().getMethod(name).invoke(annotation);
    } catch (ReflectiveOperationException cause) {
      throw new IllegalArgumentException("cannot read " + name + " of " + annotation, cause);
    }
  }
}
