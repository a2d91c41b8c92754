# Prometheus alert rules for Whisp. See docs/operate/monitoring.md.
# Each cluster needs a scrape job of its own, with "whisp" in its name.
groups:
  - name: whisp-nodes
    rules:
      - alert: WhispNotScraped
        expr: absent(up{job=~".*whisp.*"})
        for: 10m
        labels:
          severity: warning
        annotations:
          summary: Prometheus scrapes no Whisp node
          description: >-
            Add the nodes to a job with "whisp" in its name. Until then, a node that is down raises no alert.

      # Compute nodes come and go. The scrape configuration gives them this label.
      - alert: WhispNodeDown
        expr: up{job=~".*whisp.*", node_role!="compute"} == 0
        for: 3m
        labels:
          severity: critical
        annotations:
          summary: Node {{ $labels.instance }} does not answer
          description: >-
            Read its log and restart it. If the machine is lost, add a new node and run `whisp node remove NAME`. A
            cluster of three does not survive a second failure.

      - alert: WhispNodeRestarting
        expr: changes(process_start_time_seconds{job=~".*whisp.*"}[30m]) > 3
        labels:
          severity: warning
        annotations:
          summary: Node {{ $labels.instance }} started {{ $value }} times in 30 minutes
          description: >-
            Its log names the cause of each exit; if not, look for the out-of-memory killer in the kernel log. `whisp
            doctor` checks the host.

      - alert: WhispDiskFull
        expr: node_disk_short == 1
        for: 1m
        labels:
          severity: critical
        annotations:
          summary: Node {{ $labels.instance }} refuses writes because its disk is full
          description: >-
            Free space on the disk of its data directory, or shorten `activations.retention`. The node recovers by
            itself.

      - alert: WhispDiskFilling
        expr: predict_linear(node_disk_free_bytes[6h], 24 * 3600) < 0
        for: 1h
        labels:
          severity: warning
        annotations:
          summary: The disk of node {{ $labels.instance }} will be full within a day
          description: Enlarge the disk of its data directory, or shorten `activations.retention`.

      - alert: WhispCertificateProblem
        expr: whisp_tls_problems > 0
        for: 15m
        labels:
          severity: warning
        annotations:
          summary: Node {{ $labels.instance }} cannot load or renew a certificate, or one expires soon
          description: >-
            `whisp status` on that node names the certificate and the cause.

      - alert: WhispCertificateExpiring
        # Some CAs issue for a day, so the certificate must also be in the last tenth of its lifetime.
        expr: >-
          min by (job, name) (
            whisp_tls_certificate_expiry_seconds - time() < 24 * 3600
            unless whisp_tls_certificate_expiry_seconds - time() > whisp_tls_certificate_lifetime_seconds / 10
          )
        for: 5m
        labels:
          severity: critical
        annotations:
          summary: The certificate for {{ $labels.name }} has less than a day left
          description: Replace its file, or run `whisp status` to see why it is not renewed.

  - name: whisp-cluster
    rules:
      - alert: WhispNoQuorum
        expr: rate(whisp_lease_absent_seconds_total[2m]) > 0.9
        for: 1m
        labels:
          severity: critical
        annotations:
          summary: Node {{ $labels.instance }} is cut off from its cluster's majority
          description: >-
            It refuses writes and non-blocking invocations. Bring the missing nodes back, or repair the network between
            them (TCP and UDP, port 7233 by default).

      - alert: WhispNoLeader
        expr: count by (job, instance) (whisp_raft_leader == 0)
        for: 2m
        labels:
          severity: critical
        annotations:
          summary: Node {{ $labels.instance }} sees no leader in {{ $value }} of its Raft groups
          description: >-
            Namespaces in those groups get 503. `whisp status` names the missing nodes; bring a majority of the voters
            back.

      # Unlike WhispNodeDown, this fires for a node that service discovery has dropped.
      - alert: WhispMemberDown
        expr: max by (job) (whisp_problems{kind="node_down"}) > 0
        for: 5m
        labels:
          severity: warning
        annotations:
          summary: '{{ $value }} of the members of {{ $labels.job }} are down or unreachable'
          description: >-
            `whisp status` on another node names them. Restart them, or add nodes and run `whisp node remove NAME`.

      - alert: WhispMemberUnhealthy
        expr: whisp_problems{kind=~"link_down|node_stalled|node_behind"} > 0
        for: 5m
        labels:
          severity: warning
        annotations:
          summary: Node {{ $labels.instance }} runs, but has the problem {{ $labels.kind }}
          description: The cluster may not survive another failure. `whisp status` names the link or the cause.

      - alert: WhispDiskSlow
        expr: whisp_problems{kind="disk_slow"} > 0
        for: 5m
        labels:
          severity: warning
        annotations:
          summary: Node {{ $labels.instance }} reports a disk that is too slow for elections
          description: >-
            The cluster may not survive another failure. Replace the disk that `whisp status` names, or, if most disks
            are that slow, set the timers that it names.

      - alert: WhispPacketLoss
        expr: whisp_problems{kind="packet_loss"} > 0
        for: 5m
        labels:
          severity: warning
        annotations:
          summary: Node {{ $labels.instance }} loses packets on its links to other nodes
          description: Check its network interface and switch port, or the whole network if most nodes lose packets.

      - alert: WhispPeerUnreachable
        expr: whisp_gossip_members < on (job) group_left () count by (job) (whisp_gossip_members) - 1
        for: 5m
        labels:
          severity: warning
        annotations:
          summary: Node {{ $labels.instance }} does not hear from all running nodes
          description: >-
            Check that UDP passes between the cluster ports of all nodes, and that they have the same token. If the job
            covers several clusters, give each its own job.

      - alert: WhispFrequentElections
        expr: max by (job) (changes(whisp_raft_term[30m])) > 10
        labels:
          severity: warning
        annotations:
          summary: Raft leaders of {{ $labels.job }} keep changing
          description: >-
            Look for slow disks, saturated CPUs or packet loss. If they are normal for these machines, choose longer
            Raft timers (docs/operate/timers.md).

      - alert: WhispReplicaLagging
        expr: max by (job) (whisp_raft_lag_entries) > 1000
        for: 15m
        labels:
          severity: warning
        annotations:
          summary: A replica of {{ $labels.job }} is {{ $value }} log entries behind
          description: >-
            The cluster tolerates one failure less. Look in `whisp node list` for a node that is down, and otherwise for
            a slow disk or link.

      - alert: WhispBackupTooOld
        expr: |
          time() - max by (job) (whisp_backup_last_success_timestamp_seconds)
            > max by (job) (whisp_backup_max_age_seconds)
        for: 30m
        labels:
          severity: warning
        annotations:
          summary: Cluster {{ $labels.job }} has no recent backup
          description: >-
            The last scheduled backup is older than twice backups.interval, or none has succeeded. `whisp status` shows
            the cause.

      - alert: WhispClockOffset
        expr: max by (job) (whisp_problems{kind="clock_offset"}) > 0
        for: 5m
        labels:
          severity: warning
        annotations:
          summary: A clock in {{ $labels.job }} disagrees with the others
          description: '`whisp status` names the node and the offset. Repair its time synchronization.'

      - alert: WhispSettingsDiffer
        expr: max by (job) (whisp_problems{kind="settings_differ"}) > 0
        for: 30m
        labels:
          severity: warning
        annotations:
          summary: The nodes of {{ $labels.job }} have different cluster settings
          description: '`whisp status` names the settings. Give them the same value in every file that sets them.'

      - alert: WhispZonesUnsafe
        expr: max by (job) (whisp_problems{kind="zones"}) > 0
        for: 30m
        labels:
          severity: warning
        annotations:
          summary: The zones of {{ $labels.job }} do not protect it
          description: '`whisp status` names the cause. Give every node a zone.'

      - alert: WhispWorkUnplaceable
        expr: max by (job) (whisp_problems{kind="unplaceable"}) > 0
        for: 10m
        labels:
          severity: warning
        annotations:
          summary: No node of {{ $labels.job }} can run some work
          description: '`whisp status` says what the work needs. Add such a node, or change the action.'

      - alert: WhispMixedVersions
        expr: count by (job) (count by (job, version) (whisp_info)) > 1
        for: 6h
        labels:
          severity: warning
        annotations:
          summary: The nodes of {{ $labels.job }} run different versions
          description: Finish the upgrade or roll it back. `whisp status` shows the next step.

  - name: whisp-invocations
    rules:
      # 502 is the failure of an action. GET is left out because a drained node answers health checks with 503.
      - alert: WhispRequestsFailing
        expr: |
          sum by (job, instance) (rate(whisp_http_requests_total{method=~"PUT|POST|DELETE", status=~"500|503"}[5m]))
            / sum by (job, instance) (rate(whisp_http_requests_total{method=~"PUT|POST|DELETE"}[5m])) > 0.05
        for: 5m
        labels:
          severity: critical
        annotations:
          summary: >-
            Node {{ $labels.instance }} answers {{ $value | humanizePercentage }} of writes and invocations with 500 or
            503
          description: >-
            Run `whisp status` on it and read its log. The usual causes are a lost quorum, a full disk and overload. Web
            actions that return these statuses count too.

      - alert: WhispInternalErrors
        expr: |
          sum by (job, kind) (rate(openwhisk_action_status_total{status="whisk_internal_error"}[5m]))
            / sum by (job, kind) (rate(openwhisk_action_status_total[5m])) > 0.01
        for: 10m
        labels:
          severity: warning
        annotations:
          summary: >-
            {{ $value | humanizePercentage }} of {{ $labels.kind }} activations end with an internal error
          description: >-
            The fault is not in the actions' code. The error is in the result of each activation and in the log of its
            node.

      - alert: WhispCannotCreateContainers
        expr: whisp_problems{kind="cannot_create_containers"} > 0
        for: 1m
        labels:
          severity: critical
        annotations:
          summary: Node {{ $labels.instance }} cannot create containers
          description: '`whisp status` on that node names the cause. Other nodes take its work until it recovers.'

      - alert: WhispCodeMissing
        expr: whisp_problems{kind=~"missing_code|missing_toolchain"} > 0
        for: 5m
        labels:
          severity: warning
        annotations:
          summary: Node {{ $labels.instance }} has missing or damaged code that it cannot repair
          description: '`whisp status` on that node names the actions and says how to recover them.'

      - alert: WhispContainerStartsFailing
        expr: rate(node_container_start_failures_total[5m]) > 0
        for: 10m
        labels:
          severity: warning
        annotations:
          summary: Node {{ $labels.instance }} keeps failing to create containers
          description: >-
            Its log has the cause. Run `whisp doctor` on the host; with Docker, check the engine and the images. `whisp
            node drain` moves its work elsewhere meanwhile.

      - alert: WhispOutOfCapacity
        expr: node_container_waiting > 0
        for: 10m
        labels:
          severity: warning
        annotations:
          summary: Activations on node {{ $labels.instance }} keep waiting for container memory
          description: >-
            Raise `--memory`, add a node, or lower the memory limits of busy actions. `whisp status` shows which actions
            hold the containers.

      - alert: WhispMemoryShort
        expr: whisp_problems{kind="memory_short"} > 0
        for: 5m
        labels:
          severity: warning
        annotations:
          summary: Node {{ $labels.instance }} refuses or delays work for lack of memory
          description: '`whisp status` on that node names what holds the memory. Raise `--memory`, or add a node.'

      - alert: WhispStateLimited
        expr: whisp_problems{kind="state_limited"} > 0
        for: 5m
        labels:
          severity: warning
        annotations:
          summary: Node {{ $labels.instance }} refuses new state because its disk is low
          description: Free some space. `whisp status` on that node shows what uses the disk.

      - alert: WhispRecordsOverShare
        expr: whisp_problems{kind="records_over_share"} > 0
        for: 5m
        labels:
          severity: warning
        annotations:
          summary: A namespace loses its logs because the disk of {{ $labels.instance }} is low
          description: '`whisp status` names the namespace. Free some space, or run `whisp user delete-records`.'

      - alert: WhispScratchInMemory
        expr: whisp_problems{kind="scratch_in_memory"} > 0
        for: 5m
        labels:
          severity: warning
        annotations:
          summary: Node {{ $labels.instance }} keeps temporary files in memory
          description: They count against memory limits. `whisp status` on that node names the cause.

      - alert: WhispLimitsUnenforced
        expr: whisp_problems{kind="limits_unenforced"} > 0
        for: 5m
        labels:
          severity: warning
        annotations:
          summary: Node {{ $labels.instance }} cannot enforce the limits of its containers
          description: One action can starve the others. `whisp status` on that node names the limits.

      - alert: WhispLoopPanicked
        expr: whisp_problems{kind="loop_panicked"} > 0
        for: 5m
        labels:
          severity: warning
        annotations:
          summary: A background loop of node {{ $labels.instance }} has panicked
          description: The node keeps retrying. `whisp status` on that node names the loop. Please report the bug.

      - alert: WhispLogDropped
        expr: >-
          increase(whisp_log_dropped_lines_total[15m]) > 0
            or (whisp_log_dropped_lines_total > 0 unless whisp_log_dropped_lines_total offset 15m)
        labels:
          severity: warning
        annotations:
          summary: Node {{ $labels.instance }} has dropped lines of its log
          description: Repair what reads or stores its standard error, such as the journal, or log less with `WHISP_LOG`.

      - alert: WhispBacklog
        expr: sum by (job) (node_accepted_waiting) > 1000
        for: 15m
        labels:
          severity: warning
        annotations:
          summary: >-
            {{ $value }} accepted activations of {{ $labels.job }} have not started
          description: >-
            Work arrives faster than it runs, and a namespace gets 429 at `activations.backlog`. Add capacity, or find
            the source with `whisp usage`.

      # Work that waits for its ordering key is on no node, so WhispBacklog does not count it.
      - alert: WhispOrderingKeyStuck
        expr: max by (job) (whisp_ordering_key_age_seconds) > 900
        for: 5m
        labels:
          severity: warning
        annotations:
          summary: An ordering key of {{ $labels.job }} has work that is {{ $value | humanizeDuration }} old
          description: >-
            To find the namespace, search the nodes' logs for "ordering key has old work". There, `whisp activation
            active --by-key` shows what the key waits for. Repair the action, or cancel that activation.

  - name: whisp-apps
    rules:
      # Several nodes can report the same app or worker, so their values are not added.
      - alert: WhispAppDown
        expr: max by (job) (whisp_apps_down) > 0
        for: 5m
        labels:
          severity: critical
        annotations:
          summary: An app of {{ $labels.job }} is down
          description: >-
            `whisp app list` and the dashboard's Apps page show the last error. To find the namespace, search the nodes'
            logs for "app is down".

      # A worker that keeps crashing runs for a moment after each start, which must not reset the alert.
      - alert: WhispWorkersMissing
        expr: max by (job) (max_over_time(whisp_app_workers_missing[2m])) > 0
        for: 10m
        labels:
          severity: warning
        annotations:
          summary: An app of {{ $labels.job }} has fewer workers than it should
          description: >-
            A worker keeps exiting, or no node has memory for it. `whisp app list` shows which app lacks workers, and
            `whisp app get NAME` shows why.

  - name: whisp-feeds
    rules:
      - alert: WhispFeedsStalled
        expr: sum by (job, source, state) (whisp_feeds{state=~"retrying|paused"}) > 0
        for: 15m
        labels:
          severity: warning
        annotations:
          summary: Feeds of the source {{ $labels.source }} are {{ $labels.state }}
          description: >-
            The dashboard's Triggers page and `whisp trigger get NAME` show the cause. A retrying feed cannot read its
            source; a paused one waits for a rule, a throttle, the backlog or an ordering key.

      # The unit of the lag depends on the source, so this compares it with its own past instead of a threshold.
      - alert: WhispFeedLagGrowing
        expr: |
          sum by (job, source) (min_over_time(whisp_feed_lag[15m]))
            > sum by (job, source) (max_over_time(whisp_feed_lag[10m] offset 20m))
        for: 30m
        labels:
          severity: warning
        annotations:
          summary: Feeds of the source {{ $labels.source }} keep falling behind
          description: >-
            Events are lost once the source discards them. Find the feed on the dashboard's Triggers page, and raise its
            namespace's limits or add capacity.

      - alert: WhispFeedEventsLost
        # A node can count a loss before it is first scraped, and `increase` does not see where a series begins.
        expr: >-
          sum by (job, source, outcome) (
            increase(whisp_feed_events_total{outcome=~"failed|gap"}[30m]) > 0
              or (whisp_feed_events_total{outcome=~"failed|gap"} > 0 unless whisp_feed_events_total offset 30m)
          )
        labels:
          severity: warning
        annotations:
          summary: Events of the source {{ $labels.source }} did not fire their trigger ({{ $labels.outcome }})
          description: >-
            Each loss left a failed record, which `whisp activation list TRIGGER` shows. "failed" is an event that is
            too large or undecodable; "gap" is a skipped tick or events that the source no longer had.
