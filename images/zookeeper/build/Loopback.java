package org.apache.zookeeper.server;

import java.io.IOException;
import java.net.InetSocketAddress;

/**
 * The `serverCnxnFactory` while TLS is required: the port for clear text is for this member's verbs
 * only. No setting does that: the port is in the list of members, which takes a quorum to change.
 */
public class Loopback extends NettyServerCnxnFactory {
  @Override
  public void configure(InetSocketAddress address, int perClient, int backlog, boolean secure)
      throws IOException {
    var own = secure ? address : new InetSocketAddress("127.0.0.1", address.getPort());
    super.configure(own, perClient, backlog, secure);
  }

  /** Nor does another list of members open it. */
  @Override
  public void reconfigure(InetSocketAddress address) {}
}
