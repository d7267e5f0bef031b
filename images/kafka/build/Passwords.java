import static java.nio.charset.StandardCharsets.UTF_8;

import java.io.IOException;
import java.nio.file.Files;
import java.nio.file.NoSuchFileException;
import java.nio.file.Path;
import java.security.MessageDigest;
import org.apache.kafka.common.security.plain.internals.PlainServerCallbackHandler;

/** Checks PLAIN logins against the current secret files. Kafka's handler loads passwords once. */
public class Passwords extends PlainServerCallbackHandler {
  @Override
  protected boolean authenticate(String user, char[] password) throws IOException {
    byte[] given = new String(password).getBytes(UTF_8);
    // Read in the order in which a rotation moves a password, so that it cannot be missed.
    for (String version : new String[] {"next", "current", "previous"}) {
      try {
        String known = Files.readString(Path.of(System.getProperty("backlot.app"), version));
        if (MessageDigest.isEqual(given, known.strip().getBytes(UTF_8))) return "app".equals(user);
      } catch (NoSuchFileException absent) {
        // A second file exists only during a rotation.
      }
    }
    return false;
  }
}
