import java.io.BufferedInputStream;
import java.io.DataInputStream;
import java.io.IOException;
import java.io.InputStream;
import java.nio.file.Files;
import java.nio.file.Path;
import java.nio.file.Paths;
import java.util.ArrayList;
import java.util.HashMap;
import java.util.HashSet;
import java.util.List;
import java.util.Map;
import java.util.Optional;
import java.util.Set;
import java.util.TreeSet;
import java.util.stream.Stream;
import java.util.zip.ZipFile;

/**
 * Fails if a class on the class path needs a newer Java than this one. The JVM links lazily, so it would notice only
 * during an activation. A class's version alone does not tell, because `javac -target 8` allows newer methods.
 */
public final class WhispLinkCheck {
    private static final int VERSION_OFFSET = 44;
    private static final Map<String, Optional<ClassFile>> CLASSES = new HashMap<>();

    public static void main(String[] arguments) {
        double supported = Double.parseDouble(System.getProperty("java.class.version"));
        for (String name : classNames()) {
            ClassFile file = load(name);
            if (file == null) {
                continue;
            }
            if (file.version > supported) {
                fail(name + ".class was compiled for Java " + (file.version - VERSION_OFFSET));
            }
            for (Reference reference : file.references) {
                if (!exists(reference.owner, reference.member)) {
                    fail(name + ".class uses " + reference.owner + "." + reference.member + ", which is missing");
                }
            }
        }
    }

    private static void fail(String cause) {
        System.out.println(cause);
        System.exit(1);
    }

    private static Set<String> classNames() {
        Set<String> names = new TreeSet<>();
        for (String entry : System.getProperty("java.class.path").split(":")) {
            for (String file : list(Paths.get(entry))) {
                boolean isOptional = file.contains("META-INF/") || file.endsWith("module-info.class");
                if (file.endsWith(".class") && !isOptional) {
                    names.add(file.substring(0, file.lastIndexOf('.')));
                }
            }
        }
        return names;
    }

    private static String[] list(Path entry) {
        try {
            if (Files.isDirectory(entry)) {
                try (Stream<Path> paths = Files.walk(entry)) {
                    return paths.map(path -> entry.relativize(path).toString()).toArray(String[]::new);
                }
            }
            try (ZipFile jar = new ZipFile(entry.toFile())) {
                return jar.stream().map(file -> file.getName()).toArray(String[]::new);
            }
        } catch (IOException error) {
            // The JVM ignores such an entry too.
            return new String[0];
        }
    }

    private static boolean exists(String owner, String member) {
        ClassFile file = load(owner);
        if (file == null) {
            // Libraries refer to optional ones, which no other Java would supply.
            return !owner.startsWith("java/") && !owner.startsWith("jdk/");
        }
        boolean takesAnySignature = owner.equals("java/lang/invoke/MethodHandle") || owner.equals("java/lang/invoke/VarHandle");
        if (takesAnySignature || file.members.contains(member)) {
            return true;
        }
        return !member.startsWith("<init>") && file.parents.stream().anyMatch(parent -> exists(parent, member));
    }

    /** Returns null for a class that is missing, or that no Java can read. */
    private static ClassFile load(String name) {
        return CLASSES.computeIfAbsent(name, WhispLinkCheck::read).orElse(null);
    }

    private static Optional<ClassFile> read(String name) {
        try (InputStream bytes = ClassLoader.getSystemResourceAsStream(name + ".class")) {
            return bytes == null ? Optional.empty() : Optional.of(new ClassFile(bytes));
        } catch (IOException | IndexOutOfBoundsException error) {
            return Optional.empty();
        }
    }

    private static final class Reference {
        final String owner;
        /** The name and the descriptor. */
        final String member;

        Reference(String owner, String member) {
            this.owner = owner;
            this.member = member.intern();
        }
    }

    /** Source: The Java Virtual Machine Specification, chapter 4. */
    private static final class ClassFile {
        final int version;
        final List<String> parents = new ArrayList<>();
        final Set<String> members = new HashSet<>();
        final List<Reference> references;

        ClassFile(InputStream bytes) throws IOException {
            DataInputStream input = new DataInputStream(new BufferedInputStream(bytes));
            if (input.readInt() != 0xCAFEBABE) {
                throw new IOException("not a class file");
            }
            input.skipBytes(2); // minor version
            version = input.readUnsignedShort();
            ConstantPool pool = new ConstantPool(input);
            references = pool.references();
            input.skipBytes(4); // flags and name
            int superclass = input.readUnsignedShort();
            if (superclass != 0) {
                parents.add(pool.className(superclass));
            }
            for (int left = input.readUnsignedShort(); left > 0; left--) {
                parents.add(pool.className(input.readUnsignedShort()));
            }
            readMembers(input, pool); // fields
            readMembers(input, pool); // methods
        }

        private void readMembers(DataInputStream input, ConstantPool pool) throws IOException {
            for (int left = input.readUnsignedShort(); left > 0; left--) {
                input.skipBytes(2); // flags
                members.add(pool.member(input.readUnsignedShort(), input.readUnsignedShort()));
                for (int attributes = input.readUnsignedShort(); attributes > 0; attributes--) {
                    input.skipBytes(2); // name
                    input.skipBytes(input.readInt());
                }
            }
        }
    }

    private static final class ConstantPool {
        private static final int UTF8 = 1, LONG = 5, DOUBLE = 6, CLASS = 7, STRING = 8, FIELD = 9, INTERFACE_METHOD = 11;
        private static final int METHOD_HANDLE = 15, METHOD_TYPE = 16;

        private final int[] tags, first, second;
        private final String[] texts;

        ConstantPool(DataInputStream input) throws IOException {
            int count = input.readUnsignedShort();
            tags = new int[count];
            first = new int[count];
            second = new int[count];
            texts = new String[count];
            for (int index = 1; index < count; index++) {
                int tag = tags[index] = input.readUnsignedByte();
                if (tag == UTF8) {
                    texts[index] = input.readUTF();
                } else if (tag == LONG || tag == DOUBLE) {
                    input.skipBytes(8);
                    index++;
                } else if (tag == METHOD_HANDLE) {
                    input.skipBytes(3);
                } else {
                    first[index] = input.readUnsignedShort();
                    second[index] = tag == CLASS || tag == STRING || tag == METHOD_TYPE ? 0 : input.readUnsignedShort();
                }
            }
        }

        String className(int index) {
            return texts[first[index]];
        }

        String member(int name, int descriptor) {
            return texts[name] + ":" + texts[descriptor];
        }

        List<Reference> references() {
            List<Reference> found = new ArrayList<>();
            for (int index = 1; index < tags.length; index++) {
                if (tags[index] >= FIELD && tags[index] <= INTERFACE_METHOD) {
                    int nameAndType = second[index];
                    found.add(new Reference(className(first[index]), member(first[nameAndType], second[nameAndType])));
                }
            }
            return found;
        }
    }
}
