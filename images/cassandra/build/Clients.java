import io.netty.channel.*;
import io.netty.channel.group.*;
import io.netty.handler.ssl.SslHandler;
import io.netty.util.AttributeKey;
import io.netty.util.concurrent.GlobalEventExecutor;
import java.util.*;
import org.apache.cassandra.config.*;
import org.apache.cassandra.config.EncryptionOptions.TlsEncryptionPolicy;
import org.apache.cassandra.security.SSLFactory;
import org.apache.cassandra.service.*;
import org.apache.cassandra.transport.*;
import org.apache.commons.lang3.reflect.*;

/**
 * The port for clients. Cassandra decides once whether it speaks TLS; here it decides for each
 * connection, so that no stage needs a restart. Accounts log in here, too: an authenticator of our
 * own would be named to drivers, and some refuse those that they do not know.
 */
public class Clients {
  static final ChannelGroup ALL = new DefaultChannelGroup(GlobalEventExecutor.INSTANCE);

  /** Its port does not open unless it is ours. */
  static class Daemon extends CassandraDaemon {
    @Override
    public void applyConfig() {
      super.applyConfig();
      DatabaseDescriptor.setInternodeAuthenticator(new Link.Start());
    }

    @Override
    public synchronized void startNativeTransport() {
      if (Site.isClosed()) return;
      try {
        Accounts.takeAccounts();
        MethodUtils.invokeMethod(nativeTransportService(), true, "initialize");
        var servers = FieldUtils.readField(nativeTransportService(), "servers", true);
        for (var server : (Collection<?>) servers) {
          var port = new Port((Dispatcher) FieldUtils.readField(server, "dispatcher", true));
          FieldUtils.writeField(server, "pipelineConfigurator", port, true);
        }
      } catch (Exception error) {
        throw new IllegalStateException(error);
      }
      super.startNativeTransport();
    }
  }

  static class Port extends PipelineConfigurator {
    final Dispatcher dispatcher;

    Port(Dispatcher dispatcher) {
      super(NativeTransportService.useEpoll(), DatabaseDescriptor.getRpcKeepAlive(), policy(),
          dispatcher);
      this.dispatcher = dispatcher;
    }

    @Override
    protected ChannelInitializer<Channel> initializer(Connection.Factory factory) {
      return new ChannelInitializer<>() {
        @Override
        protected void initChannel(Channel channel) {
          ALL.add(channel); // before the policy is read: `takeStage` misses none
          channel.pipeline().addLast(new Port(dispatcher).withLogin(factory));
        }
      };
    }

    ChannelInitializer<Channel> withLogin(Connection.Factory factory) {
      return super.initializer((channel, version) -> {
        var connection = factory.newConnection(channel, version);
        try {
          FieldUtils.writeField(connection, "saslNegotiator", new Accounts.Login(), true);
        } catch (IllegalAccessException error) {
          throw new IllegalStateException(error);
        }
        return connection;
      });
    }
  }

  static TlsEncryptionPolicy policy() {
    return DatabaseDescriptor.getNativeProtocolEncryptionOptions().tlsEncryptionPolicy();
  }

  /** As in `client_encryption_options`. Answers whether anything was changed. */
  public static synchronized boolean takeStage(boolean enabled, boolean optional) throws Exception {
    var now = DatabaseDescriptor.getNativeProtocolEncryptionOptions();
    boolean differs = now.getEnabled() != enabled || now.getOptional() != optional;
    if (differs) {
      if (enabled) takeCertificate();
      DatabaseDescriptor.updateNativeProtocolEncryptionOptions(
          it -> it.withEnabled(enabled).withOptional(optional));
    }
    if (!differs || policy() != TlsEncryptionPolicy.ENCRYPTED) return differs;
    Thread.sleep(1000); // who has just come shows with the first bytes what it speaks
    ALL.close(it -> it.pipeline().get(SslHandler.class) == null).await();
    return true;
  }

  /** What `nodetool reloadssl` does. */
  public static void takeCertificate() {
    SSLFactory.forceCheckCertFiles();
  }

  static void endSessions(Collection<?> users) {
    AttributeKey<Connection> key = AttributeKey.valueOf("CONN");
    ALL.close(it -> it.attr(key).get() instanceof ServerConnection session
        && users.stream().anyMatch(user -> user == session.getClientState().getUser()));
  }
}
