import static java.util.stream.Collectors.toSet;

import com.google.common.util.concurrent.Uninterruptibles;
import java.io.File;
import java.net.InetAddress;
import java.security.cert.Certificate;
import java.util.*;
import java.util.concurrent.TimeUnit;
import org.apache.cassandra.auth.AllowAllInternodeAuthenticator;
import org.apache.cassandra.config.DatabaseDescriptor;
import org.apache.cassandra.cql3.QueryProcessor;
import org.apache.cassandra.db.*;
import org.apache.cassandra.exceptions.InvalidRequestException;
import org.apache.cassandra.gms.*;
import org.apache.cassandra.hints.HintsService;
import org.apache.cassandra.locator.InetAddressAndPort;
import org.apache.cassandra.net.*;
import org.apache.cassandra.schema.*;
import org.apache.cassandra.service.StorageService;
import org.apache.cassandra.service.disk.usage.DiskUsageBroadcaster;
import org.apache.cassandra.utils.FBUtilities;

/**
 * Reconciles either side of a Stretch link once a second. While the data centers may be connected,
 * each changes only its own replication factor.
 */
public class Link {
  /** The gossip state in which a member publishes its link to its own data center. */
  static final ApplicationState LINK_STATE = ApplicationState.X10;
  /** Null if there has never been a link, which disables this class. */
  static volatile Wanted wanted;
  static volatile String run = "" + UUID.randomUUID(), refusal = "", trouble = "";
  static volatile boolean isLoaded;
  /** Whether the data centers have reached schema agreement since they last connected. */
  static volatile boolean hasMerged;
  static Set<String> met = Set.of(), lastHosts = Set.of();
  static boolean dropsHints;
  static int secondsOfOtherSchema;

  /** From db/lib/link.py. */
  record Wanted(String id, String role, boolean serves, int number, List<Integer> numbers,
      int joined) {}

  /** Runs after the data is loaded and before the member contacts any other member. */
  static class Start extends AllowAllInternodeAuthenticator {
    @Override
    public void setupInternode() {
      if (Site.isClosed() && !Site.note("host").isEmpty()) // the ID that the operator has recorded
        SystemKeyspace.setLocalHostId(UUID.fromString(Site.note("host")));
      isLoaded = true;
      try {
        takeLink();
      } catch (Exception error) {
        throw new IllegalStateException(error);
      }
      // A single member has no local peer for the startup check and would wait for the other side.
      if (wanted != null && wanted.numbers.size() == 1 && SystemKeyspace.bootstrapComplete())
        System.setProperty("cassandra.allow_unsafe_join", "true");
    }

    /** Streams, too, need a route. */
    @Override
    public boolean authenticate(InetAddress address, int port, Certificate[] certificates,
        InternodeConnectionDirection way) {
      return way != InternodeConnectionDirection.OUTBOUND_PRECONNECT || port == Site.PORT
          || Tunnel.leadsTo(InetAddressAndPort.getByAddressOverrideDefaults(address, port));
    }
  }

  /** Reloads the link file that the verbs write. Returns whether it changed. */
  public static synchronized boolean takeLink() throws Exception {
    var file = new File("/run/db/link");
    if (!isLoaded) throw new IllegalStateException("Cassandra is still loading its data");
    if (!file.exists()) return false;
    Tunnel.open();
    var before = wanted;
    wanted = Backlot.JSON.readValue(file, Wanted.class);
    if (before == null)
      Backlot.THREADS.scheduleWithFixedDelay(Link::reconcile, 1, 1, TimeUnit.SECONDS);
    DatabaseDescriptor.setAuthWriteConsistencyLevel(ConsistencyLevel.LOCAL_QUORUM);
    if (!wanted.serves || before != null && !before.id.equals(wanted.id)) hangUp();
    forgetFormerPeers();
    if (isFenced() && isNormal())
      Site.note("tokens", String.join(",", StorageService.instance.getTokens()));
    if (isFenced() && Statements.CHANGES.get() > 0)
      throw new IllegalStateException("waiting for a client's schema or role change to finish");
    return !wanted.equals(before);
  }

  public static boolean isFenced() {
    String role = wanted == null ? "" : wanted.role;
    return role.equals("Fenced") || role.equals("Seeding") || role.equals("Guest") && !isGuest();
  }

  static String id() {
    return wanted == null || wanted.role.equals("Unlinked") ? "none" : wanted.id;
  }

  static boolean isGuest() {
    return id().equals(Site.GUEST_OF);
  }

  static boolean isPeer(InetAddressAndPort it) {
    return !Site.has(it) && !id().equals("none") && (isGuest() || it.getPort() == Site.port(id()));
  }

  /** Whether the ring has another data center, or may get one at any moment. */
  static boolean isShared() {
    return wanted != null && (wanted.serves || !Site.others().isEmpty());
  }

  static boolean isNormal() {
    return StorageService.instance.getOperationMode().equals("NORMAL");
  }

  /** Both replication factors are stored in one last-write-wins value, so the guest yields. */
  static void checkKeyspacesMayChange() {
    for (int i = 0; i < 7 && isGuest() && isInTouch() && !hasTheirSchema(); i++)
      Uninterruptibles.sleepUninterruptibly(1, TimeUnit.SECONDS); // cards lag slightly
    if (isGuest() && !(isInTouch() && hasTheirSchema()))
      throw new InvalidRequestException(
          "Cannot change keyspaces on the target of a DatabaseLink until all members of the"
              + " source Database are up and in schema agreement");
  }

  /** Whether all remote members are reachable and exchange writes with this member. */
  static boolean isInTouch() {
    var own = Tunnel.own;
    var cards = List.copyOf(Tunnel.HEARD.values());
    String self = StorageService.instance.getLocalHostId();
    return own != null && areAll(cards) && cards.stream().filter(it -> !it.hosts().isEmpty())
        .allMatch(it -> it.sees().contains(self) && own.sees().containsAll(it.hosts()));
  }

  static boolean areAll(Collection<Tunnel.Card> cards) {
    var hosts = cards.stream().flatMap(it -> it.hosts().stream()).collect(toSet());
    return !hosts.isEmpty() && cards.stream().map(Tunnel.Card::host).toList().containsAll(hosts);
  }

  static boolean hasTheirSchema() {
    String own = "" + Schema.instance.getVersion();
    var cards = List.copyOf(Tunnel.HEARD.values());
    return !cards.isEmpty() && cards.stream().allMatch(it -> it.schema().equals(own));
  }

  /** Whether all members of this data center are in the ring, and none is joining or leaving. */
  static boolean isSettled() {
    return isNormal() && !Site.isMoving() && Site.members().size() >= wanted.joined;
  }

  static String gossipValue(InetAddressAndPort member, ApplicationState topic) {
    var state = Gossiper.instance.getEndpointStateForEndpoint(member);
    var value = state == null ? null : state.getApplicationState(topic);
    return value == null ? "" : value.value;
  }

  static void publish(ApplicationState topic, String text) {
    if (!gossipValue(FBUtilities.getBroadcastAddressAndPort(), topic).equals(text))
      Gossiper.instance.addLocalApplicationState(topic,
          StorageService.instance.valueFactory.datacenter(text));
  }

  static boolean allPublish(String beginning) {
    return isSettled()
        && Site.members().stream()
            .allMatch(it -> gossipValue(it, LINK_STATE).startsWith(beginning));
  }

  static synchronized void reconcile() {
    try {
      if (!Gossiper.instance.isEnabled()) { // starting or stopping
        hangUp();
        return;
      }
      forgetFormerPeers();
      publish(LINK_STATE, id() + (Guest.isFilled() ? " filled" : ""));
      if (isGuest()) Guest.shareAge();
      long hintBytes = boundHints();
      refusal = wanted.serves ? refusal() : "";
      if (wanted.serves) talk(hintBytes);
      for (var it : Site.others()) {
        // Neither a guest's full disk nor an unreachable guest's schema may block the source.
        if (!isGuest()) DiskUsageBroadcaster.instance.onRemove(it);
        if (StorageService.instance.getOperationMode().equals("JOINING") && !Site.isUp(it))
          Tunnel.<IEndpointStateChangeSubscriber>field(Schema.instance, "updateHandler")
              .onRemove(it);
        // A member that is partitioned while leaving would block all joins. Gossip restores it
        // later.
        if (Site.ring().isLeaving(it) && !Site.isUp(it) && Tunnel.ROUTES.isEmpty()) forget(it);
      }
      if (isSettled()) reconcileReplication();
      if (isNormal()) Guest.reconcile();
      trouble = "";
    } catch (Exception | AssertionError error) {
      if (!trouble.equals("" + error)) error.printStackTrace();
      trouble = "" + error;
    }
  }

  static void hangUp() {
    Tunnel.own = null;
    Tunnel.HEARD.clear();
    Tunnel.route(List.of());
    Tunnel.CHANNELS.close();
    met = Set.of();
    hasMerged = false;
  }

  static void talk(long hintBytes) {
    var cards = List.copyOf(Tunnel.HEARD.values());
    boolean isWelcome = refusal.isEmpty() && cards.stream().allMatch(it -> it.refusal().isEmpty());
    boolean isNew = Site.isClosed() && Site.others().isEmpty();
    Tunnel.route(isWelcome && !Guest.lacksAge() && (!isNew || areAll(cards)) ? cards : List.of());
    Set<String> sees = new HashSet<>(), meets = new HashSet<>();
    for (var it : cards)
      if (Tunnel.ROUTES.containsKey(it.at()) && Site.isUp(it.at())
          && Site.ring().isMember(it.at())) {
        sees.add(it.host());
        meets.add(it.host() + (isGuest() ? "" : it.run())); // any guest's doubt applies to all
      }
    Set<String> hosts = isNormal() ? Site.hosts().keySet() : Set.of();
    // A member's hints are lost when it is removed.
    if (!met.containsAll(meets) || !hosts.equals(lastHosts)) doubt();
    met = meets;
    lastHosts = hosts;
    hasMerged = !sees.isEmpty() && (hasMerged || hasTheirSchema());
    Tunnel.own = new Tunnel.Card(wanted.id, wanted.number,
        FBUtilities.getBroadcastAddressAndPort().getHostAddressAndPort(),
        StorageService.instance.getLocalHostId(), Site.NAME, wanted.numbers,
        hosts, sees, "" + Schema.instance.getVersion(), isSettled(), run, hintBytes, refusal);
    Tunnel.call();
    // Pull the schema early. Cassandra would wait a minute.
    var other = cards.stream().filter(it -> sees.contains(it.host()))
        .filter(it -> !it.schema().equals(Tunnel.own.schema())).findAny();
    secondsOfOtherSchema = other.isEmpty() ? 0 : secondsOfOtherSchema + 1;
    RequestCallback<Collection<Mutation>> merge = SchemaPushVerbHandler.instance::doVerb;
    if (secondsOfOtherSchema % 15 == 5)
      MessagingService.instance().sendWithCallback(
          Message.out(Verb.SCHEMA_PULL_REQ, NoPayload.noPayload), other.get().at(), merge);
    // Gossip expires the state of members that left during a long partition.
    if (areAll(cards) && cards.stream().allMatch(Tunnel.Card::settled))
      for (var it : Site.others()) {
        String host = "" + Site.ring().getHostId(it);
        if (!Site.isUp(it) && cards.stream().noneMatch(one -> one.host().equals(host))) forget(it);
      }
  }

  /** Makes the guests run a repair with the source. */
  static void doubt() {
    run = "" + UUID.randomUUID();
  }

  /** Why the data centers must not connect, or empty if they may. */
  static String refusal() {
    if (isGuest()) return Guest.isTooOld() ? Guest.TOO_OLD : "";
    if (wanted.role.equals("Guest"))
      return "a target member's volume holds data that is not from this link. Replace the member";
    if (Site.PORT == Site.port(wanted.id))
      return "both data centers were assigned the same storage port. Recreate the link";
    if (Site.isClosed()) return "the source is still removing its previous link";
    if (!Site.others().isEmpty()) return "";
    // Guests would take over token ranges of SimpleStrategy keyspaces without their data.
    return Schema.instance.distributedKeyspaces().stream().filter(Site::isSimple).findAny()
        .map(it -> "keyspace " + it.name + " on the source uses SimpleStrategy. Change it to"
            + " NetworkTopologyStrategy, and repair it").orElse("");
  }

  /** Limits hints for the other data center to 5% of the volume. Returns their size. */
  static long boundHints() {
    long bytes = 0, oldest = Long.MAX_VALUE;
    for (var it : Site.ring().getEndpointToHostIdMapForReading().entrySet())
      if (!Site.has(it.getKey())) {
        bytes += HintsService.instance.getTotalHintsSize(it.getValue());
        if (!Site.isUp(it.getKey())) continue; // its return triggers a repair anyway
        oldest = Math.min(oldest, HintsService.instance.findOldestHintTimestamp(it.getValue()));
      }
    boolean isFull = bytes > Math.min(1L << 30, Site.DATA.toFile().getTotalSpace() / 20);
    for (var it : Site.others()) {
      String name = DatabaseDescriptor.getEndpointSnitch().getDatacenter(it);
      if (isFull && !Site.isUp(it)) HintsService.instance.excise(Site.ring().getHostId(it));
      if (isFull) DatabaseDescriptor.disableHintsForDC(name);
      else DatabaseDescriptor.enableHintsForDC(name);
    }
    if (dropsHints) doubt();
    dropsHints = isFull
        || oldest < System.currentTimeMillis() + 2000 - DatabaseDescriptor.getMaxHintWindow();
    return bytes;
  }

  /** Reconciles replication factors. Runs only on the first live member. */
  static void reconcileReplication() throws Exception {
    var members = Site.members();
    var first = members.stream().filter(Site::isUp).findFirst().get();
    if (!first.equals(FBUtilities.getBroadcastAddressAndPort())) return;
    boolean isAgreed = isInTouch() && hasTheirSchema();
    // A member still connected to the former peer would propagate the removal of its replicas.
    boolean hasParted = !isGuest() && allPublish(id());
    long racks = members.stream().map(DatabaseDescriptor.getEndpointSnitch()::getRack)
        .distinct().count();
    for (var it : Schema.instance.distributedKeyspaces()) {
      int own = Site.ownCopies(it);
      var former = formerEnds(it);
      if (Site.isSimple(it)) {
        boolean staysPut = racks == 1 || own == 1 || own >= members.size();
        if (hasParted && wanted.serves && staysPut) alter(it.name, Site.NAME, own);
      } else if (own == 0 && (isAgreed || hasParted && !former.isEmpty())) {
        alter(it.name, Site.NAME, Math.min(3, members.size()));
        doubt();
      } else if (hasParted) for (String name : former) alter(it.name, name, 0);
    }
  }

  static Set<String> formerEnds(KeyspaceMetadata keyspace) {
    var names = Site.copies(keyspace).keySet();
    names.removeAll(List.of(Site.NAME, "dc-" + id()));
    return names;
  }

  static void alter(String keyspace, String dataCentre, int copies) throws Exception {
    Backup.awaitSchema(false, 3);
    Site.alter(keyspace, dataCentre, copies);
  }

  /** Removes the remote members of links that have ended. */
  static void forgetFormerPeers() {
    var known = new HashSet<>(Gossiper.instance.getEndpoints());
    for (var row : QueryProcessor.executeInternal("SELECT peer, peer_port FROM system.peers_v2"))
      known.add(InetAddressAndPort.getByAddressOverrideDefaults(row.getInetAddress("peer"),
          row.getInt("peer_port")));
    for (var it : known) if (!Site.has(it) && !isPeer(it)) forget(it);
  }

  /** Removes a member locally. `removenode` would also affect that member if gossip reached it. */
  static void forget(InetAddressAndPort member) {
    UUID host = Site.ring().getHostId(member);
    Gossiper.runInGossipStageBlocking(() -> Gossiper.instance.replacedEndpoint(member));
    Site.ring().removeEndpoint(member);
    SystemKeyspace.removeEndpoint(member);
    if (host != null) HintsService.instance.excise(host);
  }

  /** The output of `link-status`. */
  public static Map<String, Object> linkStatus() throws Exception {
    if (wanted.role.equals("Guest")) return Guest.flow();
    if (isShared() || isGuest() || !isSettled())
      return Map.of("message", refusal.isEmpty() ? trouble : refusal);
    Backup.awaitSchema(true, 1);
    return Map.of("empty", Restore.isEmpty());
  }
}
