import static java.nio.charset.StandardCharsets.UTF_8;

import com.google.common.hash.*;
import java.io.*;
import java.nio.file.*;
import java.util.*;
import org.apache.cassandra.auth.AuthenticatedUser;
import org.apache.cassandra.exceptions.AuthenticationException;
import org.mindrot.jbcrypt.BCrypt;

/**
 * Authenticates `app` and `admin` against their secret files at each login. This allows two
 * passwords during a rotation, and a lagging member cannot reinstate an old one.
 */
public class Secrets {
  static final Set<String> ROLES = Set.of("app", "admin");

  static HashCode digest(String password) {
    return Hashing.sha256().hashString(password, UTF_8);
  }

  /** Returns the digests of the files that exist. There are two only during a rotation. */
  static Set<HashCode> passwords(Path directory, String... files) {
    Set<HashCode> all = new HashSet<>();
    for (String file : files)
      try {
        all.add(digest(Files.readString(directory.resolve(file)).strip()));
      } catch (IOException error) {
        if (!(error instanceof NoSuchFileException)) throw new UncheckedIOException(error);
      }
    return all;
  }

  /** Files are read in the order in which a password moves through them. */
  static AuthenticatedUser login(String role, HashCode password) {
    var directory = Path.of(System.getenv("DB_SECRETS"), role);
    if (passwords(directory, "next", "current", "previous").contains(password))
      return new AuthenticatedUser(role);
    throw new AuthenticationException(
        "Provided username " + role + " and/or password are incorrect");
  }

  /** Replaces an outdated password hash in system_auth. Returns whether it changed. */
  public static boolean storePassword(String role) throws IOException {
    var file = Path.of(System.getenv("DB_SECRETS"), role, "current");
    String password = Files.readString(file).strip(), where = " WHERE role = '" + role + "'";
    login(role, digest(password));
    if (Link.isGuest()) return false; // the source owns the roles
    var rows = Accounts.ofRights("SELECT salted_hash FROM system_auth.roles" + where);
    if (rows.isEmpty()) return false; // the role was dropped manually
    var row = rows.one();
    if (row.has("salted_hash") && BCrypt.checkpw(password, row.getString("salted_hash")))
      return false;
    String hash = BCrypt.hashpw(password, BCrypt.gensalt());
    Accounts.ofRights("UPDATE system_auth.roles SET salted_hash = '" + hash + "'" + where);
    return true;
  }
}
