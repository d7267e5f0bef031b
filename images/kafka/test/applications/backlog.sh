# shellcheck shell=sh
# backlog.sh create|verify: a share group and a consumer group, with Kafka's console clients and
# their default reset policy. e2e/tests/links_lose_no_write runs it around a switchover.
set -eu
case $1 in
  create)
    /db/lib/shell topics --create --topic jobs
    seq -f 'job %g' 10 | /db/lib/shell console-producer --topic jobs
    for type in consumer share; do
      /db/lib/shell $type-groups --group $type --topic jobs --reset-offsets --to-earliest --execute
    done
    ;;
  verify)
    for client in 'consumer --group consumer' 'share-consumer --group share'; do
      # shellcheck disable=SC2086 # The variable contains several arguments.
      jobs=$(/db/lib/shell console-$client --topic jobs --max-messages 10 --timeout-ms 60000)
      if [ "$(echo "$jobs" | grep '^job')" != "$(seq -f 'job %g' 10)" ]; then
        echo "$client received: $jobs" >&2
        exit 1
      fi
    done
    ;;
esac
