import java.nio.file.Files;
import java.nio.file.Path;
import java.sql.DriverManager;
import java.sql.SQLException;
import java.util.Properties;

/** Writes on one connection to the binding's jdbc-url, and reconnects after an error. */
public class RoundTrips {
  private static String binding(String key) throws Exception {
    return Files.readString(Path.of("/bindings/db", key));
  }

  public static void main(String[] arguments) throws Exception {
    var properties = new Properties();
    properties.setProperty("user", binding("username"));
    properties.setProperty("password", binding("password"));
    properties.setProperty("sslrootcert", "/bindings/db/ca.crt");
    while (true) {
      try (var connection = DriverManager.getConnection(binding("jdbc-url"), properties);
          var statement = connection.createStatement()) {
        statement.execute("create table if not exists jdbc_orders (id serial)");
        while (true) {
          int rows = statement.executeUpdate("insert into jdbc_orders default values");
          System.out.println("ok " + rows);
          Thread.sleep(1000);
        }
      } catch (SQLException error) {
        System.out.println("error " + error.getMessage());
        Thread.sleep(1000);
      }
    }
  }
}
