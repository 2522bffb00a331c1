#!/usr/bin/env bash
# Emulates the kubectl commands of deploy/kubernetes/join.sh for kubernetes.ts. The objects are files in api/.
set -euo pipefail
[[ $1 != --namespace ]] || shift 2
case $1 in
  get)
    if [[ $2 == pods ]]; then echo eraft-{1,2,3}; else
      jq -n --arg text "$(cat api/configmap/eraft-3.toml 2>/dev/null)" '{data: {"eraft-3.toml": $text}}'
    fi
    ;;
  logs) cat api/log ;;
  delete) echo "$2 $3 deleted" ;;
  exec)
    command=("${@:4}")
    "${command[@]/\/etc\/eraft\/secrets/eraft-certs}" --tls-ca eraft-certs/ca.crt --endpoints "$2.eraft.default.svc:2460"
    ;;
  patch)
    mkdir -p "api/$2"
    files=$(jq '.data // .stringData')
    for name in $(jq -r 'keys[]' <<<"$files"); do jq -j --arg name "$name" '.[$name]' <<<"$files" >"api/$2/$name"; done
    ;;
  *) exit 2 ;;
esac
