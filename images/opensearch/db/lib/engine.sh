# shellcheck shell=sh
# OpenSearch-specific functions for `start`.

# Version 2.11 parses the first PEM block as a certificate, so the key must be left out.
write_peer_certificate() {
  (umask 077 && cd /run/db/config && sed -n '/BEGIN CERTIFICATE/,$p' peer.pem > peer.crt)
}

# exec_server CAN-MMAP LOW-FILE-LIMIT JAVA-OPTION…
exec_server() {
  can_mmap=$1 low_file_limit=$2
  shift 2
  main=OpenSearch
  [ "$low_file_limit" = false ] || main=Launch # bypasses the bootstrap check of the limit
  pool=java.util.concurrent.ForkJoinPool.common home=/opt/opensearch
  exec /opt/java/bin/java "$@" -XX:-UsePerfData -XX:+ExitOnOutOfMemoryError -Dfile.encoding=UTF-8 \
    -XX:-OmitStackTraceInFastThrow -Djava.locale.providers=SPI,COMPAT -Djna.tmpdir=/tmp \
    -Dio.netty.noUnsafe=true -Dio.netty.noKeySetOptimization=true -Dlog4j2.disable.jmx=true \
    -Dio.netty.recycler.maxCapacityPerThread=0 -Dio.netty.allocator.numDirectArenas=0 \
    -D$pool.threadFactory=org.opensearch.secure_sm.SecuredForkJoinWorkerThreadFactory \
    -Dopensearch.networkaddress.cache.ttl=10 -Dopensearch.networkaddress.cache.negative.ttl=0 \
    -Dopensearch.path.home=$home -Dopensearch.path.conf=/run/db/config \
    -Dopensearch.distribution.type=zip -Dlog4j.shutdownHookEnabled=false \
    -cp "$home/launch:$home/lib/*" org.opensearch.bootstrap.$main \
    -Enode.store.allow_mmap="$can_mmap"
}
