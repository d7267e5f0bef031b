package org.apache.zookeeper.server;

import java.io.IOException;
import java.net.InetSocketAddress;

/**
 * The `serverCnxnFactory` while TLS is required: binds the plaintext port to loopback, for verbs.
 * No setting can do that, because the port is in the member list, which needs a quorum to change.
 */
public class Loopback extends NettyServerCnxnFactory {
  @Override
  public void configure(InetSocketAddress address, int perClient, int backlog, boolean secure)
      throws IOException {
    var own = secure ? address : new InetSocketAddress("127.0.0.1", address.getPort());
    super.configure(own, perClient, backlog, secure);
  }

  /** A reconfig must not rebind the port. */
  @Override
  public void reconfigure(InetSocketAddress address) {}
}
