package org.apache.zookeeper.server.quorum;

import java.io.BufferedInputStream;
import java.io.DataInputStream;
import java.io.DataOutputStream;
import java.io.EOFException;
import java.io.IOException;
import java.net.InetAddress;
import java.net.ServerSocket;
import java.net.Socket;
import java.security.MessageDigest;
import java.util.Comparator;
import java.util.concurrent.locks.LockSupport;
import org.apache.jute.BinaryInputArchive;
import org.apache.zookeeper.server.EphemeralType;

/**
 * The tunnel endpoint at the source. A client that sends the link password receives a greeting and
 * may continue with ZooKeeper's observer protocol. Server ids in the voters' range are rejected.
 */
final class LinkListener {
  private final Voter self;
  private final ServerSocket port = new ServerSocket(2889, 50, InetAddress.getByName("127.0.0.1"));

  /** `voters` has one byte per id, with the leader first. Non-leaders send -1 as `zxid`. */
  record Greeting(byte[] voters, long zxid, int maxBuffer, boolean hasExtendedTypes) {
    static Greeting read(DataInputStream from) throws IOException {
      var voters = from.readNBytes(from.readUnsignedByte());
      return new Greeting(voters, from.readLong(), from.readInt(), from.readBoolean());
    }
  }

  LinkListener(Voter self) throws IOException {
    this.self = self;
    new Thread(this::accept, "LinkListener").start();
  }

  void close() throws IOException {
    port.close();
    var leader = self.leader;
    if (leader != null) {
      leader.getLearners().stream().filter(Feed.class::isInstance).forEach(it -> it.closeSocket());
    }
  }

  private void accept() {
    while (!port.isClosed()) {
      try {
        new Handshake(port.accept()).start();
      } catch (IOException closedOrOutOfFiles) {
        LockSupport.parkNanos(100_000_000);
      }
    }
  }

  private boolean leads(Leader leader) {
    return leader != null && self.isInSync() && leader.zk.isRunning() && !port.isClosed();
  }

  final class Handshake extends Thread {
    private final Socket socket;

    Handshake(Socket socket) {
      this.socket = socket;
    }

    @Override
    public void run() {
      try (socket) {
        socket.setSoTimeout(self.tickTime * self.initLimit);
        socket.setTcpNoDelay(true);
        var buffered = new BufferedInputStream(socket.getInputStream());
        var from = new DataInputStream(buffered);
        if (!socket.getInetAddress().getHostAddress().equals("127.3.0.1")
            || !MessageDigest.isEqual(from.readUTF().getBytes(), Member.password().getBytes())) {
          throw new IOException("wrong link password, or the connection bypassed the tunnel");
        }
        var leader = self.leader;
        if (leads(leader)) {
          History.record(leader);
        }
        boolean admits = leads(leader) && History.isRecorded(leader);
        greet(admits ? leader.getLastProposed() : -1);
        if (!admits) {
          return;
        }
        History.answerQuery(leader, from, socket);
        if (isGuest(from) && leads(leader)) {
          var feed = new Feed(socket, buffered, leader);
          leader.addLearnerHandler(feed); // now it is closed with the leader or the listener
          if (!leads(leader)) {
            socket.close();
          }
          feed.start();
          feed.join();
        }
      } catch (EOFException greetingWasEnough) {
        // The guest was only looking for the leader or measuring its lag.
      } catch (IOException | InterruptedException error) {
        Member.LOG.warn("Rejected a connection from a remote observer: {}", error.toString());
      }
    }

    private void greet(long zxid) throws IOException {
      var to = new DataOutputStream(socket.getOutputStream());
      var voters = self.getVotingView().keySet();
      long first = self.getLeaderId();
      to.writeByte(voters.size());
      for (long id : voters.stream().sorted(Comparator.comparing(it -> it != first)).toList()) {
        to.writeByte((int) id);
      }
      to.writeLong(zxid);
      to.writeInt(BinaryInputArchive.maxBuffer);
      to.writeBoolean(EphemeralType.extendedEphemeralTypesEnabled());
    }

    /** Peeks at the first packet: type, zxid, length, server's id. */
    private boolean isGuest(DataInputStream from) throws IOException {
      from.mark(24);
      int type = from.readInt();
      from.readLong();
      boolean isGuest = type == Leader.OBSERVERINFO && from.readInt() >= 8 && from.readLong() > 255;
      from.reset();
      return isGuest;
    }
  }

  /** ZooKeeper would queue for a slow observer until the leader's heap is full. */
  static final class Feed extends LearnerHandler {
    private long limitBytes;

    Feed(Socket socket, BufferedInputStream from, Leader leader) throws IOException {
      super(socket, from, leader);
    }

    @Override
    void queuePacket(QuorumPacket packet) {
      super.queuePacket(packet);
      if (packet.getType() != Leader.INFORM) {
        return;
      }
      long bytes = (Long) getLearnerHandlerInfo().get("queued_packets_size");
      bytes += 100L * queuedPackets.size(); // object overhead
      if (limitBytes == 0) { // the backlog from the initial sync does not count
        limitBytes = bytes + Runtime.getRuntime().maxMemory() / 8;
      } else if (bytes > limitBytes && !sockBeingClosed.get()) {
        Member.LOG.warn("Disconnecting remote observer {}, which lags by {} bytes", sid, bytes);
        closeSocket();
      }
    }
  }
}
