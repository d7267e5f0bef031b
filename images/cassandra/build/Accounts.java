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
 * Accounts are not Cassandra roles. Each member loads them into memory from a file that the verbs
 * write. Members therefore cannot overwrite each other, no cache is stale, and backups contain no
 * accounts. A role could also change its own password, and could keep and grant all permissions on
 * the tables that it created.
 */
public class Accounts {
  static final Map<String, Account> ALL = new ConcurrentHashMap<>();
  static final Map<String, Set<Permission>> ACCESS = Map.of("Read", Set.of(SELECT),
      "Write", Set.of(SELECT, MODIFY), "Own", Set.of(SELECT, MODIFY, CREATE, ALTER, DROP));
  /**
   * A role that cannot log in. A permission granted to it marks a keyspace as created by this
   * image, and is dropped with the keyspace.
   */
  static final String MAKER = "cassandra";
  static final String RIGHTS = "system_auth.role_permissions";

  /** `on` is KEYSPACE, KEYSPACE.TABLE or KEYSPACE.PREFIX*. */
  record Grant(String access, String on) {
    boolean covers(String name) {
      if (!on.endsWith("*")) return on.equals(name);
      return name.regionMatches(0, on, 0, on.length() - 1);
    }
  }

  record Wanted(String directory, List<Grant> grants) {}

  record Rights(Set<HashCode> passwords, List<Grant> grants) {}

  /** Shared by the account's sessions, so permission changes apply to their next statement. */
  static class Account extends AuthenticatedUser {
    static final Rights NONE = new Rights(Set.of(), List.of());
    volatile Rights rights = NONE;

    Account(String name) {
      super(name);
    }

    /** Cassandra rejects role statements from anonymous users and grants them nothing. */
    @Override
    public boolean isAnonymous() {
      return true;
    }

    /** Called for the table, then for all tables of its keyspace, then for the keyspace. */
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

  /** Delegates to Cassandra for users that are not accounts and have no managed secret. */
  static class Login implements IAuthenticator.SaslNegotiator {
    final IAuthenticator.SaslNegotiator ofRoles =
        DatabaseDescriptor.getAuthenticator().newSaslNegotiator(null);
    String name;
    HashCode password;

    @Override
    public byte[] evaluateResponse(byte[] response) {
      byte[] challenge = ofRoles.evaluateResponse(response); // rejects malformed responses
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

  /** Reloads the accounts file and the passwords. Returns whether anything changed. */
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

  /** Safe to run on several members at once: keyspaces have no ID, so the writes are identical. */
  public static void makeKeyspaces(String[] names) throws Exception {
    Backup.awaitSchema(false); // avoids overwriting a keyspace that has not propagated yet
    for (String name : names) makeKeyspace(name, false);
  }

  /** Grants the permissions first, so that the keyspace never exists without them. */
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
    if (Link.isGuest())
      throw new IllegalStateException("the keyspace is shared by a link. Drop it on the source");
    if (Guest.isParting()) throw new IllegalStateException(Guest.PARTING);
    Restore.query("DROP KEYSPACE IF EXISTS " + ColumnIdentifier.maybeQuote(name));
  }

  /**
   * Returns the time at which `app` was granted DROP, a permission that is removed with the
   * keyspace. Empty if it was never granted; null if the keyspace does not exist.
   */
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
