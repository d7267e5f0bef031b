import static java.nio.charset.StandardCharsets.UTF_8;
import static org.apache.cassandra.auth.Permission.*;

import com.fasterxml.jackson.core.type.TypeReference;
import com.google.common.hash.*;
import java.io.IOException;
import java.nio.file.*;
import java.util.*;
import java.util.concurrent.ConcurrentHashMap;
import org.apache.cassandra.auth.*;
import org.apache.cassandra.config.DatabaseDescriptor;
import org.apache.cassandra.cql3.QueryProcessor;
import org.apache.cassandra.dht.Murmur3Partitioner.LongToken;
import org.apache.cassandra.schema.*;
import org.apache.cassandra.service.StorageService;

/**
 * Accounts are no roles: each member has them in its memory, from a file of the verbs. So members
 * do not write over each other, no cache is behind, and no backup has them. A role could also set
 * its own password, and would keep and pass on all rights on the tables that it has made.
 */
public class Accounts {
  static final Map<String, Account> ALL = new ConcurrentHashMap<>();
  static final Map<String, Set<Permission>> ACCESS = Map.of("Read", Set.of(SELECT),
      "Write", Set.of(SELECT, MODIFY), "Own", Set.of(SELECT, MODIFY, CREATE, ALTER, DROP));
  /** Nobody logs in as it. A right of it marks a keyspace that was made here, and ends with it. */
  static final String MAKER = "cassandra";

  /** `on` is a keyspace, or with a dot a table, or the beginning of tables and `*`. */
  record Grant(String access, String on) {
    boolean covers(String name) {
      if (!on.endsWith("*")) return on.equals(name);
      return name.regionMatches(0, on, 0, on.length() - 1);
    }
  }

  record Wanted(String directory, List<Grant> grants) {}

  record Rights(Set<HashCode> passwords, List<Grant> grants) {}

  /** All its sessions share it, and so have other rights from their next statement on. */
  static class Account extends AuthenticatedUser {
    static final Rights NONE = new Rights(Set.of(), List.of());
    volatile Rights rights = NONE;

    Account(String name) {
      super(name);
    }

    /** To such a user Cassandra refuses all statements about roles, and gives no right itself. */
    @Override
    public boolean isAnonymous() {
      return true;
    }

    /** It is asked about a table, then about all tables of the keyspace, then about that. */
    @Override
    public Set<Permission> getPermissions(IResource resource) {
      var all = EnumSet.noneOf(Permission.class);
      if (resource instanceof DataResource it && (it.isTableLevel() || it.isAllTablesLevel())
          && Backup.isOfUsers(it.getKeyspace())) {
        String name = it.getKeyspace() + (it.isTableLevel() ? "." + it.getTable() : "");
        for (var grant : rights.grants)
          if (grant.covers(name)) all.addAll(ACCESS.get(grant.access));
      }
      return all;
    }
  }

  /** Who is no account is left to Cassandra. */
  static class Login implements IAuthenticator.SaslNegotiator {
    final IAuthenticator.SaslNegotiator ofRoles =
        DatabaseDescriptor.getAuthenticator().newSaslNegotiator(null);
    Account account;

    @Override
    public byte[] evaluateResponse(byte[] response) {
      byte[] challenge = ofRoles.evaluateResponse(response); // which refuses other forms
      String[] words = new String(response, UTF_8).split("\0");
      var named = ALL.get(words[1]);
      account = named != null && named.rights.passwords.contains(digest(words[2])) ? named : null;
      return challenge;
    }

    @Override
    public boolean isComplete() {
      return ofRoles.isComplete();
    }

    @Override
    public AuthenticatedUser getAuthenticatedUser() {
      return account != null ? account : ofRoles.getAuthenticatedUser();
    }
  }

  static HashCode digest(String password) {
    return Hashing.sha256().hashString(password, UTF_8);
  }

  /** Reads the file and the passwords. Answers whether anything was changed. */
  public static synchronized boolean takeAccounts() throws IOException {
    var form = new TypeReference<Map<String, Wanted>>() {};
    var wanted = Backlot.JSON.readValue(Path.of("/run/db/accounts").toFile(), form);
    var gone = ALL.values().stream().filter(it -> !wanted.containsKey(it.getName())).toList();
    for (var it : gone) ALL.remove(it.getName()).rights = Account.NONE;
    Clients.endSessions(gone);
    boolean changed = !gone.isEmpty();
    for (var it : wanted.entrySet()) {
      var rights = new Rights(new HashSet<>(), it.getValue().grants);
      for (String slot : List.of("a", "b"))
        try {
          String password = Files.readString(Path.of(it.getValue().directory, slot));
          rights.passwords.add(digest(password.strip()));
        } catch (NoSuchFileException absent) {
          // there are two during a rotation only
        }
      var account = ALL.computeIfAbsent(it.getKey(), Account::new);
      changed |= !rights.equals(account.rights);
      account.rights = rights;
    }
    return changed;
  }

  /** Members may do so at the same time: they write the same, as a keyspace has no id. */
  public static void makeKeyspaces(String[] names) throws Exception {
    Backup.awaitSchema(false); // or it would write over one that this member has not heard of
    for (String name : names) {
      if (Schema.instance.getKeyspaceMetadata(name) != null) continue;
      DatabaseDescriptor.getAuthorizer().grant(AuthenticatedUser.SYSTEM_USER, Set.of(CREATE),
          DataResource.keyspace(name), RoleResource.role(MAKER));
      int ring = StorageService.instance.getTokenMetadata().getAllEndpoints().size();
      var keyspace = KeyspaceMetadata.create(name, KeyspaceParams.nts("dc1", Math.min(3, ring)));
      Restore.query(keyspace.toCqlString(false, true));
    }
  }

  public static List<String> madeKeyspaces() {
    String query = "SELECT resource FROM system_auth.role_permissions WHERE role = '" + MAKER + "'";
    List<String> names = new ArrayList<>();
    for (var row : QueryProcessor.process(query, Backup.majority("system_auth", new LongToken(0))))
      if (row.getString("resource").matches("data/\\w+"))
        names.add(row.getString("resource").substring("data/".length()));
    return names;
  }
}
