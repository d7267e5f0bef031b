import static java.nio.charset.StandardCharsets.UTF_8;

import java.io.IOException;
import java.nio.file.Files;
import java.nio.file.NoSuchFileException;
import java.nio.file.Path;
import java.security.MessageDigest;
import org.apache.kafka.common.security.plain.internals.PlainServerCallbackHandler;

/** PLAIN by the secret's files as they are now. Kafka's own handler knows those of its start. */
public class Passwords extends PlainServerCallbackHandler {
  @Override
  protected boolean authenticate(String user, char[] password) throws IOException {
    byte[] given = new String(password).getBytes(UTF_8);
    // In the order in which a value moves, so that it is not missed on its way.
    for (String version : new String[] {"next", "current", "previous"}) {
      try {
        String known = Files.readString(Path.of(System.getProperty("backlot.app"), version));
        if (MessageDigest.isEqual(given, known.strip().getBytes(UTF_8))) return "app".equals(user);
      } catch (NoSuchFileException absent) {
        // Only a rotation has two.
      }
    }
    return false;
  }
}
