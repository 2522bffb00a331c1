#!/usr/bin/env bash
# Makes a pod join the cluster under a new node id, and removes the node that the pod ran before. It can be repeated.
# Run it in the directory that contains eraft-certs. See docs/how-to/deploy/kubernetes.md.
#
# It works for the pods of eraft.yaml and of embedded.yaml, whose name "shop" may be replaced throughout that file.
set -euo pipefail

fail() {
  echo "join.sh: $*" >&2
  exit 1
}

[[ $* =~ ^[a-z0-9-]+-[0-9]+( delete-volume [0-9]+)?$ ]] || fail 'usage: [NAMESPACE=default] join.sh POD [delete-volume NODE_ID]'
pod=$1
# The node whose volume may be deleted. Naming it keeps a second run from deleting the volume of its successor.
discarded=${3:-}
namespace=${NAMESPACE:-default}
secrets=/etc/eraft/secrets
app=${pod%-*}
if [[ $app == eraft ]]; then
  domain=eraft.$namespace.svc secret=eraft cli=eraft
else
  domain=$app-peers.$namespace.svc secret=$app-eraft cli=node_modules/.bin/eraft
fi

kube() { kubectl --namespace "$namespace" "$@"; }
admin() { kube exec "$peer" -- "$cli" "$@" --tls-ca "$secrets/ca.crt" --token-file "$secrets/root.token"; }
patch() { kube patch "$@" --type merge --patch-file /dev/stdin; }

# Repeats a command up to $1 times.
retry() {
  for _ in $(seq "$1"); do
    "${@:2}" && return
    sleep 2
  done
  return 1
}

# Sets `new` to the connected member at the pod's address, unless it is discarded, and `old` to the other ones.
read_members() {
  local members stays=".connected and .id != ${discarded:-0}"
  members=$(admin node list --json | jq --arg host "$pod." '.[] | select(.peerAddress // "" | startswith($host))') ||
    return
  new=$(jq "select($stays) | .id" <<<"$members")
  old=$(jq "select($stays | not) | .id" <<<"$members")
}

has_joined() { read_members && [[ $new ]]; }

# Sets `peer` to another pod that can reach the leader.
find_peer() {
  for peer in $(kube get pods --selector "app.kubernetes.io/name=$app" --output 'jsonpath={.items[*].metadata.name}'); do
    [[ $peer != "$pod" ]] && read_members && return
  done
  fail 'no other pod can reach a leader. Start the other pods, and run eraft doctor in one of them'
}

# Stores the pod's configuration file for node $1, with mustExist set to $2.
configure() {
  jq --null-input --arg file "$pod.json" --arg join "$peer.$domain:2470" \
    --arg tls "$secrets/node-$1" --argjson mustExist "$2" \
    '{data: {($file): {$join, $mustExist, tlsCert: "\($tls).crt", tlsKey: "\($tls).key"} | tojson}}' |
    patch configmap "$app-joined"
}

is_configured_as() {
  [[ $(kube get configmap "$app-joined" --output json | jq ".data[\"$pod.json\"]") == *"node-$1.crt"* ]]
}

# Fails if the volume of node $1 is still needed. It may hold the last copy of a shard, even if the node cannot start.
check_dispensable() {
  retry 5 admin status >/dev/null ||
    fail "a shard has no quorum, and the volume of $pod may hold its last copy. Keep it, and run eraft doctor in $peer"
  retry 5 admin node safe-to-stop "$1" ||
    fail "the cluster cannot do without node $1. Keep the volume of $pod, and repair the other nodes first"
}

# Fails unless node $1 may take over the pod's volume, which belongs to the newest of the old nodes.
check_volume() {
  local owner=${old##*$'\n'}
  if [[ $discarded ]]; then
    [[ $discarded == "$owner" ]] || fail "$pod is not node $discarded. Check eraft node list"
    check_dispensable "$owner"
    return
  fi
  [[ $owner ]] || return 0
  case $(kube logs "$pod" --tail 50) in
    *ERAFT_LOG_LOST*)
      check_dispensable "$owner"
      fail "node $owner has lost part of its log, so $pod needs a new volume. To delete the old one, add: delete-volume $owner"
      ;;
    *ERAFT_DATA_MISSING*) ;;
    *)
      # An interrupted run has already seen the empty volume.
      is_configured_as "$1" ||
        fail "$pod does not report an empty volume, so node $owner may still have its data. If it is lost, add: delete-volume $owner"
      ;;
  esac
}

start_new_node() {
  local id
  # The status exits with 1 while a shard has no quorum. A pod with an empty volume may join even then.
  id=$({ admin status --json || true; } | jq .nextNodeId)
  [[ $id =~ ^[0-9]+$ ]] || fail "$peer does not report the next node id. Run eraft doctor in it"
  check_volume "$id"
  # If the operator has forgotten this ConfigMap, it would override mustExist.
  kube delete configmap "$app-bootstrap" --ignore-not-found
  eraft cert node "$id" "$pod.$domain" --force
  jq --null-input --arg name "node-$id" --rawfile crt "eraft-certs/node-$id.crt" --rawfile key "eraft-certs/node-$id.key" \
    '{stringData: {"\($name).crt": $crt, "\($name).key": $key}}' | patch secret "$secret"
  configure "$id" false
  [[ -z $discarded ]] || kube delete persistentvolumeclaim "data-$pod" --ignore-not-found --wait=false
  kube delete pod "$pod" --ignore-not-found --timeout 2m
  echo "Waiting for $pod to join as node $id"
  retry 150 has_joined || fail "$pod has not joined. Check its events and its log, then run this command again"
}

find_peer
[[ $new ]] || start_new_node
# The first three nodes never joined, and keep the configuration in the manifest.
((new <= 3)) || configure "$new" true
for id in $old; do admin node replace "$id" "$new"; done
echo "$pod is node $new"
