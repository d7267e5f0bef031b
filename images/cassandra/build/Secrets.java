import static java.nio.charset.StandardCharsets.UTF_8;

import com.google.common.hash.*;
import java.io.*;
import java.nio.file.*;
import java.util.*;
import org.apache.cassandra.auth.AuthenticatedUser;
import org.apache.cassandra.exceptions.AuthenticationException;
import org.mindrot.jbcrypt.BCrypt;

/**
 * For `app` and `admin` only the files of their secrets count, at each login. So they have two
 * passwords during a rotation, and no member that is behind can bring an older one back.
 */
public class Secrets {
  static final Set<String> ROLES = Set.of("app", "admin");

  static HashCode digest(String password) {
    return Hashing.sha256().hashString(password, UTF_8);
  }

  /** Of those files that are there: there are two during a rotation only. */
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

  /** The role's hash follows, for older images. Answers whether it had to. */
  public static boolean storePassword(String role) throws IOException {
    var file = Path.of(System.getenv("DB_SECRETS"), role, "current");
    String password = Files.readString(file).strip(), where = " WHERE role = '" + role + "'";
    login(role, digest(password));
    if (Link.isGuest()) return false; // the roles are the source's
    var rows = Accounts.ofRights("SELECT salted_hash FROM system_auth.roles" + where);
    if (rows.isEmpty()) return false; // a person has dropped it
    var row = rows.one();
    if (row.has("salted_hash") && BCrypt.checkpw(password, row.getString("salted_hash")))
      return false;
    String hash = BCrypt.hashpw(password, BCrypt.gensalt());
    Accounts.ofRights("UPDATE system_auth.roles SET salted_hash = '" + hash + "'" + where);
    return true;
  }
}
