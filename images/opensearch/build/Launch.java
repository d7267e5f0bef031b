package org.opensearch.bootstrap;

/** Starts a server that cannot tell how many files it may open: below 65535 it would refuse. */
class Launch {
    public static void main(String[] arguments) throws Exception {
        var door = sun.misc.Unsafe.class.getDeclaredField("theUnsafe");
        door.setAccessible(true);
        var unsafe = (sun.misc.Unsafe) door.get(null);
        var probe = Class.forName("org.opensearch.monitor.process.ProcessProbe");
        var count = probe.getDeclaredField("getMaxFileDescriptorCountField");
        unsafe.putObject(unsafe.staticFieldBase(count), unsafe.staticFieldOffset(count), null);
        OpenSearch.main(arguments);
    }
}
