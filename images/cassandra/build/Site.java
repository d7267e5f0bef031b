import java.io.*;
import java.nio.file.*;
import java.util.*;
import org.apache.cassandra.db.*;
import org.apache.cassandra.gms.Gossiper;
import org.apache.cassandra.locator.*;
import org.apache.cassandra.schema.*;
import org.apache.cassandra.service.StorageService;
import org.apache.cassandra.service.disk.usage.*;

/**
 * This Database's data center. Its members are identified by their storage port, because addresses
 * can overlap between linked sites. A guest derives its name and port from the link and keeps them.
 */
public class Site {
  static final Path DATA = Path.of("/data/cassandra");
  static final String FIRST = "dc1", GUEST_OF = note("guest");
  static final String NAME = GUEST_OF.isEmpty() ? FIRST : "dc-" + GUEST_OF;
  static final int PORT = GUEST_OF.isEmpty() ? 7000 : port(GUEST_OF);

  static int port(String link) {
    return 12000 + (int) (Long.parseLong(link, 16) % 20000);
  }

  /** Sets the startup properties that `render` cannot determine. */
  static void configure() throws IOException {
    Path place = Path.of("/run/db/rackdc");
    if (!GUEST_OF.isEmpty()) {
      place = Files.writeString(Path.of("/run/db/site"), Files.readString(place) + "\ndc=" + NAME);
      System.setProperty("cassandra.storage_port", "" + PORT);
      // A ring without roles would create the default superuser and replicate it to the source.
      System.setProperty("cassandra.superuser_setup_delay_ms", "" + (1L << 41));
    }
    System.setProperty("cassandra-rackdc.properties", "file://" + place);
    if (!isClosed()) return;
    // Guests start together, and would all choose the same new tokens.
    if (!note("tokens").isEmpty()) System.setProperty("cassandra.initial_token", note("tokens"));
    System.setProperty("cassandra.reset_bootstrap_progress", "false"); // resume an earlier rebuild
  }

  /** From `link-seed` until all guests have their data. */
  static boolean isClosed() {
    return Files.exists(DATA.resolve("closed"));
  }

  /** Reads a state file in the data directory. Empty if it does not exist. */
  static String note(String name) {
    try {
      return Files.readString(DATA.resolve(name)).strip();
    } catch (NoSuchFileException none) {
      return "";
    } catch (IOException error) {
      throw new UncheckedIOException(error);
    }
  }

  static void note(String name, String text) throws IOException {
    if (note(name).equals(text)) return;
    Path next = DATA.resolve(name + ".new");
    try (var file = new FileOutputStream(next.toFile())) {
      file.write(text.getBytes());
      file.getFD().sync();
    }
    Files.move(next, DATA.resolve(name), StandardCopyOption.ATOMIC_MOVE);
  }

  public static String dataCentre() {
    return NAME;
  }

  static boolean has(InetAddressAndPort member) {
    return member.getPort() == PORT;
  }

  static TokenMetadata ring() {
    return StorageService.instance.getTokenMetadata();
  }

  static List<InetAddressAndPort> members() {
    return ring().getAllMembers().stream().filter(Site::has).sorted().toList();
  }

  /** The members of the other data center. */
  static List<InetAddressAndPort> others() {
    return ring().getAllMembers().stream().filter(it -> !has(it)).toList();
  }

  static boolean isUp(InetAddressAndPort member) {
    return Gossiper.instance.getLiveMembers().contains(member);
  }

  /** Maps local host IDs to whether they are up. Excludes joining members. */
  public static Map<String, Boolean> hosts() {
    Map<String, Boolean> all = new TreeMap<>();
    var coming = ring().getBootstrapTokens().valueSet();
    ring().getEndpointToHostIdMapForReading().forEach((at, host) -> {
      if (has(at) && !coming.contains(at)) all.put("" + host, isUp(at));
    });
    return all;
  }

  static boolean grows() {
    return ring().getBootstrapTokens().valueSet().stream().anyMatch(Site::has);
  }

  public static boolean isMoving() {
    return grows() || ring().getLeavingEndpoints().stream().anyMatch(Site::has);
  }

  public static boolean schemasDiffer() {
    return Schema.instance.getOutstandingSchemaVersions().values().stream()
        .flatMap(Set::stream).anyMatch(Site::has);
  }

  /** Whether the disk usage guardrail rejects writes that have a replica on this member. */
  public static boolean isDiskFull() {
    return DiskUsageMonitor.instance.state() == DiskUsageState.FULL;
  }

  static boolean isSimple(KeyspaceMetadata keyspace) {
    return keyspace.params.replication.klass == SimpleStrategy.class;
  }

  /** Replication factors by data center. A SimpleStrategy factor counts as local. */
  static Map<String, String> copies(KeyspaceMetadata keyspace) {
    Map<String, String> all = keyspace.params.replication.options;
    return new HashMap<>(isSimple(keyspace) ? Map.of(NAME, all.get("replication_factor")) : all);
  }

  static int ownCopies(KeyspaceMetadata keyspace) {
    return Integer.parseInt(copies(keyspace).getOrDefault(NAME, "0"));
  }

  /** The replication factors of a new keyspace, for each data center. */
  static Map<String, String> usualCopies() {
    Map<String, String> all = new HashMap<>();
    var ofApp = Schema.instance.getKeyspaceMetadata("app");
    if (ofApp != null && !others().isEmpty()) all.putAll(copies(ofApp));
    all.put(NAME, "" + Math.min(3, ring().getAllEndpoints().stream().filter(Site::has).count()));
    return all;
  }

  static KeyspaceMetadata with(KeyspaceMetadata keyspace, Map<String, String> copies) {
    var how = new HashMap<>(copies);
    how.put("class", "NetworkTopologyStrategy");
    return keyspace.withSwapped(KeyspaceParams.create(keyspace.params.durableWrites, how));
  }

  /** The keyspace as stored in a backup, without the linked data center. */
  static KeyspaceMetadata alone(KeyspaceMetadata keyspace) throws IOException {
    if (isSimple(keyspace) || Link.wanted == null && GUEST_OF.isEmpty()) return keyspace;
    if (ownCopies(keyspace) == 0) throw new IOException(keyspace.name + " has no local replicas");
    return with(keyspace, Map.of(FIRST, "" + ownCopies(keyspace)));
  }

  /**
   * Sets a replication factor; 0 removes the data center. ALTER KEYSPACE would fail while a remote
   * member is down.
   */
  static void alter(String name, String dataCentre, int number) {
    Schema.instance.transform(schema -> schema.get(name).map(keyspace -> {
      var copies = copies(keyspace);
      copies.compute(dataCentre, (key, before) -> number == 0 ? null : "" + number);
      return schema.withAddedOrUpdated(with(keyspace, copies));
    }).orElse(schema));
  }

  public static void setCopies(String name, int number) {
    Link.checkKeyspacesMayChange();
    if (isMoving()) throw new IllegalStateException("a member is joining or leaving the ring");
    alter(name, NAME, number);
  }

  /** The consistency level for internal statements, which never wait for the other data center. */
  static ConsistencyLevel local(ConsistencyLevel level) {
    if (Link.wanted == null) return level;
    return level == ConsistencyLevel.ONE ? ConsistencyLevel.LOCAL_ONE
        : ConsistencyLevel.LOCAL_QUORUM;
  }
}
