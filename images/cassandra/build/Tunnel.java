import io.netty.channel.group.*;
import io.netty.util.concurrent.GlobalEventExecutor;
import java.io.*;
import java.net.*;
import java.util.*;
import java.util.concurrent.*;
import org.apache.cassandra.config.DatabaseDescriptor;
import org.apache.cassandra.config.EncryptionOptions.ServerEncryptionOptions;
import org.apache.cassandra.cql3.QueryProcessor;
import org.apache.cassandra.gms.*;
import org.apache.cassandra.locator.InetAddressAndPort;
import org.apache.cassandra.net.*;
import org.apache.cassandra.utils.FBUtilities;
import org.apache.commons.lang3.reflect.*;

/**
 * Routes traffic to the other data center. Members exchange status messages (cards) that map each
 * endpoint to a tunnel address, which becomes its "preferred IP". Messages to and from endpoints
 * without a card are dropped. The agents authenticate and encrypt, so the internode key never
 * leaves the site.
 */
class Tunnel {
  static final int MESSAGES = 7002, CARDS = 7003, ANY = -1;
  static final Map<Integer, Card> HEARD = new ConcurrentHashMap<>();
  static final Map<Integer, Long> HEARD_AT = new ConcurrentHashMap<>();
  static final Map<InetAddressAndPort, Integer> ROUTES = new ConcurrentHashMap<>();
  static final Set<Integer> CALLED = ConcurrentHashMap.newKeySet();
  static final ChannelGroup CHANNELS = new DefaultChannelGroup(GlobalEventExecutor.INSTANCE);
  static final ExecutorService THREADS = Executors.newCachedThreadPool();
  /** This member's card, or null while it is disconnected. */
  static volatile Card own;
  static boolean isOpen;

  /**
   * @param numbers and {@code hosts}: its data center's members, per the operator and the ring
   * @param sees the remote hosts that it sends its writes to
   * @param run changes whenever the other data center may have missed writes
   */
  @com.fasterxml.jackson.annotation.JsonIgnoreProperties(ignoreUnknown = true)
  record Card(String link, int number, String endpoint, String host, String dataCentre,
      List<Integer> numbers, Set<String> hosts, Set<String> sees, String schema, boolean settled,
      String run, long hintBytes, String refusal) {
    InetAddressAndPort at() {
      return parse(endpoint);
    }
  }

  /** Opens the listeners once, when the first link is applied. */
  static void open() throws Exception {
    if (isOpen) return;
    var loopback = InetAddress.getByName("127.0.0.1");
    var listener = new ServerSocket(CARDS, 64, loopback);
    var usual = DatabaseDescriptor.getInternodeMessagingEncyptionOptions();
    var settings = new InboundConnectionSettings()
        .withBindAddress(FBUtilities.getLocalAddressAndPort()).withDefaults()
        .withBindAddress(InetAddressAndPort.getByAddressOverrideDefaults(loopback, MESSAGES))
        .withEncryption(
            usual.withInternodeEncryption(ServerEncryptionOptions.InternodeEncryption.none));
    InboundConnectionInitiator.bind(settings, CHANNELS, it -> {
      if (!admits(it.channel().remoteAddress())) it.close();
    }).sync();
    var outward = new ServerEncryptionOptions(usual) {
      @Override
      public boolean shouldEncrypt(InetAddressAndPort to) {
        return Site.has(to);
      }
    };
    outward.applyConfig();
    MessagingService.instance().outboundSink.add((message, to) -> Site.has(to) || leadsTo(to));
    MessagingService.instance().inboundSink.add(Tunnel::takes);
    DatabaseDescriptor.setInternodeMessagingEncyptionOptions(outward);
    THREADS.submit(() -> {
      while (true) {
        Socket caller = listener.accept();
        THREADS.submit(() -> {
          try (caller) {
            return admits(caller.getRemoteSocketAddress()) ? exchange(caller) : null;
          }
        });
      }
    });
    isOpen = true;
  }

  static boolean admits(SocketAddress from) {
    return own != null && ((InetSocketAddress) from).getHostString().equals("127.3.0.1");
  }

  static String address(int number) {
    return number == ANY ? "127.2.0.1" : "127.1." + (number >> 8) + "." + (number & 255);
  }

  static InetAddressAndPort parse(String endpoint) {
    try {
      return InetAddressAndPort.getByName(endpoint);
    } catch (UnknownHostException error) {
      throw new UncheckedIOException(error);
    }
  }

  static Card exchange(Socket other) throws IOException {
    other.setSoTimeout(12_000);
    new DataOutputStream(other.getOutputStream()).writeUTF(Backlot.JSON.writeValueAsString(own));
    String text = new DataInputStream(other.getInputStream()).readUTF();
    var card = Backlot.JSON.readValue(text, Card.class);
    if (!card.link.equals(own.link)) throw new IOException("the peer belongs to a different link");
    HEARD_AT.put(card.number, System.nanoTime());
    HEARD.put(card.number, card);
    return card;
  }

  /** Refreshes stale cards. Removes the card of a member that does not respond. */
  static void call() {
    Set<Integer> numbers = new HashSet<>(HEARD.isEmpty() ? Set.of(ANY) : HEARD.keySet());
    HEARD.values().forEach(it -> numbers.addAll(it.numbers));
    for (int number : numbers) {
      Long last = HEARD_AT.get(number);
      if (last != null && System.nanoTime() - last < 3e9 || !CALLED.add(number)) continue;
      THREADS.submit(() -> {
        try (var other = new Socket(address(number), 7447)) {
          exchange(other);
        } catch (Exception error) {
          HEARD.remove(number);
          HEARD_AT.put(number, System.nanoTime());
        }
        CALLED.remove(number);
      });
    }
  }

  /** Routes messages to these members only. Making them seeds lets gossip reach unknown ones. */
  static void route(Collection<Card> cards) {
    Map<InetAddressAndPort, Integer> now = new HashMap<>();
    for (var it : cards) if (Link.isPeer(it.at())) now.put(it.at(), it.number);
    ROUTES.entrySet().retainAll(now.entrySet());
    for (var to : MessagingService.instance().channelManagers.keySet())
      if (!Site.has(to) && !ROUTES.containsKey(to)) disconnect(to);
    now.forEach((to, number) -> {
      var via = prefer(to, number); // every time, as Cassandra deletes it with the endpoint
      if (ROUTES.put(to, number) != null) return;
      System.out.println("INFO  link: " + to + " is routed through " + via);
    });
    Set<InetAddressAndPort> seeds = field(Gossiper.instance, "seeds");
    seeds.removeIf(it -> !Site.has(it) && !now.containsKey(it));
    if (Link.isNormal()) seeds.addAll(now.keySet());
  }

  /** Connections keep their original address and would retry it for minutes. */
  static void disconnect(InetAddressAndPort to) {
    var connections = MessagingService.instance().channelManagers.remove(to);
    try {
      if (connections != null) MethodUtils.invokeMethod(connections, true, "close", false);
    } catch (ReflectiveOperationException error) {
      throw new IllegalStateException(error);
    }
  }

  static InetAddressAndPort prefer(InetAddressAndPort to, int number) {
    var via = parse(address(number) + ":7446");
    if (!org.apache.cassandra.db.SystemKeyspace.getPreferredIP(to).equals(via))
      QueryProcessor.executeInternal("INSERT INTO system.peers_v2 (peer, peer_port, preferred_ip,"
          + " preferred_port) VALUES (?, ?, ?, 7446)", to.getAddress(), to.getPort(),
          via.getAddress());
    return via;
  }

  static boolean leadsTo(InetAddressAndPort to) {
    Integer number = ROUTES.get(to);
    if (number == null) return false;
    if (!MessagingService.instance().channelManagers.containsKey(to)) prefer(to, number);
    return true;
  }

  /**
   * Filters inbound messages. Each site keeps its cluster name. Remote gossip about local members
   * is ignored, because it could bring back a member that was removed during a partition.
   */
  static boolean takes(Message<?> message) {
    boolean isOurs = Site.has(message.from());
    if (!isOurs && !ROUTES.containsKey(message.from())) return false;
    Object it = message.payload;
    if (it instanceof GossipDigestAck || it instanceof GossipDigestAck2)
      Tunnel.<Map<InetAddressAndPort, ?>>field(it, "epStateMap").keySet()
          .removeIf(about -> Site.has(about) ? !isOurs : !Link.isPeer(about));
    try {
      if (!isOurs && it instanceof GossipDigestSyn)
        FieldUtils.writeField(it, "clusterId", DatabaseDescriptor.getClusterName(), true);
    } catch (IllegalAccessException error) {
      throw new IllegalStateException(error);
    }
    // A starting member runs its shadow round against its own data center only.
    return isOurs || !Gossiper.instance.isInShadowRound();
  }

  @SuppressWarnings("unchecked")
  static <T> T field(Object of, String name) {
    try {
      return (T) FieldUtils.readField(of, name, true);
    } catch (IllegalAccessException error) {
      throw new IllegalStateException(error);
    }
  }
}
