#!/usr/bin/env bash
# Makes a pod join the cluster under a new node id, and removes the node that the pod ran before. It can be repeated.
# Run it in the directory that contains eraft-certs. See docs/how-to/deploy/kubernetes.md.
set -euo pipefail

fail() {
  echo "join.sh: $*" >&2
  exit 1
}

[[ $* =~ ^eraft-[0-9]+( delete-volume)?$ ]] || fail 'usage: [NAMESPACE=default] join.sh POD [delete-volume]'
pod=$1
delete_volume=${2:-}
namespace=${NAMESPACE:-default}
domain=eraft.$namespace.svc
secrets=/etc/eraft/secrets

kube() { kubectl --namespace "$namespace" "$@"; }
admin() { kube exec "$peer" -- eraft "$@" --token-file "$secrets/root.token"; }
patch() { kube patch "$@" --type merge --patch-file /dev/stdin; }

# Repeats a command up to $1 times.
retry() {
  for _ in $(seq "$1"); do
    "${@:2}" && return
    sleep 2
  done
  return 1
}

# Sets `new` to the connected member at the pod's address, and `old` to the disconnected ones.
read_members() {
  local members
  members=$(admin node list --json | jq --arg host "$pod." '.[] | select(.peerAddress // "" | startswith($host))') ||
    return
  new=$(jq 'select(.connected) | .id' <<<"$members")
  old=$(jq 'select(.connected | not) | .id' <<<"$members")
}

has_joined() { read_members && [[ $new ]]; }

# Sets `peer` to another pod that can reach the leader.
find_peer() {
  for peer in $(kube get pods --selector app.kubernetes.io/name=eraft --output 'jsonpath={.items[*].metadata.name}'); do
    [[ $peer != "$pod" ]] && read_members && return
  done
  fail 'no other pod can reach a leader. Start the other pods, and run eraft doctor in one of them'
}

# Stores the pod's configuration file for node $1, with mustExist set to $2.
configure() {
  jq --raw-input --slurp --arg file "$pod.toml" '{data: {($file): .}}' <<END | patch configmap eraft-joined
join = "$peer.$domain:2470"
mustExist = $2
tlsCert = "$secrets/node-$1.crt"
tlsKey = "$secrets/node-$1.key"
END
}

check_old_nodes() {
  local id
  for id in $old; do
    [[ $delete_volume || $(kube logs "$pod" --tail 20) == *ERAFT_DATA_MISSING* ]] ||
      fail "$pod does not report an empty volume, so node $id may still have its data. If it is lost, add delete-volume"
    retry 5 admin node safe-to-stop "$id" || fail "the cluster cannot do without node $id. Repair the other nodes first"
  done
}

start_new_node() {
  local id
  id=$(admin status --json | jq --exit-status .nextNodeId)
  eraft cert node "$id" "$pod.$domain" --force
  jq --null-input --arg name "node-$id" --rawfile crt "eraft-certs/node-$id.crt" --rawfile key "eraft-certs/node-$id.key" \
    '{stringData: {"\($name).crt": $crt, "\($name).key": $key}}' | patch secret eraft
  configure "$id" false
  [[ -z $delete_volume ]] || kube delete persistentvolumeclaim "data-$pod" --ignore-not-found --wait=false
  kube delete pod "$pod" --ignore-not-found --timeout 2m
  echo "Waiting for $pod to join as node $id"
  retry 150 has_joined || fail "$pod has not joined. Check its events and its log, then run this command again"
}

find_peer
if [[ -z $new ]]; then
  check_old_nodes
  start_new_node
fi
# The first three nodes never joined, and keep the configuration in the manifest.
((new <= 3)) || configure "$new" true
for id in $old; do admin node replace "$id" "$new"; done
echo "$pod is node $new"
