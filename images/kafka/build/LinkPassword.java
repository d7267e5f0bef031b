import static java.nio.charset.StandardCharsets.UTF_8;

import java.io.IOException;
import java.nio.file.Files;
import java.nio.file.NoSuchFileException;
import java.nio.file.Path;
import java.security.MessageDigest;
import org.apache.kafka.common.security.plain.internals.PlainServerCallbackHandler;

/** PLAIN authentication for the tunnel listener. Rejects all logins while there is no link. */
public class LinkPassword extends PlainServerCallbackHandler {
  @Override
  protected boolean authenticate(String user, char[] password) throws IOException {
    byte[] given = new String(password).getBytes(UTF_8);
    try {
      String known = Files.readString(Path.of(System.getProperty("backlot.link")));
      return MessageDigest.isEqual(given, known.strip().getBytes(UTF_8)) && "link".equals(user);
    } catch (NoSuchFileException absent) {
      return false;
    }
  }
}
