import static java.nio.charset.StandardCharsets.UTF_8;

import java.io.BufferedInputStream;
import java.io.DataInputStream;
import java.io.File;
import java.io.IOException;
import java.io.InputStream;
import java.lang.reflect.Field;
import java.lang.reflect.Method;
import java.net.URL;
import java.net.URLClassLoader;
import java.nio.file.Files;
import java.nio.file.Path;
import java.nio.file.Paths;
import java.nio.file.attribute.FileTime;
import java.security.CodeSigner;
import java.security.CodeSource;
import java.security.SecureClassLoader;
import java.util.ArrayDeque;
import java.util.ArrayList;
import java.util.Arrays;
import java.util.Collections;
import java.util.Deque;
import java.util.LinkedHashSet;
import java.util.List;
import java.util.Map;
import java.util.Set;
import java.util.TreeSet;
import java.util.zip.ZipEntry;
import java.util.zip.ZipFile;
import java.util.zip.ZipOutputStream;

/**
 * Writes a class data archive, from which an action starts sooner: `WhispClassArchive CLASS`. It loads the
 * classes that CLASS refers to, and initializes none, so the archive has no state of the action's.
 *
 * The JVM archives only classes from jars that precede all directories in the class path. It therefore starts with the
 * directories at the end, behind one stand-in jar for each. That jar has the directory's archived classes, and those that
 * hide a class of another jar. The launcher then gives the class loader its original path, in which it finds resources and
 * all other classes, and makes each directory the code source of the classes in its stand-in.
 */
public final class WhispClassArchive {
    private static final String SELF = "WhispClassArchive";
    private static final String LAUNCHER = "WhispLauncher";
    /** The original class path gets every `*.jar` of this directory, so the jars written here have another extension. */
    private static final String DIRECTORY = ".whisp-action";
    private static final String ORIGINAL_PATH = "whisp.class.path";
    /** What {@link #restoreClassPath} needs. */
    private static final List<String> OPTIONS = Arrays.asList("--add-opens=java.base/java.net=ALL-UNNAMED",
            "--add-opens=java.base/jdk.internal.loader=ALL-UNNAMED", "--add-opens=java.base/java.security=ALL-UNNAMED",
            "-D" + ORIGINAL_PATH + "=" + System.getProperty("java.class.path"));
    private static final int OLDEST_JAVA = 13;
    private static final int MAX_CLASSES = 6000;
    /** The JVM checks the time of each jar, and every file of a build's output has this one. */
    private static final FileTime OUTPUT_TIME = FileTime.fromMillis(315_532_800_000L);
    private static final ClassLoader LOADER = ClassLoader.getSystemClassLoader();

    public static void main(String[] arguments) throws Exception {
        if (arguments[0].equals("--load")) {
            load(Paths.get(arguments[1]));
        } else if (arguments[0].equals("--verify")) {
            verify(Paths.get(arguments[1]));
        } else if (Double.parseDouble(System.getProperty("java.specification.version")) >= OLDEST_JAVA) {
            writeOrExplain(arguments[0].replace('.', '/'));
        }
    }

    private static void writeOrExplain(String mainClass) throws IOException, InterruptedException {
        Path archive = Paths.get(DIRECTORY, "start.jsa");
        try {
            StringBuilder script = new StringBuilder("set --");
            write(archive, mainClass).forEach(option -> script.append(' ').append(quote(option)));
            Files.write(Paths.get(DIRECTORY, "start.sh"), script.append('\n').toString().getBytes(UTF_8));
        } catch (IOException error) {
            for (File jar : new File(DIRECTORY).listFiles((directory, name) -> name.endsWith(".zip"))) {
                Files.delete(jar.toPath());
            }
            Files.deleteIfExists(archive);
            System.out.println("The action starts without a class archive: " + error.getMessage());
        }
    }

    /** Does nothing in a JVM that has started without the archive. Archived classes do not depend on the loader's path. */
    static void restoreClassPath() throws IOException, ReflectiveOperationException {
        String original = System.clearProperty(ORIGINAL_PATH);
        if (original == null) {
            return;
        }
        List<URL> entries = new ArrayList<>();
        for (String entry : original.split(":")) {
            URL location = locationOf(entry);
            String standIn = standIn(entries.size());
            if (new File(standIn).exists()) {
                replaceCodeSource(locationOf(standIn), location);
            }
            entries.add(location);
        }
        Field source = URLClassLoader.class.getDeclaredField("ucp");
        Field target = Class.forName("jdk.internal.loader.BuiltinClassLoader").getDeclaredField("ucp");
        source.setAccessible(true);
        target.setAccessible(true);
        target.set(LOADER, source.get(new URLClassLoader(entries.toArray(new URL[0]))));
        System.setProperty("java.class.path", original);
    }

    /** The JVM asks the loader for a jar's protection domain when it loads the first archived class of that jar. */
    @SuppressWarnings("unchecked")
    private static void replaceCodeSource(URL standIn, URL directory) throws ReflectiveOperationException {
        Method domainOf = SecureClassLoader.class.getDeclaredMethod("getProtectionDomain", CodeSource.class);
        Field cache = SecureClassLoader.class.getDeclaredField("pdcache");
        domainOf.setAccessible(true);
        cache.setAccessible(true);
        Object replaced = domainOf.invoke(LOADER, new CodeSource(standIn, (CodeSigner[]) null));
        Object original = domainOf.invoke(LOADER, new CodeSource(directory, (CodeSigner[]) null));
        for (Map.Entry<Object, Object> entry : ((Map<Object, Object>) cache.get(LOADER)).entrySet()) {
            if (entry.getValue() == replaced) {
                entry.setValue(original);
            }
        }
    }

    private static URL locationOf(String path) throws IOException {
        return new File(path).getCanonicalFile().toURI().toURL();
    }

    /** The jar for the directory at `index` of the original class path. Linking a `+` of strings would slow every start. */
    private static String standIn(int index) {
        return new StringBuilder(DIRECTORY).append("/classes-").append(index).append(".zip").toString();
    }

    /** Returns the options with which a JVM uses the archive. */
    private static List<String> write(Path archive, String mainClass) throws IOException, InterruptedException {
        List<String> entries = Arrays.asList(System.getProperty("java.class.path").split(":"));
        List<String> jars = new ArrayList<>();
        List<String> directories = new ArrayList<>();
        for (String entry : entries) {
            (new File(entry).isFile() ? jars : directories).add(entry);
        }
        Set<String> classes = reachableFrom(LAUNCHER, mainClass);
        Set<String> files = hidingClasses(jars, directories);
        classes.stream().map(name -> name + ".class").filter(WhispClassArchive::isInDirectory).forEach(files::add);
        jars.addAll(0, packStandIns(files, entries));
        for (String name : jars) {
            if (!Files.getLastModifiedTime(Paths.get(name)).equals(OUTPUT_TIME)) {
                Files.setLastModifiedTime(Paths.get(name), OUTPUT_TIME);
            }
        }

        Path list = Files.write(Files.createTempFile("classes", ".txt"), classes, UTF_8);
        List<String> dumping = new ArrayList<>(OPTIONS);
        dumping.addAll(Arrays.asList("-XX:ArchiveClassesAtExit=" + archive, "-cp", String.join(":", jars)));
        runJvm(dumping, "--load", list);
        if (!Files.exists(archive)) {
            throw new IOException("the JVM wrote none");
        }

        jars.addAll(directories);
        List<String> starting = new ArrayList<>(OPTIONS);
        starting.addAll(Arrays.asList("-Xlog:cds*=off", "-XX:SharedArchiveFile=" + archive, "-cp", String.join(":", jars)));
        runJvm(starting, "--verify", list);
        return starting;
    }

    /** Packs each of `files` into the stand-in of the first of `entries` that has it, and returns the jars. */
    private static List<String> packStandIns(Set<String> files, List<String> entries) throws IOException {
        // These classes are loaded before a code source can be replaced, so they need a jar of their own.
        Set<String> own = new TreeSet<>(Arrays.asList(LAUNCHER + ".class", SELF + ".class"));
        List<String> jars = new ArrayList<>(Arrays.asList(DIRECTORY + "/launcher.zip"));
        pack(own, Paths.get(jars.get(0)));
        Set<String> remaining = new TreeSet<>(files);
        remaining.removeAll(own);
        for (int index = 0; index < entries.size(); index++) {
            String entry = entries.get(index);
            Set<String> found = new TreeSet<>();
            if (new File(entry).isDirectory()) {
                remaining.stream().filter(path -> new File(entry, path).isFile()).forEach(found::add);
            }
            if (!found.isEmpty()) {
                remaining.removeAll(found);
                pack(found, Paths.get(standIn(index)));
                jars.add(standIn(index));
            }
        }
        return jars;
    }

    /** The nearest classes come first. The search ends at those of the JDK. */
    private static Set<String> reachableFrom(String... roots) throws IOException {
        Set<String> found = new LinkedHashSet<>();
        Deque<String> queue = new ArrayDeque<>(Arrays.asList(roots));
        while (!queue.isEmpty() && found.size() < MAX_CLASSES) {
            String name = queue.remove();
            URL file = found.add(name) ? LOADER.getResource(name + ".class") : null;
            if (file != null && !file.getProtocol().equals("jrt")) {
                try (InputStream bytes = file.openStream()) {
                    queue.addAll(referencedClasses(new DataInputStream(new BufferedInputStream(bytes))));
                }
            }
        }
        return found;
    }

    /** Reads the constant pool (The Java Virtual Machine Specification, section 4.4). */
    private static List<String> referencedClasses(DataInputStream file) throws IOException {
        file.readLong();
        String[] texts = new String[file.readUnsignedShort()];
        List<Integer> names = new ArrayList<>();
        for (int index = 1; index < texts.length; index++) {
            int tag = file.readUnsignedByte();
            if (tag == 1) {
                texts[index] = file.readUTF();
            } else if (tag == 7) {
                names.add(file.readUnsignedShort());
            } else if (tag == 5 || tag == 6) {
                file.readLong();
                index++;
            } else {
                file.readFully(new byte[tag == 15 ? 3 : tag == 8 || tag == 16 || tag >= 19 ? 2 : 4]);
            }
        }
        List<String> classes = new ArrayList<>();
        for (int name : names) {
            if (name < texts.length && texts[name] != null && !texts[name].startsWith("[")) {
                classes.add(texts[name]);
            }
        }
        return classes;
    }

    /** The class files in directories that the class loader prefers to those of a jar. */
    private static Set<String> hidingClasses(List<String> jars, List<String> directories) throws IOException {
        Set<String> files = new TreeSet<>();
        for (String name : jars) {
            try (ZipFile jar = new ZipFile(name)) {
                for (ZipEntry entry : Collections.list(jar.entries())) {
                    String path = entry.getName().replaceFirst("^META-INF/versions/\\d+/", "");
                    boolean exists = directories.stream().anyMatch(directory -> new File(directory, path).isFile());
                    if (exists && path.endsWith(".class") && isInDirectory(path)) {
                        files.add(path);
                    }
                }
            }
        }
        return files;
    }

    private static boolean isInDirectory(String path) {
        URL file = LOADER.getResource(path);
        return file != null && file.getProtocol().equals("file");
    }

    private static void pack(Set<String> files, Path jar) throws IOException {
        try (ZipOutputStream output = new ZipOutputStream(Files.newOutputStream(jar))) {
            byte[] buffer = new byte[1 << 16];
            for (String path : files) {
                ZipEntry entry = new ZipEntry(path);
                entry.setTime(OUTPUT_TIME.toMillis());
                output.putNextEntry(entry);
                try (InputStream input = LOADER.getResourceAsStream(path)) {
                    for (int length = input.read(buffer); length >= 0; length = input.read(buffer)) {
                        output.write(buffer, 0, length);
                    }
                }
            }
        }
    }

    /** Runs this program in another JVM. */
    private static void runJvm(List<String> options, String mode, Path list) throws IOException, InterruptedException {
        Path log = Files.createTempFile("archive", ".log");
        String java = Paths.get(System.getProperty("java.home"), "bin", "java").toString();
        ProcessBuilder jvm = new ProcessBuilder(java, "-XX:+UseSerialGC", "-XX:TieredStopAtLevel=1", "-Xmx256m", SELF, mode,
                list.toString());
        jvm.command().addAll(1, options);
        if (jvm.redirectErrorStream(true).redirectOutput(log.toFile()).start().waitFor() != 0) {
            List<String> lines = new ArrayList<>(Arrays.asList(new String(Files.readAllBytes(log), UTF_8).split("\n")));
            lines.removeIf(line -> line.startsWith("\t"));
            throw new IOException("the JVM has failed: " + (lines.isEmpty() ? "" : lines.get(lines.size() - 1)));
        }
    }

    /** The launcher relies on the JDK's internals. If they differ in this JVM, the action gets no archive. */
    private static void verify(Path list) throws IOException, ReflectiveOperationException {
        restoreClassPath();
        String standIns = locationOf(DIRECTORY) + "classes-";
        for (Class<?> loaded : load(list)) {
            CodeSource source = loaded.getProtectionDomain().getCodeSource();
            if (source != null && String.valueOf(source.getLocation()).startsWith(standIns)) {
                throw new IllegalStateException("the code source of " + loaded.getName() + " would change");
            }
        }
    }

    private static List<Class<?>> load(Path list) throws IOException {
        List<Class<?>> classes = new ArrayList<>();
        for (String name : Files.readAllLines(list, UTF_8)) {
            try {
                Class<?> loaded = Class.forName(name.replace('/', '.'), false, LOADER);
                classes.add(loaded);
                // Listing the constructors links the class, so that its verification is archived too.
                loaded.getDeclaredConstructors();
            } catch (ClassNotFoundException | LinkageError | SecurityException error) {
                // The class belongs to an optional dependency, or needs one.
            }
        }
        return classes;
    }

    private static String quote(String text) {
        return "'" + text.replace("'", "'\\''") + "'";
    }
}
