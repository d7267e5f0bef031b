# shellcheck shell=sh
# Elasticsearch-specific functions for `start`.

# write_peer_certificate CLUSTER: self-signs a transport certificate with the members' shared key.
write_peer_certificate() {
  (cd /run/db/config && openssl req -x509 -days 36500 -key peer.pem -subj "/CN=$1" -out peer.crt)
}

# exec_server CAN-MMAP LOW-FILE-LIMIT JAVA-OPTION…
exec_server() {
  can_mmap=$1 low_file_limit=$2
  shift 2
  if [ "$can_mmap" = false ]; then
    sed -i 's/^node.store.allow_mmap:.*/node.store.allow_mmap: false/' \
      /run/db/config/elasticsearch.yml
  fi
  # The bootstrap check rejects a low limit, so omit the Java module that reports the limit.
  if [ "$low_file_limit" = true ]; then
    modules=java.se,jdk.attach,jdk.crypto.ec,jdk.net,jdk.unsupported,jdk.zipfs
    set -- "$@" --limit-modules="$modules,org.elasticsearch.server"
  fi
  # The server stops when stdin closes, so stdin is a pipe that the server itself keeps open.
  rm -f /run/db/input
  mkfifo /run/db/input
  exec 0<> /run/db/input
  cd /opt/elasticsearch || exit
  /opt/java/bin/java -Xmx64m -XX:+UseSerialGC -XX:TieredStopAtLevel=1 \
    -cp 'launch:lib/*:lib/tools/server-cli/*' org.elasticsearch.server.cli.Launch
  exec /opt/java/bin/java @/run/db/java.options "$@" -XX:-AlwaysPreTouch -XX:-UsePerfData \
    -XX:+ExitOnOutOfMemoryError -Djava.io.tmpdir=/tmp \
    -Des.networkaddress.cache.ttl=10 -Des.networkaddress.cache.negative.ttl=0 \
    -Des.entitlements.enabled=true -Des.queryable_built_in_roles_enabled=false \
    --module-path=lib --add-modules=jdk.net,ALL-MODULE-PATH \
    -m org.elasticsearch.server/org.elasticsearch.bootstrap.Elasticsearch
}
