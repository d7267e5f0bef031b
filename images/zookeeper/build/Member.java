package org.apache.zookeeper.server.quorum;

import java.io.IOException;
import java.net.InetAddress;
import java.net.ServerSocket;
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
 * A ZooKeeper server with link support. Verbs (db/lib/link.py) write an order to a file and connect
 * to a Unix socket. On each connection, the server applies the order and reports its state.
 */
public abstract class Member extends QuorumPeer {
  static final Logger LOG = LoggerFactory.getLogger(Member.class);
  /** Tests set these properties to run several servers in one container. */
  private static final String ADDRESS = System.getProperty("backlot.address", "0.0.0.0");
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

  /** Applies the order and returns the link state as KEY=VALUE lines. */
  abstract String applyOrder() throws IOException, InterruptedException;

  @Override
  public synchronized void start() {
    order = readOrder();
    if (this instanceof Guest || Files.exists(Path.of("released"))) {
      new Thread(this::serveHistory, "History").start();
    }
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

  /** Serves db/lib/forks.py. The response is empty while the server loads its data or exits. */
  private void serveHistory() {
    try (var listener = new ServerSocket(2890, 50, InetAddress.getByName(ADDRESS))) {
      while (true) {
        try (var peer = listener.accept()) {
          if (getZkDb().isInitialized() && order != Order.RESTART) {
            var state = "state=" + getPeerState() + "\nreleased=" + (this instanceof Voter) + "\n";
            var history = History.describe(getZkDb().getDataTree());
            peer.getOutputStream().write((state + history + "\ncomplete=true").getBytes());
          }
        } catch (IOException | RuntimeException error) {
          LOG.warn("Cannot send the leader history: {}", error.toString());
          Thread.sleep(100);
        }
      }
    } catch (IOException | InterruptedException error) {
      LOG.error("Cannot serve the leader history until the server is restarted", error);
    }
  }

  private void listen() {
    try (var listener = ServerSocketChannel.open(StandardProtocolFamily.UNIX)) {
      Files.deleteIfExists(SOCKET);
      listener.bind(UnixDomainSocketAddress.of(SOCKET));
      while (true) {
        try (var verb = listener.accept()) {
          order = readOrder();
          verb.write(ByteBuffer.wrap((applyOrder() + "\norder=" + order).getBytes()));
        } catch (IOException | RuntimeException error) {
          LOG.warn("Cannot respond to a link control request: {}", error.toString());
          Thread.sleep(100);
        }
      }
    } catch (IOException | InterruptedException error) {
      LOG.error("The link control socket failed. Restart this member to use links", error);
    }
  }
}
