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
 * How a guest gets its data, and knows that it has it. Hints prove nothing: they are bounded, and a
 * crash loses the latest. The proof is a repair with the source, and unbroken touch since it began.
 */
class Guest {
  static final String TOO_OLD = "the guests were behind for ten days, and would bring deleted"
      + " records back: delete the link, and make one to an empty Database";
  static final String PARTING = "A former guest changes no schema until all its members have heard"
      + " of the link's end: bring back those that are away, or have them replaced; if that is"
      + " refused and they are gone for good, nodetool removenode gives up their data";
  /** In gossip, the note `met`: the hour in which the member last had all of the source's data. */
  static final ApplicationState MET = ApplicationState.X9;
  static volatile Set<String> compared = Set.of();
  static volatile String failure = "";
  static Future<?> work = CompletableFuture.completedFuture(null);
  static Set<String> lastRuns = Set.of();
  static int calmSeconds;

  static long hour() {
    return TimeUnit.MILLISECONDS.toHours(System.currentTimeMillis());
  }

  /** By the default of `gc_grace_seconds`. */
  static boolean isTooOld() {
    return !Site.note("met").isEmpty() && hour() - Long.parseLong(Site.note("met")) >= 240;
  }

  /** One that is added later gets its data from the other guests, however old that is. */
  static boolean lacksAge() {
    return Link.isGuest() && !Site.isClosed() && Site.note("met").isEmpty();
  }

  static void shareAge() throws Exception {
    if (lacksAge() || !Site.isClosed() && !SystemKeyspace.bootstrapComplete()) {
      var oldest = Site.members().stream().filter(Site::isUp).map(it -> Link.told(it, MET))
          .filter(it -> !it.isEmpty()).mapToLong(Long::parseLong).min();
      if (oldest.isPresent()) Site.note("met", "" + oldest.getAsLong());
    }
    Link.tell(MET, Site.note("met"));
  }

  /** Whether it is released, and another member may still carry its schema to the source. */
  static boolean isParting() {
    return Link.wanted != null && !Site.GUEST_OF.isEmpty() && !Link.isGuest()
        && !Link.allTell(Link.id()) && Schema.instance.distributedKeyspaces().stream()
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

  static void tend() throws Exception {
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

  /** A read may go to any guest, so none lets clients in before all are filled. */
  static void open() throws Exception {
    DynamicEndpointSnitch.addSeverity(1000); // reads of the source take it last
    if (!StorageService.instance.isDaemonSetupCompleted()) return;
    if (!Link.allTell(Link.id() + (Link.isGuest() ? " filled" : ""))) return;
    if (!Link.isGuest()) found();
    Files.delete(Site.DATA.resolve("closed"));
    DynamicEndpointSnitch.addSeverity(0);
    StorageService.instance.startNativeTransport();
  }

  /** One that is released before it was filled may lack what every Database has. */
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

  /** A rebuild reads one copy, which may lack what a majority has; the repair reads all. */
  static void compare(Set<String> runs) {
    try {
      var cards = List.copyOf(Tunnel.HEARD.values());
      if (!isFilled())
        for (var it : keyspaces())
          StorageService.instance.rebuild(cards.get(0).dataCentre(), it.name, null, null);
      var hosts = new StringJoiner(",");
      hosts.add(FBUtilities.getBroadcastAddressAndPort().getHostAddressAndPort());
      cards.forEach(it -> hosts.add(it.endpoint()));
      // One that is not parallel would leave snapshots at the source when it is cut off.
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
      failure = "the last attempt failed: " + error;
      System.out.println("WARN  link: " + failure);
    }
  }

  static Map<String, Object> flow() {
    var cards = List.copyOf(Tunnel.HEARD.values());
    var own = Tunnel.own;
    if (!Link.refusal.isEmpty()) return flow("Diverged", Link.refusal);
    if (own == null || cards.isEmpty()) return flow("Connecting", "the source does not answer");
    for (var it : cards) if (!it.refusal().isEmpty()) return flow("Stalled", it.refusal());
    if (!Link.trouble.isEmpty()) return flow("Stalled", Link.trouble);
    if (!Link.isInTouch()) return flow("Connecting", "not all members of the source are in touch");
    if (Site.isClosed()) return flow("CatchingUp", "the guests fetch the data; " + failure);
    if (!compared.containsAll(runs()) || !haveBothCopies() || Link.secondsOfOtherSchema > 30)
      return flow("CatchingUp", "writes may have been missed, so all is compared; " + failure);
    long hintBytes = own.hintBytes() + cards.stream().mapToLong(Tunnel.Card::hintBytes).sum();
    return Map.of("flow", "Replicating", "lag", hintBytes);
  }

  static Map<String, Object> flow(String flow, String message) {
    return Map.of("flow", flow, "message", message.replaceFirst("; $", ""));
  }
}
