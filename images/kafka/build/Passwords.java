import static java.nio.charset.StandardCharsets.UTF_8;

import java.io.IOException;
import java.nio.file.Files;
import java.nio.file.NoSuchFileException;
import java.nio.file.Path;
import java.security.MessageDigest;
import java.util.List;
import java.util.Map;
import javax.security.auth.callback.Callback;
import javax.security.auth.callback.NameCallback;
import javax.security.auth.callback.UnsupportedCallbackException;
import javax.security.auth.login.AppConfigurationEntry;
import org.apache.kafka.common.security.auth.AuthenticateCallbackHandler;
import org.apache.kafka.common.security.plain.PlainAuthenticateCallback;

/** Checks PLAIN logins against the current secret files. Kafka's handler loads passwords once. */
public class Passwords implements AuthenticateCallbackHandler {
  /** For the tunnel listener. Rejects all logins while there is no link. */
  public static class Link extends Passwords {
    @Override
    boolean accepts(String user, byte[] password) throws IOException {
      return matches(Path.of(System.getProperty("backlot.link")), password) && "link".equals(user);
    }
  }

  boolean accepts(String user, byte[] password) throws IOException {
    // Read in the order in which a rotation moves a password, so that it cannot be missed.
    for (String version : List.of("next", "current", "previous")) {
      if (matches(Path.of(System.getProperty("backlot.app"), version), password)) {
        return "app".equals(user);
      }
    }
    return false;
  }

  static boolean matches(Path file, byte[] password) throws IOException {
    try {
      return MessageDigest.isEqual(password, Files.readString(file).strip().getBytes(UTF_8));
    } catch (NoSuchFileException absent) {
      return false;
    }
  }

  @Override
  public void handle(Callback[] callbacks) throws IOException, UnsupportedCallbackException {
    String user = null;
    for (Callback callback : callbacks) {
      if (callback instanceof NameCallback name) {
        user = name.getDefaultName();
      } else if (callback instanceof PlainAuthenticateCallback login) {
        login.authenticated(accepts(user, new String(login.password()).getBytes(UTF_8)));
      } else {
        throw new UnsupportedCallbackException(callback);
      }
    }
  }

  @Override
  public void configure(
      Map<String, ?> configs, String mechanism, List<AppConfigurationEntry> jaas) {}

  @Override
  public void close() {}
}
