import java.nio.file.Files;
import java.util.*;
import java.util.concurrent.*;
import org.apache.cassandra.auth.*;
import org.apache.cassandra.config.DatabaseDescriptor;
import org.apache.cassandra.db.SystemKeyspace;
import org.apache.cassandra.gms.ApplicationState;
import org.apache.cassandra.locator.DynamicEndpointSnitch;
import org.apache.cassandra.schema.*;
import org.apache.cassandra.service.StorageService;
import org.apache.cassandra.utils.FBUtilities;

/**
 * Fills a guest data center and verifies that it is in sync. Hints do not prove that: they are
 * bounded, and a crash loses the latest ones. The proof is a repair with the source, with no
 * disconnection since the repair started.
 */
class Guest {
  static final String TOO_OLD = "the target has been out of sync for 10 days and would resurrect"
      + " deleted rows. Delete the link, and create a new one to an empty Database";
  static final String PARTING = "Schema changes are blocked until all members have applied the"
      + " link's removal. Recover or replace the members that are down. If that is refused and"
      + " they are permanently lost, run nodetool removenode, which discards their data";
  /** Gossips the state file `met`: the hour in which the member was last in sync. */
  static final ApplicationState MET = ApplicationState.X9;
  static volatile Set<String> compared = Set.of();
  static volatile String failure = "";
  static Future<?> work = CompletableFuture.completedFuture(null);
  static Set<String> lastRuns = Set.of();
  static int calmSeconds;

  static long hour() {
    return TimeUnit.MILLISECONDS.toHours(System.currentTimeMillis());
  }

  /** Uses the default of `gc_grace_seconds`. */
  static boolean isTooOld() {
    return !Site.note("met").isEmpty() && hour() - Long.parseLong(Site.note("met")) >= 240;
  }

  /** A member added later streams from the other guests, so it inherits the age of their data. */
  static boolean lacksAge() {
    return Link.isGuest() && !Site.isClosed() && Site.note("met").isEmpty();
  }

  static void shareAge() throws Exception {
    if (lacksAge() || !Site.isClosed() && !SystemKeyspace.bootstrapComplete()) {
      var oldest = Site.members().stream().filter(Site::isUp).map(it -> Link.gossipValue(it, MET))
          .filter(it -> !it.isEmpty()).mapToLong(Long::parseLong).min();
      if (oldest.isPresent()) Site.note("met", "" + oldest.getAsLong());
    }
    Link.publish(MET, Site.note("met"));
  }

  /** Whether the link has ended, but another member could still send the schema to the source. */
  static boolean isParting() {
    return Link.wanted != null && !Site.GUEST_OF.isEmpty() && !Link.isGuest()
        && !Link.allPublish(Link.id()) && Schema.instance.distributedKeyspaces().stream()
            .anyMatch(it -> !Link.formerEnds(it).isEmpty());
  }

  static boolean isFilled() {
    return !Site.isClosed() || Site.note("closed").equals("filled");
  }

  static Set<String> runs() {
    var all = new HashSet<>(Set.of(Link.run));
    Tunnel.HEARD.values().forEach(it -> all.add(it.run()));
    return all;
  }

  static List<KeyspaceMetadata> keyspaces() {
    var all = new ArrayList<>(Backup.keyspaces());
    all.add(Schema.instance.getKeyspaceMetadata("system_auth"));
    return all;
  }

  static boolean haveBothCopies() {
    return keyspaces().stream().allMatch(it -> Site.ownCopies(it) > 0 && Tunnel.HEARD.values()
        .stream().allMatch(card -> Site.copies(it).containsKey(card.dataCentre())));
  }

  static void reconcile() throws Exception {
    if (Site.isClosed()) open();
    if (!Link.isGuest()) return;
    var runs = runs();
    boolean isFirst = Site.isClosed() && Site.note("met").isEmpty();
    if (Link.isInTouch() && (compared.containsAll(runs) || isFirst)) Site.note("met", "" + hour());
    boolean isCalm = runs.equals(lastRuns) && Link.isInTouch() && Link.hasTheirSchema()
        && Link.isSettled() && Tunnel.HEARD.values().stream().allMatch(Tunnel.Card::settled);
    lastRuns = runs;
    calmSeconds = isCalm && haveBothCopies() && work.isDone() ? calmSeconds + 1 : 0;
    if (calmSeconds > (failure.isEmpty() ? 4 : 15) && !compared.containsAll(runs))
      work = Tunnel.THREADS.submit(() -> compare(runs));
  }

  /** A read can reach any guest, so none accepts clients until all have their data. */
  static void open() throws Exception {
    DynamicEndpointSnitch.addSeverity(1000); // the source's reads prefer other replicas
    if (!StorageService.instance.isDaemonSetupCompleted()) return;
    if (!Link.allPublish(Link.id() + (Link.isGuest() ? " filled" : ""))) return;
    if (!Link.isGuest()) found();
    Files.delete(Site.DATA.resolve("closed"));
    DynamicEndpointSnitch.addSeverity(0);
    StorageService.instance.startNativeTransport();
  }

  /** Creates the default keyspace and roles, which a guest that was unlinked early may lack. */
  static void found() throws Exception {
    int copies = Math.min(3, Site.members().size());
    var app = KeyspaceMetadata.create("app", KeyspaceParams.nts(Site.NAME, copies));
    Restore.query(app.toCqlString(false, true));
    for (var it : Schema.instance.distributedKeyspaces())
      if (Site.isSimple(it) || Site.ownCopies(it) == 0) Link.alter(it.name, Site.NAME, copies);
    for (String role : Backup.ROLES)
      Restore.query("INSERT INTO system_auth.roles (role, is_superuser, can_login) VALUES ('"
          + role + "', " + role.equals("admin") + ", " + Secrets.ROLES.contains(role) + ")");
    var rights = DatabaseDescriptor.getAuthorizer();
    var by = AuthenticatedUser.SYSTEM_USER;
    var its = DataResource.keyspace("app");
    rights.grant(by, its.applicablePermissions(), its, RoleResource.role("app"));
    rights.grant(by, Set.of(Permission.CREATE), DataResource.root(), RoleResource.role("app"));
  }

  /** Rebuilds, then repairs. A rebuild reads only one replica, which may lack quorum writes. */
  static void compare(Set<String> runs) {
    try {
      var cards = List.copyOf(Tunnel.HEARD.values());
      if (!isFilled())
        for (var it : keyspaces())
          StorageService.instance.rebuild(cards.get(0).dataCentre(), it.name, null, null);
      var hosts = new StringJoiner(",");
      hosts.add(FBUtilities.getBroadcastAddressAndPort().getHostAddressAndPort());
      cards.forEach(it -> hosts.add(it.endpoint()));
      // An interrupted sequential repair would leave snapshots on the source.
      var options = Map.of("incremental", "false", "parallelism", "parallel", "hosts", "" + hosts);
      for (var it : keyspaces())
        if (it.tables.size() > 0)
          Backlot.repairWhile(it.name, options, () -> Link.isInTouch() && runs().equals(runs));
      synchronized (Link.class) {
        if (Site.isClosed()) Site.note("closed", "filled");
      }
      compared = runs;
      failure = "";
    } catch (CancellationException again) {
      failure = "";
    } catch (Exception | AssertionError error) {
      failure = "the last rebuild or repair failed: " + error;
      System.out.println("WARN  link: " + failure);
    }
  }

  static Map<String, Object> flow() {
    var cards = List.copyOf(Tunnel.HEARD.values());
    var own = Tunnel.own;
    if (!Link.refusal.isEmpty()) return flow("Diverged", Link.refusal);
    if (own == null || cards.isEmpty()) return flow("Connecting", "the source is unreachable");
    for (var it : cards) if (!it.refusal().isEmpty()) return flow("Stalled", it.refusal());
    if (!Link.trouble.isEmpty()) return flow("Stalled", Link.trouble);
    if (!Link.isInTouch()) return flow("Connecting", "some source members are not connected");
    if (Site.isClosed()) return flow("CatchingUp", "streaming data from the source; " + failure);
    if (!compared.containsAll(runs()) || !haveBothCopies() || Link.secondsOfOtherSchema > 30)
      return flow("CatchingUp", "running a repair because writes may have been missed; " + failure);
    long hintBytes = own.hintBytes() + cards.stream().mapToLong(Tunnel.Card::hintBytes).sum();
    return Map.of("flow", "Replicating", "lag", hintBytes);
  }

  static Map<String, Object> flow(String flow, String message) {
    return Map.of("flow", flow, "message", message.replaceFirst("; $", ""));
  }
}
