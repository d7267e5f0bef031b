import jakarta.ws.rs.container.ContainerRequestContext;
import jakarta.ws.rs.container.ContainerRequestFilter;
import jakarta.ws.rs.core.Response;
import java.security.MessageDigest;
import java.util.Map;
import org.apache.kafka.connect.rest.ConnectRestExtension;
import org.apache.kafka.connect.rest.ConnectRestExtensionContext;

/** Rejects requests to Connect's REST API that lack the bearer token in the setting rest.token. */
public class RestToken implements ConnectRestExtension, ContainerRequestFilter {
  private byte[] expected;

  @Override public void configure(Map<String, ?> settings) {
    expected = "Bearer ".concat((String) settings.get("rest.token")).getBytes();
  }

  @Override public void register(ConnectRestExtensionContext context) {
    context.configurable().register(this);
  }

  @Override public void filter(ContainerRequestContext request) {
    var given = String.valueOf(request.getHeaderString("Authorization"));
    if (!MessageDigest.isEqual(given.getBytes(), expected)) {
      request.abortWith(Response.status(Response.Status.UNAUTHORIZED).build());
    }
  }

  @Override public String version() { return "1"; }
  @Override public void close() {}
}
