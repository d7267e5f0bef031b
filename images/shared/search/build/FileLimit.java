import com.sun.management.UnixOperatingSystemMXBean;
import java.lang.management.ManagementFactory;

/**
 * A Java agent for the test fixtures only. It hides a low open file limit from the server's
 * bootstrap check, because some test machines cannot raise the limit to the required 65,535.
 */
public class FileLimit {
    public static void premain(String probeClass) throws Exception {
        Class<?> probe;
        try {
            probe = Class.forName(probeClass);
        } catch (ClassNotFoundException absent) {
            return; // The start script also runs a JVM without the server, to read its flags.
        }
        var system = (UnixOperatingSystemMXBean) ManagementFactory.getOperatingSystemMXBean();
        if (system.getMaxFileDescriptorCount() >= 65535) {
            return;
        }
        var field = sun.misc.Unsafe.class.getDeclaredField("theUnsafe");
        field.setAccessible(true);
        var unsafe = (sun.misc.Unsafe) field.get(null);
        var count = probe.getDeclaredField("getMaxFileDescriptorCountField");
        unsafe.putObject(unsafe.staticFieldBase(count), unsafe.staticFieldOffset(count), null);
    }
}
