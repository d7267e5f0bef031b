# shellcheck shell=sh
# Helpers inside the containers of test/pooler. Runs after member.sh.
DOMAIN=db-members.test.svc
export DB_TLS=Required DB_SELF_NAME=$DB_SELF_ID.$DOMAIN DB_SELF_ORDINAL=${DB_SELF_ID##*-} \
  DB_REQUEST=/run/db/request DB_CONFIG=/dev/null
case $DB_SELF_ID in *pooler*) DB_SELF_COMPONENT=pooler ;; esac

add_poolers() {
  for ordinal in 0 1; do
    printf "%s\t0\t%s.$DOMAIN\t-\tpooler\t0\t$ordinal\tjoined\tfalse\t-\n" \
      db-pooler-$ordinal db-pooler-$ordinal
  done >> "$DB_MEMBERS"
}
# configure KEY TYPE VALUE
configure() {
  sed -i "/^$1\t/d" "$DB_SETTINGS" && printf '%s\tlive\t%s\t%s\n' "$@" >> "$DB_SETTINGS"
}
start_pooler() {
  sed -En 's/^  (pooler[a-z_.]*): .type: (\w*), .*default: (\w*).*/\1\tlive\t\2\t\3/p' \
    /db/manifest.yaml | sed -E 's/(min|h)$/00000/' > "$DB_SETTINGS"
  configure pooler.default_pool_size integer 3
  ok render
  perl -MJSON::PP -e 'for (@{decode_json(<>)->{output}{files}}) {
    open my $file, ">", $_->{path}; print $file $_->{content} }' "$DB_RESULT"
  setsid /db/lib/start-pooler "$DB_SECRETS" >> /tmp/log 2>&1 < /dev/null &
  echo $! > /tmp/pid
  eventually expect '"ready":true' health
}
serves() { eventually expect '"reasons":\[\]' health; }
# issue_certificate: creates server.pem, signed by the CA in the same directory.
issue_certificate() (
  cd "$DB_SECRETS/tls" && umask 077
  openssl req -x509 -noenc -newkey ec -pkeyopt group:P-256 -subj /CN=db -CA ca.crt -CAkey ca.crt \
    -addext "subjectAltName=DNS:db.test.svc,DNS:*.$DOMAIN" -keyout - 2> /dev/null > server.pem
)
import_from() {
  export DB_PLAN_TARGET=1 DB_PARAM_ID=000000000001 DB_PARAM_LIVE=true DB_PARAM_HOST="$1.$DOMAIN" \
    DB_PARAM_PORT=5432 DB_PARAM_USERNAME=app DB_PARAM_DATABASE=app DB_PARAM_SSL_MODE=verify-full \
    DB_PARAM_CUTOVER=first DB_PARAM_PROGRESS_FILE=/tmp/progress DB_PARAM_REPLACES_SOURCE=true
}
step() { expect "${2:-^exit=0}" import "DB_PARAM_STEP=$1" DB_DEADLINE_SECONDS=86400; }
passes_check() { step check 'output":{"\(warnings\|manualCleanup\)'; }

# The rest is for the client's container. POOLER selects the pooler.
route() { printf %s "$2.$DOMAIN" > /tmp/route && mv /tmp/route "/tmp/route.$1"; }
target() {
  echo "host=db-pooler-${POOLER:-0}.$DOMAIN dbname=app user=$1 password=secret \
    sslmode=verify-full sslrootcert=$DB_SECRETS/tls/ca.crt ${OPTIONS-}"
}
pooled() { timeout 60 psql -XAtq -d "$(target "$1")" -c "$2" 2>&1; }
admitted() { same "$(pooled "$1" 'select 1')" 1; }
rejected() { pooled "$1" 'select 1' | grep -q "$2" || fail "$1: $(pooled "$1" 'select 1')"; }
# start_load: clients with prepared statements, and one that logs in for each transaction.
start_load() {
  printf '%s\n' 'begin;' 'insert into t (client) values (:client_id);' '\sleep 20 ms' 'commit;' \
    > /tmp/script
  : > /tmp/errors && : > /tmp/clients
  # Clients that share a thread can deadlock, because pgbench prepares statements synchronously.
  load -c 5 -j 5 -R 20 "$(target app)"
  load -c 5 -j 5 -R 20 "$(POOLER=1 target one_a)"
  load -C -R 3 "$(target one_a)"
  sleep 2
}
load() {
  pgbench -n -M prepared -T 1000 -f /tmp/script "$@" >> /tmp/report 2>> /tmp/errors &
  echo $! >> /tmp/clients
}
# finish_load: checks that no transaction has failed, and that all have been stored.
finish_load() {
  sleep 1
  xargs sh -c 'kill -ALRM "$@"' - < /tmp/clients || fail "$(cat /tmp/errors)"
  while read -r pid; do eventually test ! -e "/proc/$pid/cwd"; done < /tmp/clients
  same "$(cat /tmp/errors)" ''
  same "$(pooled app 'select count(*) from t')" \
    "$(awk '/actually processed/ { sum += $NF } END { print sum }' /tmp/report)"
}
