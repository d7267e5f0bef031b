package org.apache.zookeeper.server.quorum;

import java.io.IOException;
import java.net.StandardProtocolFamily;
import java.net.UnixDomainSocketAddress;
import java.nio.ByteBuffer;
import java.nio.channels.ServerSocketChannel;
import java.nio.file.Files;
import java.nio.file.Path;
import javax.security.sasl.SaslException;
import org.slf4j.Logger;
import org.slf4j.LoggerFactory;

/**
 * ZooKeeper's server, which can take part in a link. Verbs (db/lib/link.py) leave an order in a
 * file; at each connection to a socket beside it the server obeys, and says how it is.
 */
public abstract class Member extends QuorumPeer {
  static final Logger LOG = LoggerFactory.getLogger(Member.class);
  /** Tests set the property to run several servers in one container. */
  private static final Path RUN = Path.of(System.getProperty("backlot.run", "/run/db"));
  private static final Path ORDER = RUN.resolve("link"), SOCKET = RUN.resolve("link.sock");

  enum Order { CLOSED, OPEN, FENCED, RESTART }

  volatile Order order = Order.CLOSED;

  Member() throws SaslException {}

  public static void main(String[] arguments) {
    try {
      new QuorumPeerMain() {
        @Override
        protected QuorumPeer getQuorumPeer() throws SaslException {
          return Files.exists(Path.of("guest")) ? new Guest() : new Voter();
        }
      }.initializeAndRun(arguments);
    } catch (Exception error) {
      LOG.error("Unexpected exception, exiting abnormally", error);
      System.exit(1);
    }
    System.exit(0);
  }

  /** Brings the order into force; answers with lines of KEY=VALUE. */
  abstract String obey() throws IOException, InterruptedException;

  @Override
  public synchronized void start() {
    order = readOrder();
    super.start();
    new Thread(this::listen, "Orders").start();
  }

  boolean isInSync() {
    var server = getActiveServer();
    return getZabState() == ZabState.BROADCAST && server != null && server.isRunning();
  }

  static String password() throws IOException {
    return Files.readString(RUN.resolve("secrets/link/password")).strip();
  }

  private static Order readOrder() {
    try {
      return Files.exists(ORDER) ? Order.valueOf(Files.readString(ORDER)) : Order.CLOSED;
    } catch (IOException error) {
      return Order.FENCED;
    }
  }

  private void listen() {
    try (var listener = ServerSocketChannel.open(StandardProtocolFamily.UNIX)) {
      Files.deleteIfExists(SOCKET);
      listener.bind(UnixDomainSocketAddress.of(SOCKET));
      while (true) {
        try (var verb = listener.accept()) {
          order = readOrder();
          verb.write(ByteBuffer.wrap((obey() + "\norder=" + order).getBytes()));
        } catch (IOException | RuntimeException error) {
          LOG.warn("A verb of the link got no answer: {}", error.toString());
          Thread.sleep(100);
        }
      }
    } catch (IOException | InterruptedException error) {
      LOG.error("No link is possible until the next start", error);
    }
  }
}
