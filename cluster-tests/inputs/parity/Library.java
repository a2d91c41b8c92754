import java.nio.file.Files;
import java.nio.file.Path;

/** A class that is uploaded compiled, as those of a jar are. */
public class Library {
    public static String readAtCodeSource(String name) throws Exception {
        Path source = Path.of(Library.class.getProtectionDomain().getCodeSource().getLocation().toURI());
        return Files.readString(source.resolve(name));
    }
}
