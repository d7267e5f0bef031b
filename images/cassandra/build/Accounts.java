import static java.nio.charset.StandardCharsets.UTF_8;
import static org.apache.cassandra.auth.Permission.*;

import com.fasterxml.jackson.core.type.TypeReference;
import com.google.common.hash.HashCode;
import java.io.IOException;
import java.nio.file.*;
import java.util.*;
import java.util.concurrent.ConcurrentHashMap;
import org.apache.cassandra.auth.*;
import org.apache.cassandra.config.DatabaseDescriptor;
import org.apache.cassandra.cql3.*;
import org.apache.cassandra.dht.Murmur3Partitioner.LongToken;
import org.apache.cassandra.schema.*;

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
  static final String RIGHTS = "system_auth.role_permissions";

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

  /** Who is no account, and has no secret, is left to Cassandra. */
  static class Login implements IAuthenticator.SaslNegotiator {
    final IAuthenticator.SaslNegotiator ofRoles =
        DatabaseDescriptor.getAuthenticator().newSaslNegotiator(null);
    String name;
    HashCode password;

    @Override
    public byte[] evaluateResponse(byte[] response) {
      byte[] challenge = ofRoles.evaluateResponse(response); // which refuses other forms
      String[] words = new String(response, UTF_8).split("\0");
      name = words[1];
      password = Secrets.digest(words[2]);
      return challenge;
    }

    @Override
    public boolean isComplete() {
      return ofRoles.isComplete();
    }

    @Override
    public AuthenticatedUser getAuthenticatedUser() {
      if (Secrets.ROLES.contains(name)) return Secrets.login(name, password);
      var account = ALL.get(name);
      if (account != null && account.rights.passwords.contains(password)) return account;
      return ofRoles.getAuthenticatedUser();
    }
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
      var passwords = Secrets.passwords(Path.of(it.getValue().directory), "a", "b");
      var rights = new Rights(passwords, it.getValue().grants);
      var account = ALL.computeIfAbsent(it.getKey(), Account::new);
      changed |= !rights.equals(account.rights);
      account.rights = rights;
    }
    return changed;
  }

  /** Members may do so at the same time: they write the same, as a keyspace has no id. */
  public static void makeKeyspaces(String[] names) throws Exception {
    Backup.awaitSchema(false); // or it would write over one that this member has not heard of
    for (String name : names) makeKeyspace(name, false);
  }

  /** Rights come first, so that it is never there without them. */
  public static void makeKeyspace(String name, boolean isOfApp) {
    if (Schema.instance.getKeyspaceMetadata(name) != null) return;
    Link.checkKeyspacesMayChange();
    if (Guest.isParting()) throw new IllegalStateException(Guest.PARTING);
    var rights = DatabaseDescriptor.getAuthorizer();
    var it = DataResource.keyspace(name);
    var by = AuthenticatedUser.SYSTEM_USER;
    rights.grant(by, Set.of(CREATE), it, RoleResource.role(MAKER));
    if (isOfApp) rights.grant(by, it.applicablePermissions(), it, RoleResource.role("app"));
    var keyspace = KeyspaceMetadata.create(name, KeyspaceParams.local());
    Restore.query(Site.with(keyspace, Site.usualCopies()).toCqlString(false, true));
  }

  public static void removeKeyspace(String name) {
    if (Link.isGuest()) throw new IllegalStateException("it is the source's, too: drop it there");
    if (Guest.isParting()) throw new IllegalStateException(Guest.PARTING);
    Restore.query("DROP KEYSPACE IF EXISTS " + ColumnIdentifier.maybeQuote(name));
  }

  /** When `app` got the right to drop it, which ends with it: empty if never; null without it. */
  public static String keyspaceId(String name, boolean needsAgreement) throws Exception {
    if (needsAgreement) Backup.awaitSchema(false, 2);
    if (Schema.instance.getKeyspaceMetadata(name) == null) return null;
    var rows = ofRights("SELECT writetime(permissions['DROP']) AS at FROM " + RIGHTS
        + " WHERE role = 'app' AND resource = 'data/" + name + "'");
    return rows.isEmpty() || !rows.one().has("at") ? "" : "" + rows.one().getLong("at");
  }

  static UntypedResultSet ofRights(String statement) {
    return QueryProcessor.process(statement, Backup.majority("system_auth", new LongToken(0)));
  }

  public static List<String> madeKeyspaces() {
    List<String> names = new ArrayList<>();
    for (var row : ofRights("SELECT resource FROM " + RIGHTS + " WHERE role = '" + MAKER + "'"))
      if (row.getString("resource").matches("data/\\w+"))
        names.add(row.getString("resource").substring("data/".length()));
    return names;
  }
}
