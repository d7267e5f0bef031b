import java.util.Arrays;
import java.util.UUID;
import java.util.concurrent.TimeUnit;
import org.apache.curator.framework.CuratorFrameworkFactory;
import org.apache.curator.framework.recipes.locks.InterProcessMutex;
import org.apache.curator.retry.ExponentialBackoffRetry;

/** Writes and reads a znode under a lock, with Curator on the official Java client. */
public class Locks {
  public static void main(String[] arguments) throws InterruptedException {
    var retry = new ExponentialBackoffRetry(1000, 3);
    var client = CuratorFrameworkFactory.newClient(arguments[0], retry);
    client.start();
    while (true) {
      try {
        var lock = new InterProcessMutex(client, "/curator/lock");
        if (lock.acquire(10, TimeUnit.SECONDS)) {
          try {
            var value = UUID.randomUUID().toString().getBytes();
            client.create().orSetData().forPath("/curator/value", value);
            var isEqual = Arrays.equals(client.getData().forPath("/curator/value"), value);
            System.out.println(isEqual ? "ok" : "failed: read another value");
          } finally {
            lock.release();
          }
        }
      } catch (Exception error) {
        System.out.println("failed: " + error);
      }
      Thread.sleep(1000);
    }
  }
}
