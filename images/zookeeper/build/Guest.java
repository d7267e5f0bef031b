package org.apache.zookeeper.server.quorum;

import java.io.BufferedInputStream;
import java.io.BufferedOutputStream;
import java.io.DataInputStream;
import java.io.DataOutputStream;
import java.io.IOException;
import java.net.InetSocketAddress;
import java.net.Socket;
import java.util.Map;
import javax.security.sasl.SaslException;
import org.apache.jute.BinaryInputArchive;
import org.apache.jute.BinaryOutputArchive;
import org.apache.zookeeper.ZooDefs.OpCode;
import org.apache.zookeeper.server.EphemeralType;
import org.apache.zookeeper.server.Request;
import org.apache.zookeeper.server.persistence.FileTxnSnapLog;
import org.apache.zookeeper.server.quorum.LinkListener.Greeting;
import org.apache.zookeeper.server.quorum.flexible.QuorumMaj;
import org.apache.zookeeper.server.quorum.flexible.QuorumVerifier;
import org.apache.zookeeper.txn.ErrorTxn;

/**
 * An observer of the source's leader, through the tunnel. It never votes, and never reads or
 * exposes the source's member list, whose names may not resolve here or may belong to other hosts.
 */
final class Guest extends Member {
  private static final int ANY = 0;
  private static final String CONNECTING =
      "flow=Connecting\nmessage=cannot reach the source's leader";

  private volatile String status = CONNECTING;
  private volatile Socket socket = new Socket();
  private Greeting source = new Greeting(new byte[0], -1, 0, false);

  Guest() throws SaslException {}

  /** Ids are above all voters'. The low byte prefixes session ids, so guests count downward. */
  @Override
  public void setMyid(long number) {
    super.setMyid(511 - number);
  }

  @Override
  public LearnerType getLearnerType() {
    return LearnerType.OBSERVER;
  }

  @Override
  public QuorumVerifier setQuorumVerifier(QuorumVerifier alone, boolean writeToDisk) {
    var own = alone.getAllMembers().values().iterator().next();
    own.id = getMyId();
    own.type = LearnerType.OBSERVER;
    var list = new QuorumMaj(Map.of(own.id, own)) {
      /** Keeps /zookeeper/config empty, because some clients switch to the servers in it. */
      @Override
      public String toString() {
        return "";
      }
    };
    return super.setQuorumVerifier(list, false);
  }

  @Override
  public QuorumVerifier configFromString(String ofTheSource) {
    return getQuorumVerifier();
  }

  @Override
  public boolean processReconfig(QuorumVerifier list, Long leader, Long zxid, boolean elects) {
    initConfigInZKDatabase();
    return false;
  }

  @Override
  protected Election createElectionAlgorithm(int kind) {
    return new Election() {
      @Override
      public Vote lookForLeader() throws InterruptedException {
        getLastLoggedZxid(); // reloads the data after an interrupted snapshot transfer
        while (order != Order.RESTART) {
          Thread.sleep(500);
          if (order == Order.OPEN && findsLeader()) {
            setPeerState(ServerState.OBSERVING);
            return new Vote(source.voters()[0] & 255, 0);
          }
        }
        LOG.info("Promoted: exiting to restart as a voting member"); // the log is already flushed
        System.exit(0);
        return null;
      }

      @Override
      public void shutdown() {}
    };
  }

  @Override
  protected Observer makeObserver(FileTxnSnapLog files) throws IOException {
    return new Remote(new ObserverZooKeeperServer(files, this, getZkDb()) {
      /** Logs a reconfig of the source as a failed transaction. */
      @Override
      public void commitRequest(Request it) {
        if (it.type == OpCode.reconfig) {
          it.getHdr().setType(OpCode.error);
          it = new Request(it.sessionId, it.cxid, OpCode.error, it.getHdr(), new ErrorTxn(), 0);
        }
        super.commitRequest(it);
      }
    });
  }

  @Override
  String applyOrder() throws IOException, InterruptedException {
    if (order != Order.OPEN) {
      socket.close();
      return CONNECTING;
    }
    if (!isInSync()) {
      return getZabState() == ZabState.SYNCHRONIZATION ? "flow=CatchingUp" : status;
    }
    // The stream does not show the backlog, so query the leader on a separate connection.
    long before = getZkDb().getDataTreeLastProcessedZxid(), end;
    try (var probe = new Socket()) {
      end = dial(probe, (int) getCurrentVote().getId()).zxid();
    } catch (IOException error) {
      return CONNECTING;
    }
    for (int tries = 0; tries < 20 && lag(end) > 0; tries++) {
      Thread.sleep(50);
    }
    if (end >> 32 != getCurrentEpoch() || !isInSync()) {
      return CONNECTING;
    }
    long lag = lag(end);
    boolean moves = lag == 0 || getZkDb().getDataTreeLastProcessedZxid() > before;
    return "flow=" + (moves ? "Replicating" : "Stalled") + "\nlag=" + lag;
  }

  /** The zxid counter restarts at 1 in each epoch. */
  private long lag(long end) {
    return Math.max(0, end - Math.max(getZkDb().getDataTreeLastProcessedZxid(), end >> 32 << 32));
  }

  /** Leaves `socket` connected to the leader. */
  private boolean findsLeader() {
    long own = getLastLoggedZxid();
    visit(ANY);
    for (byte voter : source.voters()) {
      if (visit(voter & 255) && source.zxid() >= 0) {
        try {
          status = checkSource(own);
        } catch (IOException error) {
          break;
        }
        return status.equals(CONNECTING) && order == Order.OPEN;
      }
    }
    status = CONNECTING;
    return false;
  }

  private String checkSource(long own) throws IOException {
    if (source.hasExtendedTypes() != EphemeralType.extendedEphemeralTypesEnabled()) {
      return "flow=Stalled\nmessage=extendedTypesEnabled differs between source and target."
          + " Re-create the target with the source's extendedTypesEnabled";
    }
    if (source.maxBuffer() > BinaryInputArchive.maxBuffer) {
      return "flow=Stalled\nmessage=jute.maxbuffer is lower on the target than on the source."
          + " Set the target's jute.maxbuffer to " + source.maxBuffer();
    }
    if (source.zxid() < own || !History.sourceContains(getZkDb().getDataTree(), socket)) {
      return "flow=Diverged\nmessage=the source lacks transactions that this observer has."
          + " Promote the target to keep them";
    }
    return CONNECTING;
  }

  private boolean visit(int member) {
    try {
      socket.close();
      socket = new Socket();
      source = dial(socket, member);
      return true;
    } catch (IOException error) {
      return false;
    }
  }

  private static Greeting dial(Socket socket, int member) throws IOException {
    socket.connect(new InetSocketAddress(member == ANY ? "127.2.0.1" : "127.1.0." + member, 7446));
    socket.setSoTimeout(6000);
    socket.setTcpNoDelay(true);
    new DataOutputStream(socket.getOutputStream()).writeUTF(password());
    return Greeting.read(new DataInputStream(socket.getInputStream()));
  }

  private final class Remote extends Observer {
    Remote(ObserverZooKeeperServer server) {
      super(Guest.this, server);
    }

    @Override
    protected QuorumServer findLeader() {
      var address = (InetSocketAddress) socket.getRemoteSocketAddress();
      return new QuorumServer(getCurrentVote().getId(), address);
    }

    @Override
    protected void connectToLeader(MultipleAddresses address, String name) throws IOException {
      leaderAddr = address;
      sock = socket;
      sock.setSoTimeout(tickTime * initLimit);
      leaderIs = BinaryInputArchive.getArchive(new BufferedInputStream(sock.getInputStream()));
      bufferedOutput = new BufferedOutputStream(sock.getOutputStream());
      leaderOs = BinaryOutputArchive.getArchive(bufferedOutput);
    }

    /** The leader would accept a request too large for its followers. The session id is 8 bytes. */
    @Override
    void writePacket(QuorumPacket packet, boolean flush) throws IOException {
      boolean isRequest = packet != null && packet.getType() == Leader.REQUEST;
      if (isRequest && packet.getData().length - 8 > source.maxBuffer()) {
        throw new IOException("a request exceeds the source's jute.maxbuffer");
      }
      super.writePacket(packet, flush);
    }

    /** 3.8 leaves the transaction log writer running (ZOOKEEPER-4712). */
    @Override
    public void shutdown() {
      if (zk.syncProcessor != null) {
        zk.syncProcessor.shutdown();
      }
      super.shutdown();
    }
  }
}
