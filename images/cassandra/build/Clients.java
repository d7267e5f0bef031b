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
 * The client port. Cassandra fixes its TLS policy at startup. This class selects it per connection,
 * so that TLS stages need no restart. It also authenticates accounts, because the name of a custom
 * authenticator is sent to drivers and some reject unknown names.
 */
public class Clients {
  static final ChannelGroup ALL = new DefaultChannelGroup(GlobalEventExecutor.INSTANCE);

  /** Opens the client port only after the custom pipeline is installed. */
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
          ALL.add(channel); // before reading the policy, so `takeStage` sees every channel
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

  /** Applies these `client_encryption_options`. Returns whether anything changed. */
  public static synchronized boolean takeStage(boolean enabled, boolean optional) throws Exception {
    var now = DatabaseDescriptor.getNativeProtocolEncryptionOptions();
    boolean differs = now.getEnabled() != enabled || now.getOptional() != optional;
    if (differs) {
      if (enabled) takeCertificate();
      DatabaseDescriptor.updateNativeProtocolEncryptionOptions(
          it -> it.withEnabled(enabled).withOptional(optional));
    }
    if (!differs || policy() != TlsEncryptionPolicy.ENCRYPTED) return differs;
    Thread.sleep(1000); // let new clients send the first bytes, which identify their protocol
    ALL.close(it -> it.pipeline().get(SslHandler.class) == null).await();
    return true;
  }

  /** Equivalent to `nodetool reloadssl`. */
  public static void takeCertificate() {
    SSLFactory.forceCheckCertFiles();
  }

  static void endSessions(Collection<?> users) {
    AttributeKey<Connection> key = AttributeKey.valueOf("CONN");
    ALL.close(it -> it.attr(key).get() instanceof ServerConnection session
        && users.stream().anyMatch(user -> user == session.getClientState().getUser()));
  }
}
