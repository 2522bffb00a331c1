#!/usr/bin/env bash
# Emulates the kubectl commands of deploy/kubernetes/join.sh. kubernetes-api.ts creates the objects as files in api/.
set -euo pipefail
[[ $1 != --namespace ]] || shift 2
case "$1 $2" in
  'get pods') cat "api/pods/${4#*=}" ;;
  'get configmap')
    cd "api/configmap/$3"
    for name in $(ls); do jq -n --arg name "$name" --rawfile text "$name" '{($name): $text}'; done | jq -s '{data: add}'
    ;;
  logs\ *) cat "api/logs/$2" ;;
  delete\ *) echo "$2 $3 deleted" | tee -a api/deleted ;;
  exec\ *)
    command=("${@:4}")
    ERAFT_TLS_CA=eraft-certs/ca.crt "${command[@]/\/etc\/eraft\/secrets/eraft-certs}" --endpoints "$2.$(cat api/domain):2460"
    ;;
  patch\ *)
    files=$(jq '.data // .stringData')
    for name in $(jq -r 'keys[]' <<<"$files"); do jq -j --arg name "$name" '.[$name]' <<<"$files" >"api/$2/$3/$name"; done
    ;;
  *) exit 2 ;;
esac
