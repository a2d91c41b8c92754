import static java.nio.charset.StandardCharsets.UTF_8;

import com.google.gson.Gson;
import com.google.gson.JsonElement;
import com.google.gson.JsonObject;
import com.google.gson.JsonParser;
import java.io.InputStream;
import java.net.HttpURLConnection;
import java.net.URI;
import java.nio.channels.FileChannel;
import java.nio.file.FileSystems;
import java.nio.file.Files;
import java.nio.file.Path;
import java.nio.file.StandardOpenOption;
import java.util.ArrayList;
import java.util.Base64;
import java.util.Collections;
import java.util.LinkedHashMap;
import java.util.List;
import java.util.Map;
import java.util.Random;
import java.util.ServiceLoader;
import java.util.UUID;
import java.util.concurrent.Callable;
import java.util.concurrent.CompletableFuture;
import java.util.function.Supplier;

/** The Java function of the parity test. */
public class Probes {
    private static final String GREETING = System.getenv("GREETING");
    private static final Random GENERATOR = new Random();
    private static final Gson GSON = new Gson();
    private static int calls;

    public static JsonObject main(JsonObject args) throws Exception {
        calls++;
        String token = args.get("token").getAsString();
        Path scratch = Files.writeString(Files.createTempFile("call", null), token);
        meet(token, args.getAsJsonArray("callers"));

        Map<String, Callable<Object>> probes = new LinkedHashMap<>();
        probes.put("connection", () -> api("GET", "triggers/" + token, null).get("name"));
        probes.put("api", () -> api("POST", "actions/echo?blocking=true&result=true", Map.of("token", token)));
        probes.put("temporary file", () -> Files.readString(scratch));
        probes.put("locks", () -> lock(scratch));
        probes.put("threads", () -> CompletableFuture.supplyAsync(() -> token).get());
        probes.put("child process", () -> childProcess(token));
        probes.put("seeded random numbers", () -> new Random(1).nextInt());
        probes.put("resources", () -> Collections.list(Probes.class.getClassLoader().getResources("data.txt")).toString());
        probes.put("resources at the code source", () -> Library.readAtCodeSource("data.txt"));
        probes.put("code sources", () -> List.of(codeSource(Probes.class), codeSource(Library.class), codeSource(Gson.class)));
        probes.put("class path", () -> System.getProperty("java.class.path"));
        probes.put("plug-ins", Probes::scanCodeSource);
        probes.put("services", () -> ServiceLoader.load(Supplier.class).findFirst().get().get());
        probes.put("stack trace", () -> new Exception().getStackTrace()[0].toString());
        probes.put("top level", () -> List.of(GREETING, calls));
        probes.put("memory", () -> allocate(args.get("megabytes").getAsInt()));
        Map<String, Object> answers = new LinkedHashMap<>();
        probes.forEach((name, probe) -> answers.put(name, attempt(probe)));

        List<Object> numbers = List.of(Math.random(), GENERATOR.nextDouble(), UUID.randomUUID());
        boolean hasArchive = Files.readString(Path.of("/proc/self/maps")).contains("/start.jsa");
        return GSON.toJsonTree(Map.of("probes", answers, "random", numbers, "hasArchive", hasArchive)).getAsJsonObject();
    }

    private static Object attempt(Callable<Object> probe) {
        try {
            return probe.call();
        } catch (Exception | OutOfMemoryError error) {
            return Map.of("failed", error.toString());
        }
    }

    private static JsonObject api(String method, String path, Object body) throws Exception {
        URI uri = URI.create(System.getenv("__OW_API_HOST") + "/api/v1/namespaces/_/" + path);
        HttpURLConnection request = (HttpURLConnection) uri.toURL().openConnection();
        String key = Base64.getEncoder().encodeToString(System.getenv("__OW_API_KEY").getBytes(UTF_8));
        request.setRequestMethod(method);
        request.setRequestProperty("Authorization", "Basic " + key);
        request.setRequestProperty("Accept", "application/json");
        if (body != null) {
            request.setRequestProperty("Content-Type", "application/json");
            request.setDoOutput(true);
            request.getOutputStream().write(GSON.toJson(body).getBytes(UTF_8));
        }
        try (InputStream response = request.getResponseCode() < 400 ? request.getInputStream() : request.getErrorStream()) {
            return JsonParser.parseString(new String(response.readAllBytes(), UTF_8)).getAsJsonObject();
        }
    }

    private static void meet(String token, Iterable<JsonElement> callers) throws Exception {
        api("PUT", "triggers/" + token, Map.of());
        for (JsonElement caller : callers) {
            while (api("GET", "triggers/" + caller.getAsString(), null).has("error")) {
                Thread.sleep(50);
            }
        }
    }

    private static boolean lock(Path file) throws Exception {
        try (FileChannel channel = FileChannel.open(file, StandardOpenOption.WRITE)) {
            return channel.tryLock().isValid();
        }
    }

    private static List<Object> childProcess(String token) throws Exception {
        Process child = new ProcessBuilder("sh", "-c", "echo $0 $GREETING; exit 3", token).start();
        return List.of(new String(child.getInputStream().readAllBytes(), UTF_8), child.waitFor());
    }

    private static URI codeSource(Class<?> type) throws Exception {
        return type.getProtectionDomain().getCodeSource().getLocation().toURI();
    }

    /** No class refers to a plug-in, so the class archive has none. */
    private static List<String> scanCodeSource() throws Exception {
        Path source = Path.of(codeSource(Probes.class));
        Path root = Files.isDirectory(source) ? source : FileSystems.newFileSystem(source).getPath("/");
        List<String> found = new ArrayList<>();
        Files.list(root.resolve("plugins")).forEach(file -> found.add(file.getFileName().toString()));
        return found;
    }

    private static int allocate(int megabytes) {
        return new byte[megabytes * 4][256 << 10].length;
    }
}
