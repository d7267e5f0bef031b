# shellcheck shell=sh
# Shared part of test/imports. It runs in a container that has no running member.
export DB_SECRETS=/tmp/secrets DB_SCRATCH=/tmp/scratch DB_RESULT=/tmp/result DB_TLS=Disabled \
  DB_SETTINGS=/tmp/settings DB_SELF_ID=db-0 DB_SELF_NAME=localhost DB_MEMORY_BYTES=268435456 \
  DB_FOUNDING=true DB_VOLUME_RESTORED=false DB_VERB=import DB_PARAM_ID=000000000001 \
  DB_PARAM_CUTOVER=first DB_PARAM_HOST=localhost DB_PARAM_SSL_MODE=verify-full \
  DB_PARAM_PROGRESS_FILE=/tmp/progress
cd /tmp
trap '[ $? = 0 ] || tail -n 5 /tmp/*.log >&2' EXIT
mkdir -p $DB_SCRATCH $DB_SECRETS/import
: > $DB_SETTINGS

fail() {
  echo "$*" >&2
  exit 1
}
same() { [ "$1" = "$2" ] || fail "expected $2, got $1"; }
set_secret() { mkdir -p "$DB_SECRETS/${1%/*}" && printf %s "$2" > "$DB_SECRETS/$1"; }
eventually() {
  end=$(($(date +%s) + 180))
  until "$@" > /tmp/last 2>&1; do
    [ "$(date +%s)" -lt $end ] || fail "$*: $(cat /tmp/last)"
    sleep 0.2
  done
}

# step STEP [PATTERN [VARIABLE=VALUE…]]: matches the exit code and the result.
step() {
  name=$1 pattern=${2:-^0} code=0
  shift $(($# > 1 ? 2 : 1))
  rm -f $DB_RESULT
  env "DB_PARAM_STEP=$name" "$@" /db/verbs/import || code=$?
  printf '%s %s\n' $code "$(cat $DB_RESULT)" | grep -q "$pattern" ||
    fail "$name $*: expected $pattern, got $code $(cat $DB_RESULT)"
}
# blocked PATTERN [VARIABLE=VALUE…]
blocked() { text=$1 && shift && step check "^0.*\"blockers\":\\[\".*$text" "$@"; }

for name in source other; do
  openssl req -x509 -newkey ec -pkeyopt ec_paramgen_curve:P-256 -noenc -subj /CN=$name \
    -addext subjectAltName=DNS:localhost -keyout $name.key -out $name.crt 2> /dev/null
done
cp source.crt $DB_SECRETS/import/ca.crt

# test_ssl_modes PLAINTEXT_PORT
test_ssl_modes() {
  step compare ^0 DB_PARAM_SSL_MODE=disable "DB_PARAM_PORT=$1"
  blocked certificate DB_PARAM_HOST=127.0.0.1
  step compare ^0 DB_PARAM_HOST=127.0.0.1 DB_PARAM_SSL_MODE=verify-ca
  cp other.crt $DB_SECRETS/import/ca.crt
  blocked certificate DB_PARAM_SSL_MODE=verify-ca
  rm $DB_SECRETS/import/ca.crt
  blocked certificate
  step compare ^0 DB_PARAM_SSL_MODE=require
  cp source.crt $DB_SECRETS/import/ca.crt
}

# pause_finalize: suspends a call that has begun to copy. Sets `paused` to its process group.
pause_finalize() {
  rm -f $DB_PARAM_PROGRESS_FILE
  DB_PARAM_STEP=finalize DB_RESULT=/tmp/paused DB_SCRATCH=/tmp setsid /db/verbs/import &
  paused=$!
  timeout 120 sh -c "until [ -e $DB_PARAM_PROGRESS_FILE ]; do sleep 0.02; done"
  kill -STOP -$paused
}
# resume_finalize PATTERN: the suspended call must fail with this message.
resume_finalize() {
  kill -CONT -$paused
  if wait $paused || ! grep -q "$1" /tmp/paused; then fail "expected $1: $(cat /tmp/paused)"; fi
}
# detects_write COMMAND…: a write during the copy aborts the cutover.
detects_write() {
  pause_finalize
  "$@" > /dev/null
  resume_finalize 'still receiving writes'
  step open ^22
}

# complete_import: succeeds after a killed call, and despite an outdated call that resumes later.
complete_import() {
  step sync '"copied":true'
  pause_finalize
  kill -KILL -$paused
  step open ^22
  pause_finalize
  step finalize
  step open ^22 DB_PARAM_CUTOVER=second
  step open ^22 DB_PARAM_ID=000000000002
  step open ^0 DB_PARAM_PORT=1
  resume_finalize error
  step open
  for it in check sync compare finalize; do step $it ^22 DB_PARAM_ID=000000000002; done
  step cleanup
}
