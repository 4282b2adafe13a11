package conformance;

import java.lang.reflect.Method;
import java.lang.reflect.Modifier;
import java.util.HashSet;
import java.util.Set;

import org.objectweb.asm.ClassVisitor;
import org.objectweb.asm.ClassWriter;
import org.objectweb.asm.Opcodes;
import org.objectweb.asm.Type;
import org.objectweb.asm.commons.GeneratorAdapter;

/** Writes methods that hand their arguments to {@link StandIn#call}, and return its result. */
final class Bytecode {

    /** The field in which a stand-in has its view. */
    static final String VIEW_FIELD = "conformanceView";

    private static final Type OBJECT = Type.getType(Object.class);
    private static final String CALL = "Object call(Object, Object, Class, String, String, Object[])";

    private Bytecode() {
    }

    static void addViewField(ClassVisitor type) {
        type.visitField(Opcodes.ACC_PUBLIC, VIEW_FIELD, OBJECT.getDescriptor(), null, null);
    }

    /** True if a stand-in hands this method to its view. Scala's methods for default arguments stay as they are. */
    static boolean goesToView(int access, String name) {
        return !Modifier.isStatic(access) && !name.contains("$default$");
    }

    /** Returns a class that hands all public methods of its parent to a view. */
    static byte[] subclass(Class<?> parent) {
        String name = "conformance/StandInFor" + parent.getSimpleName();
        var writer = new ClassWriter(ClassWriter.COMPUTE_MAXS);
        writer.visit(Opcodes.V25, Opcodes.ACC_PUBLIC, name, null, Type.getInternalName(parent), null);
        addViewField(writer);
        Set<Object> written = new HashSet<>();
        for (Method method : parent.getMethods()) {
            var head = org.objectweb.asm.commons.Method.getMethod(method);
            int access = method.getModifiers();
            if (goesToView(access, method.getName()) && !Modifier.isFinal(access) && written.add(head)) {
                callView(new GeneratorAdapter(Opcodes.ACC_PUBLIC, head, null, null, writer), name);
            }
        }
        return writer.toByteArray();
    }

    /** Writes a body that calls the view of its object. */
    static void callView(GeneratorAdapter code, String owner) {
        if (code.getName().equals("<init>")) {
            code.loadThis();
            code.visitMethodInsn(Opcodes.INVOKESPECIAL, OBJECT.getInternalName(), "<init>", "()V", false);
        }
        code.loadThis();
        code.loadThis();
        code.getField(Type.getObjectType(owner), VIEW_FIELD, OBJECT);
        call(code, owner);
    }

    /** Writes a body that calls the static method with the same name in the class `target`. */
    static void callStatic(GeneratorAdapter code, String owner, String target) {
        code.visitInsn(Opcodes.ACONST_NULL);
        code.push(Type.getObjectType(target));
        call(code, owner);
    }

    private static void call(GeneratorAdapter code, String owner) {
        code.push(Type.getObjectType(owner));
        code.push(code.getName());
        code.push(Type.getMethodDescriptor(code.getReturnType(), code.getArgumentTypes()));
        code.loadArgArray();
        code.invokeStatic(Type.getObjectType("conformance/StandIn"), org.objectweb.asm.commons.Method.getMethod(CALL));
        code.unbox(code.getReturnType());
        code.returnValue();
        code.endMethod();
    }
}
