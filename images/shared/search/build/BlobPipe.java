package dev.backlot.repository;

import java.io.IOException;
import java.io.InputStream;
import java.io.InterruptedIOException;
import java.io.OutputStream;
import java.net.UnixDomainSocketAddress;
import java.nio.channels.Channels;
import java.nio.channels.SocketChannel;
import java.nio.charset.StandardCharsets;
import java.security.AccessController;
import java.security.PrivilegedActionException;
import java.security.PrivilegedExceptionAction;

/**
 * Exchanges data blobs with the verb `backup` or `restore` on the same member. Each blob uses one
 * connection to the Unix socket that is named after the repository.
 */
final class BlobPipe {
    private static final int BUFFER_BYTES = 128 << 10;
    private static final int RETRY_MILLISECONDS = 250;

    private final UnixDomainSocketAddress address;

    BlobPipe(String repository) {
        address = UnixDomainSocketAddress.of("/run/db/" + repository + ".sock");
    }

    /** Data blobs contain Lucene files. All other blobs are metadata. */
    static boolean isData(String blobName) {
        return blobName.startsWith("__");
    }

    /** Sends the line `PATH SIZE` and the content, and waits for the verb's confirmation. */
    void write(String path, InputStream content, long size) throws IOException {
        try (SocketChannel channel = waitForVerb(content)) {
            OutputStream output = Channels.newOutputStream(channel);
            output.write((path + " " + size + "\n").getBytes(StandardCharsets.UTF_8));
            byte[] buffer = new byte[BUFFER_BYTES];
            for (int length; (length = content.read(buffer)) > 0; ) {
                output.write(buffer, 0, length);
            }
            channel.shutdownOutput();
            if (Channels.newInputStream(channel).read() < 0) {
                throw new IOException("the backup did not receive all of " + path);
            }
        }
    }

    /** Sends the line `PATH`, and returns the content. The server verifies its checksum. */
    InputStream read(String path) throws IOException {
        SocketChannel channel = connect();
        try {
            Channels.newOutputStream(channel).write((path + "\n").getBytes(StandardCharsets.UTF_8));
        } catch (IOException error) {
            channel.close();
            throw error;
        }
        return Channels.newInputStream(channel);
    }

    /** A backup reads only a few members at a time, so this member's turn can be hours away. */
    private SocketChannel waitForVerb(InputStream content) throws IOException {
        while (true) {
            try {
                return connect();
            } catch (IOException notListening) {
                content.read(new byte[0], 0, 0); // throws if the snapshot was aborted
            }
            try {
                Thread.sleep(RETRY_MILLISECONDS);
            } catch (InterruptedException stopping) {
                Thread.currentThread().interrupt();
                throw new InterruptedIOException("the server is stopping");
            }
        }
    }

    @SuppressWarnings("removal") // OpenSearch 2 runs with a security manager.
    private SocketChannel connect() throws IOException {
        PrivilegedExceptionAction<SocketChannel> open = () -> SocketChannel.open(address);
        try {
            return AccessController.doPrivileged(open);
        } catch (PrivilegedActionException error) {
            throw new IOException("cannot connect to " + address, error.getCause());
        }
    }
}
