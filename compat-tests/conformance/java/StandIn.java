package conformance;

import java.lang.invoke.MethodHandles;
import java.lang.reflect.InvocationHandler;
import java.lang.reflect.InvocationTargetException;
import java.lang.reflect.Method;
import java.lang.reflect.Modifier;
import java.lang.reflect.ParameterizedType;
import java.lang.reflect.Proxy;
import java.lang.reflect.Type;
import java.util.Arrays;
import java.util.Comparator;
import java.util.HashMap;
import java.util.HashSet;
import java.util.List;
import java.util.Map;
import java.util.Objects;
import java.util.Optional;
import java.util.Properties;
import java.util.Set;
import java.util.concurrent.ConcurrentHashMap;
import java.util.stream.Stream;

import org.apache.kafka.common.internals.Plugin;
import org.objenesis.ObjenesisStd;
import scala.jdk.javaapi.CollectionConverters;

/**
 * A proxy for one of Kafka's objects, which delegates to a small object, the view.
 *
 * A call goes to the view's method with the same name, which may leave out the last arguments. The result is converted to
 * the type that Kafka declares, so it may be another view. Any other call fails the test with the word "internals".
 */
public final class StandIn {

    /** A view that hands unknown calls to a real object. */
    interface Forwarding {
        Object target();
    }

    private static final Map<String, Method> DECLARED = new ConcurrentHashMap<>();
    private static final Map<Class<?>, Class<?>> SUBCLASSES = new HashMap<>();
    private static final ObjenesisStd ALLOCATOR = new ObjenesisStd();

    private StandIn() {
    }

    /** Returns the error for an access to server internals that no view emulates. The test fails even if it catches it. */
    static Error internals(String subject) {
        Reporter.fault("internals: " + subject);
        // Kafka's loops retry after exceptions and failed assertions, but not after this error.
        return new LinkageError("internals: " + subject);
    }

    /** Answers a call of a generated method. A view that is a class answers with its static methods. */
    public static Object call(Object self, Object view, Class<?> owner, String name, String types, Object[] arguments)
            throws Throwable {
        if (name.equals("<init>")) {
            owner.getField(Bytecode.VIEW_FIELD).set(self, ServerView.create(self, arguments));
            return null;
        }
        Method declared = DECLARED.computeIfAbsent(owner.getName() + name + types, key -> find(owner, name, types));
        return answer(view, declared, arguments);
    }

    static Object viewOf(Object standIn) throws ReflectiveOperationException {
        return standIn.getClass().getField(Bytecode.VIEW_FIELD).get(standIn);
    }

    /** Returns an object of the type that hands all calls to the view. */
    static synchronized <T> T of(Class<T> type, Object view) throws ReflectiveOperationException {
        if (type.isInterface()) {
            InvocationHandler handler =
                (self, method, arguments) -> answer(view, method, arguments == null ? new Object[0] : arguments);
            return type.cast(Proxy.newProxyInstance(type.getClassLoader(), new Class<?>[] {type}, handler));
        }
        if (!SUBCLASSES.containsKey(type)) {
            SUBCLASSES.put(type, MethodHandles.lookup().defineClass(Bytecode.subclass(type)));
        }
        Object standIn = ALLOCATOR.newInstance(SUBCLASSES.get(type));
        standIn.getClass().getField(Bytecode.VIEW_FIELD).set(standIn, view);
        return type.cast(standIn);
    }

    /** Returns Kafka's declaration of a method, because only that has the generic types. */
    private static Method find(Class<?> owner, String name, String types) {
        Class<?> type = owner.getPackage() == StandIn.class.getPackage() ? owner.getSuperclass() : owner;
        return Stream.concat(Stream.of(type.getDeclaredMethods()), Stream.of(type.getMethods()))
            .filter(method -> method.getName().equals(name))
            .filter(method -> org.objectweb.asm.Type.getMethodDescriptor(method).equals(types))
            .findFirst()
            .orElseThrow();
    }

    private static Object answer(Object view, Method declared, Object[] arguments) throws Throwable {
        Method own = counterpart(view instanceof Class<?> type ? type : view.getClass(), declared);
        try {
            if (own != null) {
                Object result = own.invoke(view, Arrays.copyOf(arguments, own.getParameterCount()));
                return convert(result, declared.getGenericReturnType());
            }
            if (view instanceof Forwarding forwarding) {
                return declared.invoke(forwarding.target(), arguments);
            }
        } catch (InvocationTargetException thrown) {
            throw thrown.getCause();
        }
        throw internals(declared.getDeclaringClass().getSimpleName() + "." + declared.getName());
    }

    /** Returns the view's method with the same name and the most arguments, or null. */
    private static Method counterpart(Class<?> view, Method declared) {
        return Stream.<Class<?>>iterate(view, Objects::nonNull, Class::getSuperclass)
            .flatMap(type -> Stream.of(type.getDeclaredMethods()))
            .filter(method -> method.getName().equals(declared.getName()) && !Modifier.isPrivate(method.getModifiers()))
            .filter(method -> method.getParameterCount() <= declared.getParameterCount())
            .max(Comparator.comparingInt(Method::getParameterCount))
            .orElse(null);
    }

    private static Object convert(Object value, Type wanted) throws ReflectiveOperationException {
        if (wanted instanceof ParameterizedType generic) {
            return convert(value, (Class<?>) generic.getRawType(), generic.getActualTypeArguments()[0]);
        }
        return wanted instanceof Class<?> type ? convert(value, type, Object.class) : value;
    }

    private static Object convert(Object value, Class<?> type, Type itemType) throws ReflectiveOperationException {
        if (type == scala.Option.class) {
            return scala.Option.apply(convert(value, itemType));
        }
        if (type == Optional.class) {
            return Optional.ofNullable(convert(value, itemType));
        }
        if (value == null || type.isPrimitive() || type.isInstance(value)) {
            return value;
        }
        if (type == Plugin.class) {
            return Plugin.wrapInstance(convert(value, itemType), null, "");
        }
        if (value instanceof List<?> list) {
            if (type == scala.collection.immutable.Set.class) {
                return CollectionConverters.asScala(list).toSet();
            }
            return type == Set.class ? new HashSet<>(list) : CollectionConverters.asScala(list).toList();
        }
        if (type == Properties.class && value instanceof Map<?, ?> map) {
            var properties = new Properties();
            properties.putAll(map);
            return properties;
        }
        return of(type, value);
    }
}
