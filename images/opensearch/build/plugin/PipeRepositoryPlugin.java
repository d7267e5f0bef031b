package dev.backlot.repository;

import java.io.IOException;
import java.io.InputStream;
import java.nio.file.Path;
import java.util.Map;
import org.opensearch.cluster.metadata.IndexMetadata;
import org.opensearch.cluster.metadata.Metadata;
import org.opensearch.cluster.metadata.RepositoryMetadata;
import org.opensearch.cluster.service.ClusterService;
import org.opensearch.common.blobstore.BlobContainer;
import org.opensearch.common.blobstore.BlobPath;
import org.opensearch.common.blobstore.BlobStore;
import org.opensearch.common.blobstore.fs.FsBlobContainer;
import org.opensearch.common.blobstore.fs.FsBlobStore;
import org.opensearch.common.settings.Settings;
import org.opensearch.core.xcontent.NamedXContentRegistry;
import org.opensearch.env.Environment;
import org.opensearch.indices.recovery.RecoverySettings;
import org.opensearch.plugins.Plugin;
import org.opensearch.plugins.RepositoryPlugin;
import org.opensearch.repositories.IndexId;
import org.opensearch.repositories.Repository;
import org.opensearch.repositories.RepositoryData;
import org.opensearch.repositories.fs.FsRepository;
import org.opensearch.snapshots.SnapshotId;

/** Adds the repository type `backlot`: an `fs` repository whose data blobs use a BlobPipe. */
public class PipeRepositoryPlugin extends Plugin implements RepositoryPlugin {
    @Override
    public Map<String, Repository.Factory> getRepositories(
            Environment environment, NamedXContentRegistry registry, ClusterService cluster,
            RecoverySettings recovery) {
        return Map.of("backlot",
                it -> new PipeRepository(it, environment, registry, cluster, recovery));
    }

    private static class PipeRepository extends FsRepository {
        private final ClusterService cluster;

        PipeRepository(
                RepositoryMetadata metadata, Environment environment,
                NamedXContentRegistry registry, ClusterService cluster, RecoverySettings recovery) {
            super(metadata, environment, registry, cluster, recovery);
            this.cluster = cluster;
        }

        @Override
        protected BlobStore createBlobStore() throws Exception {
            Path root = ((FsBlobStore) super.createBlobStore()).path();
            BlobPipe pipe = new BlobPipe(getMetadata().name());
            return new FsBlobStore(bufferSize, root, isReadOnly()) {
                @Override
                public BlobContainer blobContainer(BlobPath path) {
                    super.blobContainer(path); // creates the directory
                    return new PipeContainer(this, path, pipe);
                }
            };
        }

        /** A restore replaces all persistent settings, which include the membership. */
        @Override
        public Metadata getSnapshotGlobalMetadata(SnapshotId snapshot) {
            return Metadata.builder(super.getSnapshotGlobalMetadata(snapshot))
                    .persistentSettings(cluster.state().metadata().persistentSettings())
                    .build();
        }

        /** The restore API cannot change settings per index, so the verb provides them in files. */
        @Override
        public IndexMetadata getSnapshotIndexMetaData(
                RepositoryData data, SnapshotId snapshot, IndexId id) throws IOException {
            IndexMetadata index = super.getSnapshotIndexMetaData(data, snapshot, id);
            if (!isReadOnly()) {
                return index;
            }
            String replaced = getMetadata().settings().get("replaced_index_settings");
            Path overrides = ((FsBlobStore) blobStore()).path().resolve("overrides");
            Settings.Builder settings = Settings.builder()
                    .put(index.getSettings().filter(key -> !key.matches(replaced)))
                    .loadFromPath(overrides.resolve(index.getIndexUUID() + ".json"));
            return IndexMetadata.builder(index).settings(settings).build();
        }
    }

    private static class PipeContainer extends FsBlobContainer {
        private final BlobPipe pipe;

        PipeContainer(FsBlobStore store, BlobPath path, BlobPipe pipe) {
            super(store, path, store.path().resolve(path.buildAsString()));
            this.pipe = pipe;
        }

        @Override
        public void writeBlob(String name, InputStream content, long size, boolean failIfExists)
                throws IOException {
            if (BlobPipe.isData(name)) {
                pipe.write(path().buildAsString() + name, content, size);
            } else {
                super.writeBlob(name, content, size, failIfExists);
            }
        }

        @Override
        public InputStream readBlob(String name) throws IOException {
            if (BlobPipe.isData(name)) {
                return pipe.read(path().buildAsString() + name);
            }
            return super.readBlob(name);
        }
    }
}
