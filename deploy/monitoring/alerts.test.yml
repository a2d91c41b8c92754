# Run with `promtool test rules alerts.test.yml`. Each alert is checked before and after it fires.
rule_files:
  - alerts.yml

tests:
  - name: the job is removed
    interval: 1m
    input_series:
      - series: up{job="whisp", instance="a"}
        values: 1x4 stale
    alert_rule_test:
      - { alertname: WhispNotScraped, eval_time: 14m }
      - alertname: WhispNotScraped
        eval_time: 15m
        exp_alerts:
          - exp_labels: { severity: warning }
            exp_annotations:
              summary: Prometheus scrapes no Whisp node
              description: >-
                Add the nodes to a job with "whisp" in its name. Until then, a node that is down raises no alert.

  - name: one node stays down, another restarts, and a compute node and another program are down
    interval: 1m
    input_series:
      - series: up{job="whisp", instance="a"}
        values: 1 0x10
      - series: up{job="whisp", instance="b"}
        values: 1 0 0 1x10
      - series: up{job="whisp", instance="d", node_role="compute"}
        values: 1 0x10
      - series: up{job="postgres", instance="c"}
        values: 0x10
    alert_rule_test:
      - { alertname: WhispNodeDown, eval_time: 3m }
      - alertname: WhispNodeDown
        eval_time: 4m
        exp_alerts:
          - exp_labels: { severity: critical, job: whisp, instance: a }
            exp_annotations:
              summary: Node a does not answer
              description: >-
                Read its log and restart it. If the machine is lost, add a new node and run `whisp node remove NAME`. A
                cluster of three does not survive a second failure.

  - name: one node restarts every minute, another once
    interval: 1m
    input_series:
      - series: process_start_time_seconds{job="whisp", instance="a"}
        values: 0+60x10
      - series: process_start_time_seconds{job="whisp", instance="b"}
        values: 0 60x10
    alert_rule_test:
      - { alertname: WhispNodeRestarting, eval_time: 3m }
      - alertname: WhispNodeRestarting
        eval_time: 4m
        exp_alerts:
          - exp_labels: { severity: warning, job: whisp, instance: a }
            exp_annotations:
              summary: Node a started 4 times in 30 minutes
              description: >-
                Its log names the cause of each exit; if not, look for the out-of-memory killer in the kernel log.
                `whisp doctor` checks the host.

  - name: one disk is full
    interval: 1m
    input_series:
      - series: node_disk_short{job="whisp", instance="a"}
        values: 0 1x5
      - series: node_disk_short{job="whisp", instance="b"}
        values: 0x5
    alert_rule_test:
      - { alertname: WhispDiskFull, eval_time: 1m }
      - alertname: WhispDiskFull
        eval_time: 2m
        exp_alerts:
          - exp_labels: { severity: critical, job: whisp, instance: a }
            exp_annotations:
              summary: Node a refuses writes because its disk is full
              description: >-
                Free space on the disk of its data directory, or shorten `activations.retention`. The node recovers by
                itself.

  - name: one disk has ten hours left, another a week
    interval: 1m
    input_series:
      - series: node_disk_free_bytes{job="whisp", instance="a"}
        values: 600000-1000x90
      - series: node_disk_free_bytes{job="whisp", instance="b"}
        values: 10000000-1000x90
    alert_rule_test:
      - { alertname: WhispDiskFilling, eval_time: 55m }
      - alertname: WhispDiskFilling
        eval_time: 70m
        exp_alerts:
          - exp_labels: { severity: warning, job: whisp, instance: a }
            exp_annotations:
              summary: The disk of node a will be full within a day
              description: Enlarge the disk of its data directory, or shorten `activations.retention`.

  - name: one renewal keeps failing, another succeeds
    interval: 1m
    input_series:
      - series: whisp_tls_problems{job="whisp", instance="a"}
        values: 1x20
      - series: whisp_tls_problems{job="whisp", instance="b"}
        values: 1x5 0x15
    alert_rule_test:
      - { alertname: WhispCertificateProblem, eval_time: 14m }
      - alertname: WhispCertificateProblem
        eval_time: 15m
        exp_alerts:
          - exp_labels: { severity: warning, job: whisp, instance: a }
            exp_annotations:
              summary: Node a cannot load or renew a certificate, or one expires soon
              description: >-
                `whisp status` on that node names the certificate and the cause.

  - name: two nodes serve a certificate that expires in a day and five minutes
    interval: 1m
    input_series:
      - series: whisp_tls_certificate_expiry_seconds{job="whisp", instance="a", source="file", name="example.com"}
        values: 86700x20
      - series: whisp_tls_certificate_expiry_seconds{job="whisp", instance="b", source="file", name="example.com"}
        values: 86700x20
      - series: whisp_tls_certificate_expiry_seconds{job="whisp", instance="a", source="acme", name="example.org"}
        values: 900000x20
    alert_rule_test:
      - { alertname: WhispCertificateExpiring, eval_time: 10m }
      - alertname: WhispCertificateExpiring
        eval_time: 11m
        exp_alerts:
          - exp_labels: { severity: critical, job: whisp, name: example.com }
            exp_annotations:
              summary: The certificate for example.com has less than a day left
              description: Replace its file, or run `whisp status` to see why it is not renewed.

  - name: a certificate that lasts a day has five minutes more than a tenth of that left
    interval: 1m
    input_series:
      - series: whisp_tls_certificate_expiry_seconds{job="whisp", instance="a", source="acme", name="example.com"}
        values: 8940x20
      - series: whisp_tls_certificate_lifetime_seconds{job="whisp", instance="a", source="acme", name="example.com"}
        values: 86400x20
    alert_rule_test:
      - { alertname: WhispCertificateExpiring, eval_time: 9m }
      - alertname: WhispCertificateExpiring
        eval_time: 11m
        exp_alerts:
          - exp_labels: { severity: critical, job: whisp, name: example.com }
            exp_annotations:
              summary: The certificate for example.com has less than a day left
              description: Replace its file, or run `whisp status` to see why it is not renewed.

  - name: one node loses its lease for good, another for an election
    interval: 15s
    input_series:
      - series: whisp_lease_absent_seconds_total{job="whisp", instance="a"}
        values: 0+15x40
      - series: whisp_lease_absent_seconds_total{job="whisp", instance="b"}
        values: 0 0 3x40
    alert_rule_test:
      - { alertname: WhispNoQuorum, eval_time: 2m }
      - alertname: WhispNoQuorum
        eval_time: 4m
        exp_alerts:
          - exp_labels: { severity: critical, job: whisp, instance: a }
            exp_annotations:
              summary: Node a is cut off from its cluster's majority
              description: >-
                It refuses writes and non-blocking invocations. Bring the missing nodes back, or repair the network
                between them (TCP and UDP, port 7233 by default).

  - name: two groups stay without a leader, and another node sees an election
    interval: 1m
    input_series:
      - series: whisp_raft_leader{job="whisp", instance="a", group="meta"}
        values: 1 0x5
      - series: whisp_raft_leader{job="whisp", instance="a", group="shard-0"}
        values: 2 0x5
      - series: whisp_raft_leader{job="whisp", instance="a", group="shard-1"}
        values: 1x5
      - series: whisp_raft_leader{job="whisp", instance="b", group="meta"}
        values: 1 0 2x5
    alert_rule_test:
      - { alertname: WhispNoLeader, eval_time: 2m }
      - alertname: WhispNoLeader
        eval_time: 3m
        exp_alerts:
          - exp_labels: { severity: critical, job: whisp, instance: a }
            exp_annotations:
              summary: Node a sees no leader in 2 of its Raft groups
              description: >-
                Namespaces in those groups get 503. `whisp status` names the missing nodes; bring a majority of the
                voters back.

  - name: one node keeps its problems, and those of another pass
    interval: 1m
    input_series:
      - series: whisp_problems{job="whisp", instance="a", kind="node_down"}
        values: 0 2x10
      - series: whisp_problems{job="whisp", instance="a", kind="link_down"}
        values: 0 1x10
      - series: whisp_problems{job="whisp", instance="a", kind="packet_loss"}
        values: 0 1x10
      - series: whisp_problems{job="whisp", instance="a", kind="cannot_create_containers"}
        values: 0 1x10
      - series: whisp_problems{job="whisp", instance="a", kind="missing_code"}
        values: 0 1x10
      - series: whisp_problems{job="whisp", instance="a", kind="memory_short"}
        values: 0 1x10
      - series: whisp_problems{job="whisp", instance="a", kind="state_limited"}
        values: 0 1x10
      - series: whisp_problems{job="whisp", instance="a", kind="records_over_share"}
        values: 0 1x10
      - series: whisp_problems{job="whisp", instance="a", kind="scratch_in_memory"}
        values: 0 1x10
      - series: whisp_problems{job="whisp", instance="a", kind="limits_unenforced"}
        values: 0 1x10
      - series: whisp_problems{job="whisp", instance="a", kind="loop_panicked"}
        values: 0 1x10
      - series: whisp_problems{job="whisp", instance="a", kind="disk_slow"}
        values: 0 1x10
      - series: whisp_log_dropped_lines_total{job="whisp", instance="a"}
        values: 0 0 7x20
      - series: whisp_problems{job="whisp", instance="b", kind="packet_loss"}
        values: 0 1 1 0x10
    alert_rule_test:
      - { alertname: WhispMemberDown, eval_time: 5m }
      - alertname: WhispMemberDown
        eval_time: 6m
        exp_alerts:
          - exp_labels: { severity: warning, job: whisp }
            exp_annotations:
              summary: 2 of the members of whisp are down or unreachable
              description: >-
                `whisp status` on another node names them. Restart them, or add nodes and run `whisp node remove NAME`.
      - { alertname: WhispMemberUnhealthy, eval_time: 5m }
      - alertname: WhispMemberUnhealthy
        eval_time: 6m
        exp_alerts:
          - exp_labels: { severity: warning, job: whisp, instance: a, kind: link_down }
            exp_annotations:
              summary: Node a runs, but has the problem link_down
              description: The cluster may not survive another failure. `whisp status` names the link or the cause.
      - { alertname: WhispPacketLoss, eval_time: 5m }
      - alertname: WhispPacketLoss
        eval_time: 6m
        exp_alerts:
          - exp_labels: { severity: warning, job: whisp, instance: a, kind: packet_loss }
            exp_annotations:
              summary: Node a loses packets on its links to other nodes
              description: Check its network interface and switch port, or the whole network if most nodes lose packets.
      - { alertname: WhispMemoryShort, eval_time: 5m }
      - alertname: WhispMemoryShort
        eval_time: 6m
        exp_alerts:
          - exp_labels: { severity: warning, job: whisp, instance: a, kind: memory_short }
            exp_annotations:
              summary: Node a refuses or delays work for lack of memory
              description: '`whisp status` on that node names what holds the memory. Raise `--memory`, or add a node.'
      - { alertname: WhispStateLimited, eval_time: 5m }
      - alertname: WhispStateLimited
        eval_time: 6m
        exp_alerts:
          - exp_labels: { severity: warning, job: whisp, instance: a, kind: state_limited }
            exp_annotations:
              summary: Node a refuses new state because its disk is low
              description: Free some space. `whisp status` on that node shows what uses the disk.
      - { alertname: WhispRecordsOverShare, eval_time: 5m }
      - alertname: WhispRecordsOverShare
        eval_time: 6m
        exp_alerts:
          - exp_labels: { severity: warning, job: whisp, instance: a, kind: records_over_share }
            exp_annotations:
              summary: A namespace loses its logs because the disk of a is low
              description: '`whisp status` names the namespace. Free some space, or run `whisp user delete-records`.'
      - { alertname: WhispScratchInMemory, eval_time: 5m }
      - alertname: WhispScratchInMemory
        eval_time: 6m
        exp_alerts:
          - exp_labels: { severity: warning, job: whisp, instance: a, kind: scratch_in_memory }
            exp_annotations:
              summary: Node a keeps temporary files in memory
              description: They count against memory limits. `whisp status` on that node names the cause.
      - { alertname: WhispLimitsUnenforced, eval_time: 5m }
      - alertname: WhispLimitsUnenforced
        eval_time: 6m
        exp_alerts:
          - exp_labels: { severity: warning, job: whisp, instance: a, kind: limits_unenforced }
            exp_annotations:
              summary: Node a cannot enforce the limits of its containers
              description: One action can starve the others. `whisp status` on that node names the limits.
      - { alertname: WhispLoopPanicked, eval_time: 5m }
      - alertname: WhispLoopPanicked
        eval_time: 6m
        exp_alerts:
          - exp_labels: { severity: warning, job: whisp, instance: a, kind: loop_panicked }
            exp_annotations:
              summary: A background loop of node a has panicked
              description: The node keeps retrying. `whisp status` on that node names the loop. Please report the bug.
      - { alertname: WhispDiskSlow, eval_time: 5m }
      - alertname: WhispDiskSlow
        eval_time: 6m
        exp_alerts:
          - exp_labels: { severity: warning, job: whisp, instance: a, kind: disk_slow }
            exp_annotations:
              summary: Node a reports a disk that is too slow for elections
              description: >-
                The cluster may not survive another failure. Replace the disk that `whisp status` names, or, if most
                disks are that slow, set the timers that it names.
      - { alertname: WhispLogDropped, eval_time: 1m }
      - alertname: WhispLogDropped
        eval_time: 2m
        exp_alerts:
          - exp_labels: { severity: warning, job: whisp, instance: a }
            exp_annotations:
              summary: Node a has dropped lines of its log
              description: Repair what reads or stores its standard error, such as the journal, or log less with `WHISP_LOG`.
      - { alertname: WhispLogDropped, eval_time: 20m }
      - { alertname: WhispCodeMissing, eval_time: 5m }
      - alertname: WhispCodeMissing
        eval_time: 6m
        exp_alerts:
          - exp_labels: { severity: warning, job: whisp, instance: a, kind: missing_code }
            exp_annotations:
              summary: Node a has missing or damaged code that it cannot repair
              description: '`whisp status` on that node names the actions and says how to recover them.'
      - { alertname: WhispCannotCreateContainers, eval_time: 1m }
      - alertname: WhispCannotCreateContainers
        eval_time: 2m
        exp_alerts:
          - exp_labels: { severity: critical, job: whisp, instance: a, kind: cannot_create_containers }
            exp_annotations:
              summary: Node a cannot create containers
              description: '`whisp status` on that node names the cause. Other nodes take its work until it recovers.'

  - name: one node of three misses a peer, beside a cluster of one
    interval: 1m
    input_series:
      - series: whisp_gossip_members{job="whisp", instance="a"}
        values: 1x10
      - series: whisp_gossip_members{job="whisp", instance="b"}
        values: 2x10
      - series: whisp_gossip_members{job="whisp", instance="c"}
        values: 2x10
      - series: whisp_gossip_members{job="whisp-test", instance="d"}
        values: 0x10
    alert_rule_test:
      - { alertname: WhispPeerUnreachable, eval_time: 4m }
      - alertname: WhispPeerUnreachable
        eval_time: 5m
        exp_alerts:
          - exp_labels: { severity: warning, job: whisp, instance: a }
            exp_annotations:
              summary: Node a does not hear from all running nodes
              description: >-
                Check that UDP passes between the cluster ports of all nodes, and that they have the same token. If the
                job covers several clusters, give each its own job.

  - name: a group holds an election every minute
    interval: 1m
    input_series:
      - series: whisp_raft_term{job="whisp", instance="a", group="meta"}
        values: 1+1x15
      - series: whisp_raft_term{job="whisp", instance="a", group="shard-0"}
        values: 1x15
    alert_rule_test:
      - { alertname: WhispFrequentElections, eval_time: 10m }
      - alertname: WhispFrequentElections
        eval_time: 11m
        exp_alerts:
          - exp_labels: { severity: warning, job: whisp }
            exp_annotations:
              summary: Raft leaders of whisp keep changing
              description: >-
                Look for slow disks, saturated CPUs or packet loss. If they are normal for these machines, choose longer
                Raft timers (docs/operate/timers.md).

  - name: a replica stays behind
    interval: 1m
    input_series:
      - series: whisp_raft_lag_entries{job="whisp", instance="a", group="meta"}
        values: 900 5000x20
      - series: whisp_raft_lag_entries{job="whisp", instance="b", group="shard-0"}
        values: 3x20
    alert_rule_test:
      - { alertname: WhispReplicaLagging, eval_time: 15m }
      - alertname: WhispReplicaLagging
        eval_time: 16m
        exp_alerts:
          - exp_labels: { severity: warning, job: whisp }
            exp_annotations:
              summary: A replica of whisp is 5000 log entries behind
              description: >-
                The cluster tolerates one failure less. Look in `whisp node list` for a node that is down, and otherwise
                for a slow disk or link.

  - name: an upgrade stops after the first node
    interval: 1m
    input_series:
      - series: whisp_info{job="whisp", instance="a", version="0.2.0"}
        values: 1x400
      - series: whisp_info{job="whisp", instance="b", version="0.1.0"}
        values: 1x400
      - series: whisp_info{job="whisp-test", instance="c", version="0.2.0"}
        values: 1x400
      - series: whisp_info{job="whisp-test", instance="d", version="0.2.0"}
        values: 1x400
    alert_rule_test:
      - { alertname: WhispMixedVersions, eval_time: 5h59m }
      - alertname: WhispMixedVersions
        eval_time: 6h
        exp_alerts:
          - exp_labels: { severity: warning, job: whisp }
            exp_annotations:
              summary: The nodes of whisp run different versions
              description: Finish the upgrade or roll it back. `whisp status` shows the next step.

  - name: one node refuses writes; the other is drained and has failing actions
    interval: 1m
    input_series:
      - series: whisp_http_requests_total{job="whisp", instance="a", method="POST", status="503"}
        values: 0+10x15
      - series: whisp_http_requests_total{job="whisp", instance="a", method="POST", status="200"}
        values: 0+90x15
      - series: whisp_http_requests_total{job="whisp", instance="b", method="GET", status="503"}
        values: 0+50x15
      - series: whisp_http_requests_total{job="whisp", instance="b", method="POST", status="502"}
        values: 0+50x15
    alert_rule_test:
      - { alertname: WhispRequestsFailing, eval_time: 5m }
      - alertname: WhispRequestsFailing
        eval_time: 10m
        exp_alerts:
          - exp_labels: { severity: critical, job: whisp, instance: a }
            exp_annotations:
              summary: Node a answers 10% of writes and invocations with 500 or 503
              description: >-
                Run `whisp status` on it and read its log. The usual causes are a lost quorum, a full disk and overload.
                Web actions that return these statuses count too.

  - name: one kind has internal errors, another only errors of its code
    interval: 1m
    input_series:
      - series: openwhisk_action_status_total{job="whisp", instance="a", kind="nodejs:20", status="whisk_internal_error"}
        values: 0+5x20
      - series: openwhisk_action_status_total{job="whisp", instance="a", kind="nodejs:20", status="success"}
        values: 0+95x20
      - series: openwhisk_action_status_total{job="whisp", instance="a", kind="python:3", status="whisk_internal_error"}
        values: 0x20
      - series: openwhisk_action_status_total{job="whisp", instance="a", kind="python:3", status="application_error"}
        values: 0+50x20
    alert_rule_test:
      - { alertname: WhispInternalErrors, eval_time: 10m }
      - alertname: WhispInternalErrors
        eval_time: 15m
        exp_alerts:
          - exp_labels: { severity: warning, job: whisp, kind: "nodejs:20" }
            exp_annotations:
              summary: 5% of nodejs:20 activations end with an internal error
              description: >-
                The fault is not in the actions' code. The error is in the result of each activation and in the log of
                its node.

  - name: starts keep failing on one node, and fail once on another
    interval: 1m
    input_series:
      - series: node_container_start_failures_total{job="whisp", instance="a"}
        values: 0+1x20
      - series: node_container_start_failures_total{job="whisp", instance="b"}
        values: 0 1x20
    alert_rule_test:
      - { alertname: WhispContainerStartsFailing, eval_time: 10m }
      - alertname: WhispContainerStartsFailing
        eval_time: 11m
        exp_alerts:
          - exp_labels: { severity: warning, job: whisp, instance: a }
            exp_annotations:
              summary: Node a keeps failing to create containers
              description: >-
                Its log has the cause. Run `whisp doctor` on the host; with Docker, check the engine and the images.
                `whisp node drain` moves its work elsewhere meanwhile.

  - name: one queue never empties, another absorbs a burst
    interval: 1m
    input_series:
      - series: node_container_waiting{job="whisp", instance="a"}
        values: 4x15
      - series: node_container_waiting{job="whisp", instance="b"}
        values: 90x5 0 2x10
    alert_rule_test:
      - { alertname: WhispOutOfCapacity, eval_time: 9m }
      - alertname: WhispOutOfCapacity
        eval_time: 10m
        exp_alerts:
          - exp_labels: { severity: warning, job: whisp, instance: a }
            exp_annotations:
              summary: Activations on node a keep waiting for container memory
              description: >-
                Raise `--memory`, add a node, or lower the memory limits of busy actions. `whisp status` shows which
                actions hold the containers.

  - name: two nodes share a backlog
    interval: 1m
    input_series:
      - series: node_accepted_waiting{job="whisp", instance="a"}
        values: 600x20
      - series: node_accepted_waiting{job="whisp", instance="b"}
        values: 600x20
    alert_rule_test:
      - { alertname: WhispBacklog, eval_time: 14m }
      - alertname: WhispBacklog
        eval_time: 15m
        exp_alerts:
          - exp_labels: { severity: warning, job: whisp }
            exp_annotations:
              summary: 1200 accepted activations of whisp have not started
              description: >-
                Work arrives faster than it runs, and a namespace gets 429 at `activations.backlog`. Add capacity, or
                find the source with `whisp usage`.

  - name: the oldest work of an ordering key keeps failing, and changes its state
    interval: 1m
    input_series:
      - series: whisp_ordering_key_age_seconds{job="whisp", instance="a", rank="1", state="backoff"}
        values: 0+60x18 stale
      - series: whisp_ordering_key_age_seconds{job="whisp", instance="a", rank="1", state="running"}
        values: _x19 1140+60x5
    alert_rule_test:
      - { alertname: WhispOrderingKeyStuck, eval_time: 20m }
      - alertname: WhispOrderingKeyStuck
        eval_time: 21m
        exp_alerts:
          - exp_labels: { severity: warning, job: whisp }
            exp_annotations:
              summary: An ordering key of whisp has work that is 21m 0s old
              description: >-
                To find the namespace, search the nodes' logs for "ordering key has old work". There, `whisp activation
                active --by-key` shows what the key waits for. Repair the action, or cancel that activation.

  - name: a feed cannot reach its broker, beside active and finished feeds
    interval: 1m
    input_series:
      - series: whisp_feeds{job="whisp", instance="a", source="kafka", state="retrying"}
        values: 1x20
      - series: whisp_feeds{job="whisp", instance="a", source="kafka", state="paused"}
        values: 0x20
      - series: whisp_feeds{job="whisp", instance="a", source="kafka", state="active"}
        values: 3x20
      - series: whisp_feeds{job="whisp", instance="a", source="alarms", state="disabled"}
        values: 2x20
    alert_rule_test:
      - { alertname: WhispFeedsStalled, eval_time: 14m }
      - alertname: WhispFeedsStalled
        eval_time: 15m
        exp_alerts:
          - exp_labels: { severity: warning, job: whisp, source: kafka, state: retrying }
            exp_annotations:
              summary: Feeds of the source kafka are retrying
              description: >-
                The dashboard's Triggers page and `whisp trigger get NAME` show the cause. A retrying feed cannot read
                its source; a paused one waits for a rule, a throttle, the backlog or an ordering key.

  - name: one lag grows, one is steady and one shrinks
    interval: 1m
    input_series:
      - series: whisp_feed_lag{job="whisp", instance="a", source="kafka"}
        values: 0+100x60
      - series: whisp_feed_lag{job="whisp", instance="a", source="postgres"}
        values: 5000x60
      - series: whisp_feed_lag{job="whisp", instance="a", source="couchdb"}
        values: 9000-100x60
    alert_rule_test:
      - { alertname: WhispFeedLagGrowing, eval_time: 45m }
      - alertname: WhispFeedLagGrowing
        eval_time: 55m
        exp_alerts:
          - exp_labels: { severity: warning, job: whisp, source: kafka }
            exp_annotations:
              summary: Feeds of the source kafka keep falling behind
              description: >-
                Events are lost once the source discards them. Find the feed on the dashboard's Triggers page, and raise
                its namespace's limits or add capacity.

  - name: an alarm skips a tick
    interval: 1m
    input_series:
      - series: whisp_feed_events_total{job="whisp", instance="a", source="alarms", outcome="gap"}
        values: 0x4 1x10
      - series: whisp_feed_events_total{job="whisp", instance="a", source="alarms", outcome="fired"}
        values: 0+1x15
    alert_rule_test:
      - { alertname: WhispFeedEventsLost, eval_time: 4m }
      - alertname: WhispFeedEventsLost
        eval_time: 5m
        exp_alerts:
          - exp_labels: { severity: warning, job: whisp, source: alarms, outcome: gap }
            exp_annotations:
              summary: Events of the source alarms did not fire their trigger (gap)
              description: >-
                Each loss left a failed record, which `whisp activation list TRIGGER` shows. "failed" is an event that
                is too large or undecodable; "gap" is a skipped tick or events that the source no longer had.

  - name: a node counts a gap and drops log lines before its first scrape after an outage
    interval: 1m
    input_series:
      - series: whisp_feed_events_total{job="whisp", instance="a", source="alarms", outcome="gap"}
        values: 0x4 _x40 1x40
      - series: whisp_log_dropped_lines_total{job="whisp", instance="a"}
        values: 0x4 _x40 1x40
    alert_rule_test:
      - alertname: WhispFeedEventsLost
        eval_time: 46m
        exp_alerts:
          - exp_labels: { severity: warning, job: whisp, source: alarms, outcome: gap }
            exp_annotations:
              summary: Events of the source alarms did not fire their trigger (gap)
              description: >-
                Each loss left a failed record, which `whisp activation list TRIGGER` shows. "failed" is an event that
                is too large or undecodable; "gap" is a skipped tick or events that the source no longer had.
      - { alertname: WhispFeedEventsLost, eval_time: 80m }
      - alertname: WhispLogDropped
        eval_time: 46m
        exp_alerts:
          - exp_labels: { severity: warning, job: whisp, instance: a }
            exp_annotations:
              summary: Node a has dropped lines of its log
              description: Repair what reads or stores its standard error, such as the journal, or log less with `WHISP_LOG`.
      - { alertname: WhispLogDropped, eval_time: 80m }

  - name: an app is down briefly, and then for a quarter of an hour on two nodes
    interval: 1m
    input_series:
      - series: whisp_apps_down{job="whisp", instance="a"}
        values: 1x3 0x5 1x14 0x5
      - series: whisp_apps_down{job="whisp", instance="b"}
        values: 0x9 1x14 0x5
    alert_rule_test:
      - { alertname: WhispAppDown, eval_time: 3m }
      - { alertname: WhispAppDown, eval_time: 14m }
      - alertname: WhispAppDown
        eval_time: 16m
        exp_alerts:
          - exp_labels: { severity: critical, job: whisp }
            exp_annotations:
              summary: An app of whisp is down
              description: >-
                `whisp app list` and the dashboard's Apps page show the last error. To find the namespace, search the
                nodes' logs for "app is down".
      - { alertname: WhispAppDown, eval_time: 26m }

  - name: a worker keeps crashing in one cluster, and is replaced once in another
    interval: 1m
    input_series:
      - series: whisp_app_workers_missing{job="whisp-crashing", instance="a"}
        values: 1x3 0 1x3 0 1x3 0x5
      - series: whisp_app_workers_missing{job="whisp-fine", instance="b"}
        values: 0x9 2x1 0x7
    alert_rule_test:
      - { alertname: WhispWorkersMissing, eval_time: 9m }
      - alertname: WhispWorkersMissing
        eval_time: 11m
        exp_alerts:
          - exp_labels: { severity: warning, job: whisp-crashing }
            exp_annotations:
              summary: An app of whisp-crashing has fewer workers than it should
              description: >-
                A worker keeps exiting, or no node has memory for it. `whisp app list` shows which app lacks workers,
                and `whisp app get NAME` shows why.
      - { alertname: WhispWorkersMissing, eval_time: 17m }

  - name: backups stop in one cluster, never succeed in another, and continue in a third
    interval: 1m
    input_series:
      - series: whisp_backup_last_success_timestamp_seconds{job="whisp-stopped", instance="a"}
        values: 0x9 600x70
      - series: whisp_backup_max_age_seconds{job="whisp-stopped", instance="a"}
        values: 1200x80
      - series: whisp_backup_last_success_timestamp_seconds{job="whisp-never", instance="b"}
        values: 0x80
      - series: whisp_backup_max_age_seconds{job="whisp-never", instance="b"}
        values: 1200x80
      - series: whisp_backup_last_success_timestamp_seconds{job="whisp-fine", instance="c"}
        values: 0+60x80
      - series: whisp_backup_last_success_timestamp_seconds{job="whisp-fine", instance="isolated"}
        values: 0x80
      - series: whisp_backup_max_age_seconds{job="whisp-fine", instance="c"}
        values: 1200x80
    alert_rule_test:
      - { alertname: WhispBackupTooOld, eval_time: 50m }
      - alertname: WhispBackupTooOld
        eval_time: 61m
        exp_alerts:
          - exp_labels: { severity: warning, job: whisp-never }
            exp_annotations:
              summary: Cluster whisp-never has no recent backup
              description: >-
                The last scheduled backup is older than twice backups.interval, or none has succeeded. `whisp status`
                shows the cause.
          - exp_labels: { severity: warning, job: whisp-stopped }
            exp_annotations:
              summary: Cluster whisp-stopped has no recent backup
              description: >-
                The last scheduled backup is older than twice backups.interval, or none has succeeded. `whisp status`
                shows the cause.

  - name: clocks, settings, zones and placement
    interval: 1m
    input_series:
      - series: whisp_problems{job="whisp", instance="a", kind="clock_offset"}
        values: 0 1x40
      - series: whisp_problems{job="whisp", instance="a", kind="settings_differ"}
        values: 0 1x40
      - series: whisp_problems{job="whisp", instance="a", kind="zones"}
        values: 0 1x40
      - series: whisp_problems{job="whisp", instance="a", kind="unplaceable"}
        values: 0 1x40
    alert_rule_test:
      - { alertname: WhispClockOffset, eval_time: 5m }
      - alertname: WhispClockOffset
        eval_time: 6m
        exp_alerts:
          - exp_labels: { severity: warning, job: whisp }
            exp_annotations:
              summary: A clock in whisp disagrees with the others
              description: '`whisp status` names the node and the offset. Repair its time synchronization.'
      - { alertname: WhispSettingsDiffer, eval_time: 30m }
      - alertname: WhispSettingsDiffer
        eval_time: 31m
        exp_alerts:
          - exp_labels: { severity: warning, job: whisp }
            exp_annotations:
              summary: The nodes of whisp have different cluster settings
              description: '`whisp status` names the settings. Give them the same value in every file that sets them.'
      - { alertname: WhispZonesUnsafe, eval_time: 30m }
      - alertname: WhispZonesUnsafe
        eval_time: 31m
        exp_alerts:
          - exp_labels: { severity: warning, job: whisp }
            exp_annotations:
              summary: The zones of whisp do not protect it
              description: '`whisp status` names the cause. Give every node a zone.'
      - { alertname: WhispWorkUnplaceable, eval_time: 10m }
      - alertname: WhispWorkUnplaceable
        eval_time: 11m
        exp_alerts:
          - exp_labels: { severity: warning, job: whisp }
            exp_annotations:
              summary: No node of whisp can run some work
              description: '`whisp status` says what the work needs. Add such a node, or change the action.'
