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
import org.apache.zookeeper.server.quorum.Door.Greeting;
import org.apache.zookeeper.server.quorum.flexible.QuorumMaj;
import org.apache.zookeeper.server.quorum.flexible.QuorumVerifier;
import org.apache.zookeeper.txn.ErrorTxn;

/**
 * An observer of the source's leader, through the tunnel. It is in no election, and never reads or
 * shows the source's list of members: those names mean nothing here, or something else.
 */
final class Guest extends Member {
  private static final int ANY = 0;
  private static final String AWAY = "flow=Connecting\nmessage=no leader of the source answers";

  private volatile String trouble = AWAY;
  private volatile Socket socket = new Socket();
  private Greeting source = new Greeting(new byte[0], -1, 0, false);

  Guest() throws SaslException {}

  /** Above all voters. The low byte begins the ids of sessions: voters count up, guests down. */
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
      /** The content of /zookeeper/config, to whose servers some clients would move. */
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
        while (order != Order.RESTART) {
          Thread.sleep(500);
          if (order == Order.OPEN && findsLeader()) {
            setPeerState(ServerState.OBSERVING);
            return new Vote(source.voters()[0] & 255, 0);
          }
        }
        LOG.info("Released: the server ends, to start as a voter"); // here its log is flushed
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
      /** A change of the source's members is logged as one that has failed. */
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
  String obey() throws IOException, InterruptedException {
    if (order != Order.OPEN) {
      socket.close();
      return AWAY;
    }
    if (!isInSync()) {
      return getZabState() == ZabState.SYNCHRONIZATION ? "flow=CatchingUp" : trouble;
    }
    // The stream cannot tell what waits behind it, so the leader is asked beside it.
    long before = getZkDb().getDataTreeLastProcessedZxid(), end;
    try (var probe = new Socket()) {
      end = dial(probe, (int) getCurrentVote().getId()).zxid();
    } catch (IOException error) {
      return AWAY;
    }
    for (int tries = 0; tries < 20 && lag(end) > 0; tries++) {
      Thread.sleep(50);
    }
    if (end >> 32 != getCurrentEpoch() || !isInSync()) {
      return AWAY;
    }
    long lag = lag(end);
    boolean moves = lag == 0 || getZkDb().getDataTreeLastProcessedZxid() > before;
    return "flow=" + (moves ? "Replicating" : "Stalled") + "\nlag=" + lag;
  }

  /** Each leader counts from 1. */
  private long lag(long end) {
    return Math.max(0, end - Math.max(getZkDb().getDataTreeLastProcessedZxid(), end >> 32 << 32));
  }

  /** Leaves `socket` connected to it. */
  private boolean findsLeader() {
    long own = getLastLoggedZxid();
    visit(ANY);
    for (byte voter : source.voters()) {
      if (visit(voter & 255) && source.zxid() >= 0) {
        try {
          trouble = objection(own);
        } catch (IOException error) {
          break;
        }
        return trouble.equals(AWAY) && order == Order.OPEN;
      }
    }
    trouble = AWAY;
    return false;
  }

  private String objection(long own) throws IOException {
    if (source.hasExtendedTypes() != EphemeralType.extendedEphemeralTypesEnabled()) {
      return "flow=Stalled\nmessage=make the target anew, with the source's extendedTypesEnabled";
    }
    if (source.maxBuffer() > BinaryInputArchive.maxBuffer) {
      return "flow=Stalled\nmessage=set the target's jute.maxbuffer to " + source.maxBuffer();
    }
    if (source.zxid() < own || !History.sourceContains(getZkDb().getDataTree(), socket)) {
      return "flow=Diverged\nmessage=the source lacks transactions that this guest has."
          + " Release the target to keep them";
    }
    return AWAY;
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

    /** The leader would take a request that its followers cannot read. 8 are the session's id. */
    @Override
    void writePacket(QuorumPacket packet, boolean flush) throws IOException {
      boolean isRequest = packet != null && packet.getType() == Leader.REQUEST;
      if (isRequest && packet.getData().length - 8 > source.maxBuffer()) {
        throw new IOException("a request is above the source's jute.maxbuffer");
      }
      super.writePacket(packet, flush);
    }

    /** 3.8 leaves the writer of the log running (ZOOKEEPER-4712). */
    @Override
    public void shutdown() {
      if (zk.syncProcessor != null) {
        zk.syncProcessor.shutdown();
      }
      super.shutdown();
    }
  }
}
