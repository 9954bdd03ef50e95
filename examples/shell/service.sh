#!/bin/sh
# Publishes and consumes through the HTTPS API, with curl and jq. See ../README.md.
#
#   service.sh publish TOPIC    publishes each line of standard input, and prints it once it is acknowledged
#   service.sh consume GROUP    prints the body of each record
set -eu

retry_seconds=300 # less than the ten minutes for which the broker knows an Idempotency-Key
stopping=
nodes="${WAXWING_API:-https://localhost:7422},"
: "${WAXWING_CA:?}" "${WAXWING_CERT:?}" "${WAXWING_KEY:?}"

# post PATH [CURL OPTIONS] sets $answer. It moves to the next node when a call fails.
post() {
  path=$1
  shift
  deadline=$(($(date +%s) + retry_seconds))
  while [ "$(date +%s)" -le "$deadline" ]; do
    output=$(curl -sS -X POST --max-time 60 --write-out '%{http_code}' \
      --cacert "$WAXWING_CA" --cert "$WAXWING_CERT" --key "$WAXWING_KEY" "$@" "${nodes%%,*}$path") || output=000
    answer=${output%???}
    case $output in
      *200 | *422) return ;; # 422 has the result of each lease
      *000 | *429 | *503 | *504) printf 'trying again: %s\n' "$answer" >&2 ;;
      *) break ;;
    esac
    [ -z "$stopping" ] || exit 0 # a record that is not settled comes again
    nodes="${nodes#*,}${nodes%%,*},"
    sleep 1
  done
  printf '%s: %s\n' "$path" "$answer" >&2
  exit 1
}

publish() {
  while IFS= read -r line || [ -n "$line" ]; do
    # Every retry has the same key, so the record is stored once.
    key=$(od -An -N16 -tx1 /dev/urandom | tr -d ' \n')
    post "/v1/topics/$1/records" -H 'Content-Type: text/plain' -H "Idempotency-Key: $key" --data-raw "$line"
    printf '%s\n' "$line"
  done
}

# handle does the work of the service, for the record on standard input. A record can come more than once.
handle() {
  jq -r '.body_base64 // (.body // "" | @base64)' | base64 -d && echo
}

consume() {
  # The shell runs a trap only after its current command, so a record in work is still handled and settled.
  trap 'stopping=yes' TERM INT
  while [ -z "$stopping" ]; do
    post "/v1/groups/$1/take?max=1&wait=5s"
    record=$(printf '%s' "$answer" | jq -c '.records[]')
    [ -n "$record" ] || continue
    if printf '%s' "$record" | handle; then action=ack; else action=nack; fi
    post "/v1/groups/$1/settle" -H 'Content-Type: application/json' \
      --data-raw "$(printf '%s' "$record" | jq --arg action "$action" '{leases: [{lease, action: $action}]}')"
    printf '%s' "$answer" | jq -r '.results[].error.detail // empty' >&2
  done
}

case "$#:${1:-}" in
  2:publish | 2:consume) "$1" "$2" ;;
  *) echo "usage: service.sh publish TOPIC | consume GROUP" >&2; exit 2 ;;
esac
