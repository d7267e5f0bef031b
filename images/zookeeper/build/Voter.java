package org.apache.zookeeper.server.quorum;

import java.io.IOException;
import java.io.UncheckedIOException;
import java.nio.file.Files;
import java.nio.file.Path;
import java.time.Duration;
import java.util.Set;
import javax.security.sasl.SaslException;
import org.apache.zookeeper.ZooDefs.OpCode;
import org.apache.zookeeper.server.Request;
import org.apache.zookeeper.server.ZooKeeperServer;
import org.apache.zookeeper.server.persistence.FileTxnSnapLog;
import org.apache.zookeeper.server.quorum.auth.QuorumAuthServer;
import org.apache.zookeeper.server.quorum.flexible.QuorumMaj;
import org.apache.zookeeper.server.quorum.flexible.QuorumVerifier;

/** A member of its own Database's ensemble. Until its first link it is a plain QuorumPeer. */
final class Voter extends Member {
  /** How long former guests wait for one that may have more data. */
  private static final Duration ABSENT_MEMBER_TIMEOUT = Duration.ofMinutes(3);
  /** The root under two names, /zookeeper, and its config and quota. */
  private static final int BUILT_IN_NODES = 5;

  private final boolean wasGuest = Files.exists(Path.of("released"));
  private final Object fence = new Object();
  private ZooKeeperServer server;
  private LinkListener listener;

  Voter() throws SaslException {}

  @Override
  String applyOrder() throws IOException {
    synchronized (fence) {
      setZooKeeperServer(server);
    }
    if (order == Order.FENCED) {
      closeAllConnections();
    }
    if (order == Order.OPEN && listener == null) {
      listener = new LinkListener(this);
    } else if (order != Order.OPEN && listener != null) {
      listener.close();
      listener = null;
    }
    var tree = getZkDb().getDataTree();
    var root = tree.getNode("/").stat;
    int nodes = tree.getNodeCount() - (tree.getNode(History.PATH) == null ? 0 : 1);
    boolean isEmpty = nodes == BUILT_IN_NODES && root.getVersion() == 0 && root.getAversion() == 0;
    return "synced=" + isInSync() + "\nempty=" + isEmpty;
  }

  /** To clients, a fenced server looks like one without a leader. */
  @Override
  public void setZooKeeperServer(ZooKeeperServer server) {
    synchronized (fence) {
      this.server = server;
      super.setZooKeeperServer(order == Order.FENCED ? null : server);
    }
  }

  /** A new leader extends an existing history at once, even while no guest can connect. */
  @Override
  public void setZabState(ZabState state) {
    if (state == ZabState.BROADCAST && leader != null && getZkDb().getNode(History.PATH) != null) {
      try {
        History.record(leader);
      } catch (IOException error) {
        throw new UncheckedIOException(error);
      }
    }
    super.setZabState(state);
  }

  @Override
  protected Leader makeLeader(FileTxnSnapLog files) throws IOException {
    History.takeoverZxid = getLastLoggedZxid();
    return new Leader(this, new LeaderZooKeeperServer(files, this, getZkDb())) {
      /** Guests have authenticated with the link password instead. */
      @Override
      public QuorumAuthServer getQuorumAuthServer() {
        boolean isGuest = Thread.currentThread() instanceof LinkListener.Handshake;
        return isGuest ? null : super.getQuorumAuthServer();
      }

      @Override
      public void submitLearnerRequest(Request request) {
        if (request.type == OpCode.reconfig && request.getOwner() instanceof LinkListener.Feed) {
          throw new SecurityException("a remote observer cannot run reconfig"); // disconnects it
        }
        super.submitLearnerRequest(request);
      }
    };
  }

  /**
   * A write may have reached one guest only, so their first election needs all of them. Its leader
   * replaces this list with a regular, versioned one.
   */
  @Override
  public QuorumVerifier setQuorumVerifier(QuorumVerifier list, boolean writeToDisk) {
    if (!wasGuest || list.getVersion() != 0) {
      return super.setQuorumVerifier(list, writeToDisk);
    }
    long began = System.nanoTime();
    var unanimous = new QuorumMaj(list.getAllMembers()) {
      @Override
      public boolean containsQuorum(Set<Long> ids) {
        boolean leadsEmpty = leader != null && getZkDb().getDataTreeLastProcessedZxid() <= 0;
        boolean hasTimedOut = System.nanoTime() - began > ABSENT_MEMBER_TIMEOUT.toNanos();
        return hasTimedOut && !leadsEmpty
            ? super.containsQuorum(ids)
            : ids.containsAll(getVotingMembers().keySet());
      }
    };
    return super.setQuorumVerifier(unanimous, writeToDisk);
  }

  /** A member that missed that election gets a snapshot, as truncating its log may not suffice. */
  @Override
  public long getLastLoggedZxid() {
    long last = super.getLastLoggedZxid();
    boolean isLate = wasGuest && last < getQuorumVerifier().getVersion();
    return isLate && getPeerState() == ServerState.FOLLOWING ? Math.min(last, 0) : last;
  }
}
