# Three nodes with TLS and access control. Requires an eraft-certs directory next to this file.
# See docs/how-to/deploy/docker.md.
name: eraft

x-peers: &peers --peers=1=eraft-1:2470,2=eraft-2:2470,3=eraft-3:2470

x-node: &node
  image: eraft:local
  pull_policy: never
  restart: unless-stopped
  stop_grace_period: 40s
  read_only: true # Each node has a volume at /tmp, which eraft restore and eraft backup verify need.
  cap_drop: [ALL]
  security_opt: ["no-new-privileges:true"]
  ulimits: { nofile: 65536 }
  logging: { driver: local }
  environment:
    ERAFT_PEER_LISTEN: 0.0.0.0:2470
    ERAFT_AUTH: "true"
    ERAFT_ROOT_TOKEN_FILE: /run/secrets/root.token
    ERAFT_TLS_CA: /run/secrets/ca.crt
    ERAFT_TLS_CERT: /run/secrets/node.crt
    ERAFT_TLS_KEY: /run/secrets/node.key

services:
  eraft-1:
    <<: *node
    command: [serve, --id=1, *peers, "--advertise=eraft-1:2460"]
    ports: ["127.0.0.1:2460:2460"]
    volumes: ["data-1:/var/lib/eraft", /tmp]
    secrets:
      - { source: root.token, target: root.token }
      - { source: ca.crt, target: ca.crt }
      - { source: node-1.crt, target: node.crt }
      - { source: node-1.key, target: node.key }
  eraft-2:
    <<: *node
    command: [serve, --id=2, *peers, "--advertise=eraft-2:2460"]
    ports: ["127.0.0.1:2461:2460"]
    volumes: ["data-2:/var/lib/eraft", /tmp]
    secrets:
      - { source: root.token, target: root.token }
      - { source: ca.crt, target: ca.crt }
      - { source: node-2.crt, target: node.crt }
      - { source: node-2.key, target: node.key }
  eraft-3:
    <<: *node
    command: [serve, --id=3, *peers, "--advertise=eraft-3:2460"]
    ports: ["127.0.0.1:2462:2460"]
    volumes: ["data-3:/var/lib/eraft", /tmp]
    secrets:
      - { source: root.token, target: root.token }
      - { source: ca.crt, target: ca.crt }
      - { source: node-3.crt, target: node.crt }
      - { source: node-3.key, target: node.key }

volumes:
  data-1:
  data-2:
  data-3:

secrets:
  root.token: { file: eraft-certs/root.token }
  ca.crt: { file: eraft-certs/ca.crt }
  node-1.crt: { file: eraft-certs/node-1.crt }
  node-1.key: { file: eraft-certs/node-1.key }
  node-2.crt: { file: eraft-certs/node-2.crt }
  node-2.key: { file: eraft-certs/node-2.key }
  node-3.crt: { file: eraft-certs/node-3.crt }
  node-3.key: { file: eraft-certs/node-3.key }
