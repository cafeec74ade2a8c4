# Prometheus rules for Plimsoll. Scrape every agent and every coordinator; `job="plimsoll"` below is
# the name of that scrape job. A test finds every metric named here in the /metrics of real processes.
#
#   scrape_configs:
#     - job_name: plimsoll
#       authorization: { credentials_file: /etc/prometheus/plimsoll-http-token }
#       static_configs:
#         - targets: ["db1:7002", "db2:7002", "db3:7002", "db1:7101"]

groups:
  - name: plimsoll
    rules:
      - alert: PlimsollUnprotected
        expr: plimsoll_protected == 0
        labels: { severity: page }
        annotations:
          summary: "COMMITs at {{ $labels.instance }} can return without the quorum"
          action: "plimsoll status names the reason; semi-sync off, another acker, or a changed timeout"

      - alert: PlimsollNobodyLeads
        expr: sum(plimsoll_coordinator_leads) == 0
        for: 30s
        labels: { severity: page }
        annotations:
          summary: "No coordinator reaches its store: a source that dies now is not followed"
          action: "plimsoll status says why; start etcd's nodes. COMMITs go on"

      - alert: PlimsollCommitsStopped
        expr: plimsoll_cluster_healthy == 0
        for: 30s
        labels: { severity: page }
        annotations:
          summary: "COMMITs wait: the quorum, the source or its epoch is missing"
          action: "plimsoll status says for whom; waiting COMMITs fill max_connections"

      - alert: PlimsollQuorumWaits
        expr: plimsoll_alarm{topic="quorum"} == 1
        for: 15s
        labels: { severity: page }
        annotations:
          summary: "The source {{ $labels.instance }} waits for members to flush"
          action: "plimsoll_quorum_waits_for names them"

      - alert: PlimsollMarginGone
        expr: sum(plimsoll_member_counts * plimsoll_member_live) < count(plimsoll_member_counts)
        for: 2m
        labels: { severity: ticket }
        annotations:
          summary: "A member is away or does not count: the next loss may stop COMMITs"
          action: "plimsoll status; start its agent, or plimsoll member replace"

      - alert: PlimsollQuorumDegraded
        expr: plimsoll_cluster_quorum_degraded == 1
        for: 10m
        labels: { severity: ticket }
        annotations:
          summary: "The rule was weakened by hand: a COMMIT returns with fewer copies than before"
          action: "plimsoll status says how to undo it"

      - alert: PlimsollMemberDown
        expr: plimsoll_member_live == 0
        for: 1m
        labels: { severity: ticket }
        annotations:
          summary: "The agent of {{ $labels.member }} is not connected to the coordinator"

      - alert: PlimsollSourceRefused
        expr: plimsoll_alarm{topic="source"} == 1
        for: 30s
        labels: { severity: page }
        annotations:
          summary: "The source beside {{ $labels.instance }} cannot be shipped; COMMITs wait"

      - alert: PlimsollApplierStopped
        expr: plimsoll_alarm{topic="applier"} == 1
        for: 1m
        labels: { severity: page }
        annotations:
          summary: "The replica at {{ $labels.instance }} does not apply; its log goes on"
          action: "the alarm in plimsoll status has LSN, table and the server's words"

      - alert: PlimsollReplicaExcluded
        expr: plimsoll_alarm{topic="eligibility"} == 1
        for: 1m
        labels: { severity: page }
        annotations:
          summary: "The replica at {{ $labels.instance }} differs from the source and cannot be promoted"
          action: "plimsoll status names the finding; see plimsoll explain for its code"

      - alert: PlimsollReplicaBlocked
        expr: plimsoll_alarm{topic="blocked"} == 1
        for: 30m
        labels: { severity: ticket }
        annotations:
          summary: "A lock blocks writes at the replica at {{ $labels.instance }}"
          action: "plimsoll status names the session that holds it"

      - alert: PlimsollLag
        expr: plimsoll_lag_seconds > 30
        for: 2m
        labels: { severity: ticket }
        annotations:
          summary: "The replica at {{ $labels.instance }} is {{ $value | humanizeDuration }} behind"

      - alert: PlimsollTimestampsUnavailable
        expr: plimsoll_alarm{topic="timestamps"} == 1
        for: 15s
        labels: { severity: page }
        annotations:
          summary: "No timestamps at {{ $labels.instance }}: COMMITs wait"
          action: "start the agents that give the time (plimsoll status names them); a majority must answer"

      - alert: PlimsollLogDiskFull
        expr: plimsoll_log_no_room == 1
        labels: { severity: page }
        annotations:
          summary: "The log's disk at {{ $labels.instance }} is full: this member flushes nothing more"
          action: "make room; it goes on by itself"

      - alert: PlimsollLogDamaged
        # It is mended within seconds where another member has the records.
        expr: plimsoll_alarm{topic="log"} == 1
        for: 2m
        labels: { severity: page }
        annotations:
          summary: "The log at {{ $labels.instance }} is damaged, and no other member could mend it yet"
          action: "the alarm in plimsoll status names segment and offset; see plimsoll explain PLM408"

      - alert: PlimsollLogGrows
        # Without agent.keep_age or agent.keep_bytes nothing of it ever goes, and what somebody needs stays.
        # Set the limit to your disk: here 100 GB within a week.
        expr: predict_linear(plimsoll_log_bytes[6h], 7 * 86400) > 100e9
        for: 1h
        labels: { severity: ticket }
        annotations:
          summary: "The log at {{ $labels.instance }} will pass 100 GB within a week"

      - alert: PlimsollLogDiskFilling
        expr: plimsoll_alarm{topic="room"} == 1
        for: 5m
        labels: { severity: page }
        annotations:
          summary: "The log disk at {{ $labels.instance }} is filling up"
          action: "add space or set agent.keep_bytes; see plimsoll explain PLM450"

      - alert: PlimsollLogHeld
        # A member that is away, a replica whose applier stopped: its disk is not the one that fills.
        expr: plimsoll_log_held_bytes > 10e9
        for: 1h
        labels: { severity: ticket }
        annotations:
          summary: "10 GB of the log at {{ $labels.instance }} are kept only because somebody needs them"
          action: "log.held_by in /v1/status says who: bring it back, or take it out"

      - alert: PlimsollArchiveStopped
        # Commits go on. What is not archived stays in every member's log, whatever keep_age and keep_bytes say.
        expr: plimsoll_alarm{topic="archive"} == 1
        for: 30m
        labels: { severity: ticket }
        annotations:
          summary: "The log at {{ $labels.instance }} does not get into the archive"
          action: "the alarm in plimsoll status has the storage's words"

      - alert: PlimsollFsyncSlow
        expr: |
          histogram_quantile(0.99, sum by (instance, le) (rate(plimsoll_log_fsync_seconds_bucket[5m]))) > 0.05
        for: 10m
        labels: { severity: ticket }
        annotations:
          summary: "1 % of the log's fsyncs at {{ $labels.instance }} take longer than 50 ms"

      - alert: PlimsollCommitSlow
        expr: |
          histogram_quantile(0.99, sum by (instance, le) (rate(plimsoll_commit_seconds_bucket[5m]))) > 0.1
        for: 10m
        labels: { severity: ticket }
        annotations:
          summary: "1 % of the commits at {{ $labels.instance }} wait longer than 100 ms for the quorum"

      - alert: PlimsollCertificateEnds
        expr: plimsoll_certificate_expiry_seconds < 14 * 86400
        labels: { severity: ticket }
        annotations:
          summary: "{{ $labels.key }} at {{ $labels.instance }} ends in {{ $value | humanizeDuration }}"
          action: "put the renewed file in place, then SIGHUP"

      - alert: PlimsollProcessDown
        # Of a coordinator: commits go on; no new epoch, status, or change of members until it is back.
        expr: up{job="plimsoll"} == 0
        for: 1m
        labels: { severity: page }
        annotations:
          summary: "Nobody answers at {{ $labels.instance }}"
