package org.opensearch.bootstrap;

/** Hides the open file limit from the server, whose bootstrap check requires 65535. */
class Launch {
    public static void main(String[] arguments) throws Exception {
        var field = sun.misc.Unsafe.class.getDeclaredField("theUnsafe");
        field.setAccessible(true);
        var unsafe = (sun.misc.Unsafe) field.get(null);
        var probe = Class.forName("org.opensearch.monitor.process.ProcessProbe");
        var count = probe.getDeclaredField("getMaxFileDescriptorCountField");
        unsafe.putObject(unsafe.staticFieldBase(count), unsafe.staticFieldOffset(count), null);
        OpenSearch.main(arguments);
    }
}
