# Alerts for eraft. critical: somebody has to act now. warning: within a working day.
# One job is one cluster. The first two rules expect it to be named "eraft"; the others take any name.
groups:
  - name: eraft
    rules:
      - alert: EraftUnreachable
        expr: max by (job) (up{job="eraft"}) == 0 or absent(up{job="eraft"})
        for: 2m
        labels: { severity: critical }
        annotations:
          summary: "Prometheus reaches no node of eraft."
          remedy: >-
            Run `eraft doctor`. If the cluster is well, the Targets page of Prometheus says why it is not read: look at
            the token, the certificate and the addresses.

      - alert: EraftNodeDown
        expr: up{job="eraft"} == 0
        for: 3m
        labels: { severity: warning }
        annotations:
          summary: "{{ $labels.instance }} does not answer."
          remedy: >-
            Start it again, and read its log. If its disk is lost, start a new node with --join and run `eraft node
            replace OLD NEW`. Stop no other node until then.

      - alert: EraftNoLeader
        expr: eraft_leader_id == 0
        for: 1m
        labels: { severity: critical }
        annotations:
          summary: "{{ $labels.instance }} knows no leader of the cluster."
          remedy: >-
            Most voting nodes must run and reach each other. `eraft status` names those that are missing: start them, or
            repair the network. Use `eraft recover` only if they are lost for good.

      - alert: EraftShardWithoutLeader
        expr: eraft_shards_leaderless > 0
        for: 2m
        labels: { severity: critical }
        annotations:
          summary: "{{ $value }} shards on {{ $labels.instance }} have no leader."
          remedy: >-
            `eraft status` names the shards and their nodes. Start the nodes that are away.

      - alert: EraftNodeTakesNoPart
        expr: eraft_role{role=~"failed|unknown"} == 1
        for: 1m
        labels: { severity: critical }
        annotations:
          summary: "{{ $labels.instance }} runs, but takes no part: its role is {{ $labels.role }}."
          remedy: >-
            `eraft status` says why. If it has failed, check the disk and follow the message. If it is unknown, its
            folder was emptied: let it join as a new node, and run `eraft node replace OLD NEW`.

      - alert: EraftPeerUnreachable
        expr: eraft_peer_connected == 0
        for: 5m
        labels: { severity: warning }
        annotations:
          summary: "{{ $labels.instance }} does not reach node {{ $labels.peer }}."
          remedy: >-
            `eraft status` gives the address and the reason. Check the name, the firewall and the certificates of both
            nodes.

      - alert: EraftLeaderChangesOften
        expr: increase(eraft_leader_changes_total[15m]) > 4 * (eraft_shards_held + 1)
        for: 5m
        labels: { severity: warning }
        annotations:
          summary: "{{ $labels.instance }} sees leaders change again and again."
          remedy: >-
            Look for pauses of the machines, the disks or the network: run `eraft doctor`. If they cannot be avoided,
            raise --election-timeout-ms.

      - alert: EraftNodeBehind
        expr: eraft_shards_behind > 0
        for: 30m
        labels: { severity: warning }
        annotations:
          summary: "{{ $labels.instance }} does not catch up."
          remedy: >-
            `eraft status` shows how far it is. Check its disk and network. If both have time to spare, raise
            --snapshot-bytes-per-second-max and --catch-up-bytes-per-second-max.

      - alert: EraftDiskFull
        expr: max_over_time(eraft_disk_full[2m]) == 1
        labels: { severity: critical }
        annotations:
          summary: "The disk of {{ $labels.instance }} is full."
          remedy: >-
            Free space or enlarge the disk; `eraft snapshot` shortens the log. Delete nothing in the data folder. No
            restart is needed.

      - alert: EraftDiskFillsUp
        expr: eraft_disk_available_bytes / eraft_disk_size_bytes < 0.15
        for: 10m
        labels: { severity: warning }
        annotations:
          summary: "The disk of {{ $labels.instance }} has {{ $value | humanizePercentage }} left."
          remedy: >-
            Enlarge it, delete keys, or lower --max-log-bytes. Plan for three times the data.

      - alert: EraftDiskStalled
        expr: eraft_log_sync_pending_seconds > 10
        labels: { severity: critical }
        annotations:
          summary: "The disk of {{ $labels.instance }} has not answered for {{ $value | humanizeDuration }}."
          remedy: >-
            Check the device and the log of the kernel. If the disk does not come back, replace the node.

      - alert: EraftDiskSlow
        expr: histogram_quantile(0.99, rate(eraft_log_sync_duration_seconds_bucket[5m])) > 0.1
        for: 10m
        labels: { severity: warning }
        annotations:
          summary: "One of 100 syncs on {{ $labels.instance }} takes {{ $value | humanizeDuration }} or more."
          remedy: >-
            Give eraft a local SSD, and move other work off that disk.

      - alert: EraftLogDamaged
        expr: eraft_log_damaged == 1
        labels: { severity: warning }
        annotations:
          summary: "The log of {{ $labels.instance }} was damaged, or is an old copy."
          remedy: >-
            Keep all other nodes running until it has repaired itself. Then check its disk.

      - alert: EraftStoreStalled
        expr: avg_over_time(eraft_store_stalled[10m]) > 0.3
        for: 5m
        labels: { severity: warning }
        annotations:
          summary: "The store of {{ $labels.instance }} holds writes back."
          remedy: >-
            It cannot merge its files as fast as you write. Give it more cores or a faster disk, or raise
            --memtable-bytes.

      - alert: EraftWritesSlow
        expr: histogram_quantile(0.99, rate(eraft_commit_duration_seconds_bucket[5m])) > 0.5
        for: 10m
        labels: { severity: warning }
        annotations:
          summary: "One of 100 writes on {{ $labels.instance }} takes {{ $value | humanizeDuration }} or more."
          remedy: >-
            Compare the panels "Disk sync" and "Event loop" of the dashboard. If both are well, check the network
            between the nodes.

      - alert: EraftOverloaded
        expr: rate(eraft_rejected_requests_total{code="ERAFT_OVERLOADED"}[5m]) > 1
        for: 10m
        labels: { severity: warning }
        annotations:
          summary: "{{ $labels.instance }} refuses {{ $value | humanize }} requests a second for its limits."
          remedy: >-
            The error that clients get names the limit. Send less at once, raise that limit, or spread the load with
            `eraft shard split` and more nodes.

      - alert: EraftFileDescriptorsLow
        expr: process_open_fds / process_max_fds > 0.7 and on (job, instance) eraft_build_info
        for: 5m
        labels: { severity: warning }
        annotations:
          summary: "{{ $labels.instance }} uses {{ $value | humanizePercentage }} of its file descriptors."
          remedy: >-
            Raise the limit (LimitNOFILE, ulimit -n), or find the client that does not close its connections.

      - alert: EraftCertificateExpiresSoon
        expr: eraft_tls_certificate_expiry_timestamp_seconds - time() < 14 * 86400
        labels: { severity: warning }
        annotations:
          summary: "A certificate of {{ $labels.instance }} ends in less than 14 days."
          remedy: >-
            Make a new one with `eraft cert` or your own authority, and replace the files. eraft reads them without a
            restart.

      - alert: EraftCertificateExpires
        expr: eraft_tls_certificate_expiry_timestamp_seconds - time() < 2 * 86400
        labels: { severity: critical }
        annotations:
          summary: "A certificate of {{ $labels.instance }} ends in less than 2 days, or has ended."
          remedy: >-
            Replace its files now: after its end, clients and nodes cannot connect. eraft reads them without a restart.

      - alert: EraftCertificateNotTaken
        expr: eraft_tls_reload_failed == 1
        for: 5m
        labels: { severity: warning }
        annotations:
          summary: "{{ $labels.instance }} cannot use its new TLS files, and goes on with the old ones."
          remedy: >-
            Its log says what is wrong with them. Correct them before the node restarts.

      - alert: EraftVersionsDiffer
        expr: count by (job) (count by (job, version) (eraft_build_info)) > 1
        for: 6h
        labels: { severity: warning }
        annotations:
          summary: "The nodes run {{ $value }} versions of eraft."
          remedy: >-
            Finish the upgrade. `eraft status --json` has the version of each node.

      - alert: EraftLogLinesLost
        expr: increase(eraft_log_lines_dropped_total[10m]) > 0
        labels: { severity: warning }
        annotations:
          summary: "{{ $labels.instance }} cannot write its log lines."
          remedy: >-
            Check what reads its standard error, and the space of the disk that it goes to.
