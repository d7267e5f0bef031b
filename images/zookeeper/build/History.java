package org.apache.zookeeper.server.quorum;

import java.io.ByteArrayOutputStream;
import java.io.DataInputStream;
import java.io.DataOutputStream;
import java.io.IOException;
import java.net.Socket;
import java.nio.ByteBuffer;
import java.security.SecureRandom;
import java.util.HexFormat;
import java.util.List;
import org.apache.jute.BinaryOutputArchive;
import org.apache.jute.Record;
import org.apache.zookeeper.ZooDefs.Ids;
import org.apache.zookeeper.ZooDefs.OpCode;
import org.apache.zookeeper.data.Id;
import org.apache.zookeeper.proto.CreateRequest;
import org.apache.zookeeper.proto.SetDataRequest;
import org.apache.zookeeper.server.DataNode;
import org.apache.zookeeper.server.DataTree;
import org.apache.zookeeper.server.Request;
import org.apache.zookeeper.server.ServerCnxn;

/**
 * Detects a source that has lost transactions which a guest holds. Zxids cannot show this, because
 * a source that was rolled back reuses epochs and then passes them. Logs cannot, because they are
 * purged. So each leader appends an entry to a replicated node: a unique id and the zxid at which
 * it took over. The node is created when the first guest connects.
 */
final class History {
  /** Clients cannot create or delete children of /zookeeper/config. */
  static final String PATH = "/zookeeper/config/history";
  /** Starts a guest's query. No packet of ZooKeeper has this type. */
  private static final int QUERY = -2;
  /** The node must fit in the smallest jute.maxbuffer, 64 KiB. */
  private static final int ENTRY_BYTES = 16, MAX_ENTRIES = 2048;
  /** No client has this session: their ids start with a server's id. */
  private static final long SESSION = 1;

  /** The last zxid that this server had when it was last elected. */
  static volatile long takeoverZxid;

  private History() {}

  /** Whether the entry of this leader is committed. */
  static boolean isRecorded(Leader leader) {
    var node = leader.zk.getZKDatabase().getNode(PATH);
    return node != null && node.stat.getMzxid() >> 32 == leader.getEpoch();
  }

  /** Proposes the entry of this leader. The version check rejects a duplicate proposal. */
  static void record(Leader leader) throws IOException {
    var node = leader.zk.getZKDatabase().getNode(PATH);
    if (node == null) {
      var data = append(new byte[0]);
      submit(leader, OpCode.create, new CreateRequest(PATH, data, Ids.READ_ACL_UNSAFE, 0));
      return;
    }
    SetDataRequest update;
    synchronized (node) {
      if (isRecorded(leader)) {
        return;
      }
      update = new SetDataRequest(PATH, append(node.getData()), node.stat.getVersion());
    }
    submit(leader, OpCode.setData, update);
  }

  /** On a guest: asks the leader whether it has all transactions of this tree. */
  static boolean sourceContains(DataTree tree, Socket leader) throws IOException {
    var node = tree.getNode(PATH);
    if (node == null) {
      return true;
    }
    var to = new DataOutputStream(leader.getOutputStream());
    to.writeInt(QUERY);
    to.writeLong(ByteBuffer.wrap(node.getData()).getLong(node.getData().length - ENTRY_BYTES));
    to.writeLong(endOfLastEntry(tree, node));
    return new DataInputStream(leader.getInputStream()).readBoolean();
  }

  /** The history of this tree as KEY=VALUE lines, for db/lib/forks.py. */
  static String describe(DataTree tree) {
    var node = tree.getNode(PATH);
    if (node == null) {
      return "entries=\nend=0";
    }
    synchronized (node) {
      var entries = HexFormat.of().formatHex(node.getData());
      return "entries=" + entries + "\nend=" + endOfLastEntry(tree, node);
    }
  }

  /** The last zxid that is known to belong to the last entry, which covers only one epoch. */
  private static long endOfLastEntry(DataTree tree, DataNode node) {
    long recorded = node.stat.getMzxid(), last = tree.lastProcessedZxid;
    return last >> 32 == recorded >> 32 ? last : recorded;
  }

  /** On the leader: answers the query, if the guest sends one. */
  static void answerQuery(Leader leader, DataInputStream from, Socket guest) throws IOException {
    from.mark(4);
    if (from.readInt() != QUERY) {
      from.reset();
      return;
    }
    long id = from.readLong(), zxid = from.readLong();
    var node = leader.zk.getZKDatabase().getNode(PATH);
    if (node == null) {
      throw new IOException("this member is no longer the leader");
    }
    new DataOutputStream(guest.getOutputStream()).writeBoolean(contains(node.getData(), id, zxid));
  }

  /** Whether the leader with this id still leads, or its successor took over at or after zxid. */
  private static boolean contains(byte[] history, long id, long zxid) {
    var entries = ByteBuffer.wrap(history);
    for (int at = 0; at < history.length; at += ENTRY_BYTES) {
      if (entries.getLong(at) == id) {
        int next = at + ENTRY_BYTES;
        return next == history.length || entries.getLong(next + Long.BYTES) >= zxid;
      }
    }
    return false;
  }

  /** Ids start with the time, which shows the older branch of a forked history. */
  private static byte[] append(byte[] history) {
    int kept = Math.min(history.length, (MAX_ENTRIES - 1) * ENTRY_BYTES);
    return ByteBuffer.allocate(kept + ENTRY_BYTES)
        .put(history, history.length - kept, kept)
        .putLong(System.currentTimeMillis() << 20 | new SecureRandom().nextInt(1 << 20))
        .putLong(takeoverZxid)
        .array();
  }

  private static void submit(Leader leader, int type, Record change) throws IOException {
    var bytes = new ByteArrayOutputStream();
    change.serialize(BinaryOutputArchive.getArchive(bytes), "request");
    leader.zk.getSessionTracker().trackSession(SESSION, leader.zk.getMaxSessionTimeout());
    try {
      leader.submitLearnerRequest(request(type, ByteBuffer.wrap(bytes.toByteArray())));
    } catch (ReflectiveOperationException error) {
      throw new IOException(error);
    }
  }

  /** The public constructor takes a ByteBuffer in 3.8 and a RequestRecord in 3.9. */
  private static Request request(int type, ByteBuffer bytes) throws ReflectiveOperationException {
    Class<?> bodyType;
    Object body;
    try {
      bodyType = Class.forName("org.apache.zookeeper.server.RequestRecord");
      body = bodyType.getMethod("fromBytes", ByteBuffer.class).invoke(null, bytes);
    } catch (ClassNotFoundException before39) {
      bodyType = ByteBuffer.class;
      body = bytes;
    }
    return Request.class
        .getConstructor(ServerCnxn.class, long.class, int.class, int.class, bodyType, List.class)
        .newInstance(null, SESSION, 0, type, body, List.of(new Id("super", "")));
  }
}
