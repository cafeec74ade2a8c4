# Prometheus alert rules for Plimsoll. Scrape every agent, coordinator and router. The rules assume that
# the scrape job is named "plimsoll". A test checks that real processes export every metric used here.
# Scrape more often than the shortest "for", or one sample taken during a switchover can fire an alert.
#
#   scrape_configs:
#     - job_name: plimsoll
#       scrape_interval: 10s
#       scheme: https
#       tls_config: { ca_file: /etc/prometheus/plimsoll-ca.pem }   # from `plimsoll config ca`
#       authorization: { credentials_file: /etc/prometheus/plimsoll-read-token }
#       static_configs:
#         - targets: ["db1:7002", "db2:7002", "db3:7002", "db1:7101", "app1:6447"]

groups:
  - name: plimsoll
    rules:
      - alert: PlimsollUnprotected
        # A new source reports 0 until its agent has checked the server, for about a second.
        expr: plimsoll_protected == 0
        for: 30s
        labels: { severity: page }
        annotations:
          summary: "COMMITs at {{ $labels.instance }} can return without the quorum"
          action: "Run plimsoll status for the cause: semi-sync off, another semi-sync replica, or a changed timeout"

      - alert: PlimsollCommitsUnacknowledged
        # MySQL and MariaDB. Catches a loss of protection that is too short for PlimsollUnprotected.
        expr: increase(plimsoll_unacknowledged_commits_total[5m]) > 0
        labels: { severity: page }
        annotations:
          summary: "COMMITs at {{ $labels.instance }} have returned without the quorum"
          action: "Run plimsoll status, and plimsoll explain PLM225"

      - alert: PlimsollFailoverPaused
        # Only the leader reports this. The aggregation keeps the timer running when the leader changes.
        # Adjust the delay to your longest maintenance.
        expr: max by (job) (max_over_time(plimsoll_cluster_failover_paused[2m])) == 1
        for: 30m
        labels: { severity: page }
        annotations:
          summary: "Automatic failover is still paused: a failed source would not be replaced"
          action: "Run plimsoll resume when the maintenance is over"

      - alert: PlimsollNobodyLeads
        expr: sum(plimsoll_coordinator_leads) == 0
        for: 30s
        labels: { severity: page }
        annotations:
          summary: "No coordinator is the leader: automatic failover is unavailable"
          action: "Run plimsoll status for the cause, and start the etcd nodes. COMMITs are not affected"

      - alert: PlimsollCommitsStopped
        expr: plimsoll_cluster_healthy == 0
        for: 30s
        labels: { severity: page }
        annotations:
          summary: "COMMITs are blocked: no quorum, no source, or no active epoch"
          action: "Run plimsoll status to see what is missing. Blocked COMMITs use up max_connections"

      - alert: PlimsollQuorumWaits
        expr: plimsoll_alarm{topic="quorum"} == 1
        for: 15s
        labels: { severity: page }
        annotations:
          summary: "The source {{ $labels.instance }} is waiting for members to flush"
          action: "The metric plimsoll_quorum_waits_for lists those members"

      - alert: PlimsollMarginGone
        expr: sum(plimsoll_member_counts * plimsoll_member_live) < count(plimsoll_member_counts)
        for: 2m
        labels: { severity: ticket }
        annotations:
          summary: "A member is down or is not a voter: one more failure may block COMMITs"
          action: "Find it with plimsoll status. Start its agent, or run plimsoll member replace"

      - alert: PlimsollFailureNotSurvived
        expr: plimsoll_cluster_risks > 0
        for: 10m
        labels: { severity: ticket }
        annotations:
          summary: "One failure would stop writes until an operator acts"
          action: "Run plimsoll status, which names each such failure and the reason"

      - alert: PlimsollSlowFailover
        expr: plimsoll_cluster_slow_failover == 1
        for: 2m
        labels: { severity: ticket }
        annotations:
          summary: "Every replica lags so much that a failover takes longer than slow_failover"
          action: "Run plimsoll status --if-source-died, and plimsoll explain PLM748"

      - alert: PlimsollQuorumDegraded
        expr: plimsoll_cluster_quorum_degraded == 1
        for: 10m
        labels: { severity: ticket }
        annotations:
          summary: "An operator weakened the quorum policy: COMMITs return with fewer copies than before"
          action: "Run plimsoll status for the commands that restore the policy"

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
          summary: "The agent {{ $labels.instance }} cannot ship the source's binlog: COMMITs may be blocked"

      - alert: PlimsollApplierStopped
        expr: plimsoll_alarm{topic="applier"} == 1
        for: 1m
        labels: { severity: page }
        annotations:
          summary: "The replica at {{ $labels.instance }} has stopped applying, or is a PostgreSQL replica with a stale table; it still receives the log"
          action: "Run plimsoll status for the LSN, the table and the server's error"

      - alert: PlimsollReplicaExcluded
        expr: plimsoll_alarm{topic="eligibility"} == 1
        for: 1m
        labels: { severity: page }
        annotations:
          summary: "The replica at {{ $labels.instance }} differs from the source and cannot be promoted"
          action: "Run plimsoll status for the finding, then plimsoll explain with its code"

      - alert: PlimsollCommitsDiscarded
        expr: plimsoll_alarm{topic="discarded"} == 1
        for: 1m
        labels: { severity: ticket }
        annotations:
          summary: "A failover has discarded unacknowledged transactions at {{ $labels.instance }} that someone may have seen"
          action: "Run plimsoll status, then plimsoll explain with the alarm's code"

      - alert: PlimsollSlotMissingOrStranded
        expr: plimsoll_alarm{topic="slots"} == 1
        for: 5m
        labels: { severity: ticket }
        annotations:
          summary: "A replication slot at {{ $labels.instance }} is missing, is unused and keeps WAL, or has a consumer that is past a failover"
          action: "Run plimsoll status for the slot, and see plimsoll explain PLM581"

      - alert: PlimsollReplicaBlocked
        expr: plimsoll_alarm{topic="blocked"} == 1
        for: 30m
        labels: { severity: ticket }
        annotations:
          summary: "A lock blocks writes at the replica at {{ $labels.instance }}"
          action: "Run plimsoll status to find the session that holds the lock"

      - alert: PlimsollLag
        expr: plimsoll_lag_seconds > 30
        for: 2m
        labels: { severity: ticket }
        annotations:
          summary: "The replica at {{ $labels.instance }} is {{ $value | humanizeDuration }} behind"

      - alert: PlimsollReplicaNotReceiving
        # The log of an idle source grows too, with heartbeats.
        expr: |
          changes(plimsoll_member_written_lsn[1m]) == 0 and plimsoll_member_live == 1 and plimsoll_member_written_lsn < ignoring (member) group_left () plimsoll_cluster_commit_lsn
        for: 1m
        labels: { severity: ticket }
        annotations:
          summary: "{{ $labels.member }} is connected to the coordinator, but receives no log from the source"
          action: "Run plimsoll status, and check the network path to the source's agent"

      - alert: PlimsollBinlogReaderLag
        # The aggregation keeps the timer running when a reader changes members.
        expr: max by (job, server_id) (plimsoll_binlog_reader_lag_seconds) > 30
        for: 2m
        labels: { severity: ticket }
        annotations:
          summary: "The binlog reader with server_id {{ $labels.server_id }} is {{ $value | humanizeDuration }} behind"

      - alert: PlimsollConsumerLag
        # The consumer of a healthy binlog reader is up to two minutes behind. Raise the limit for a consumer that cron runs.
        # The aggregation keeps the timer running when another coordinator leads.
        expr: max by (job, consumer) (plimsoll_consumer_lag_seconds) > 300
        for: 2m
        labels: { severity: ticket }
        annotations:
          summary: "The change feed's consumer {{ $labels.consumer }} is {{ $value | humanizeDuration }} behind"
          action: "Check that it runs and that its reader or destination works. If it is not needed, see plimsoll explain PLM723"

      - alert: PlimsollBinlogPortClosed
        expr: plimsoll_alarm{topic="binlog_server"} == 1
        for: 1m
        labels: { severity: ticket }
        annotations:
          summary: "The agent {{ $labels.instance }} cannot open its binlog port"
          action: "Run plimsoll status for the cause, and see plimsoll explain PLM321"

      - alert: PlimsollTimestampsUnavailable
        expr: plimsoll_alarm{topic="timestamps"} == 1
        for: 15s
        labels: { severity: page }
        annotations:
          summary: "{{ $labels.instance }} cannot get timestamps: COMMITs are blocked"
          action: "Start the agents that run timestamp servers (see plimsoll status). A majority must be up"

      - alert: PlimsollLogDiskFull
        expr: plimsoll_log_no_room == 1
        labels: { severity: page }
        annotations:
          summary: "The log disk at {{ $labels.instance }} is full: this member cannot write its log"
          action: "Free disk space. The member resumes automatically"

      - alert: PlimsollLogDamaged
        # Repair takes seconds if another member has the records.
        expr: plimsoll_alarm{topic="log"} == 1
        for: 2m
        labels: { severity: page }
        annotations:
          summary: "The log at {{ $labels.instance }} is corrupt and could not be repaired from another member yet"
          action: "Run plimsoll status for the segment and offset, and see plimsoll explain PLM408"

      - alert: PlimsollLogGrows
        # Without a retention setting (agent.keep_*) the log grows forever. Records still needed are kept.
        # Adjust the threshold to your disk. This one is 100 GB within a week.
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
          action: "Add space or set agent.keep_bytes, and see plimsoll explain PLM450"

      - alert: PlimsollLogHeld
        # A member that is down, or a stopped applier, fills the other members' disks.
        expr: plimsoll_log_held_bytes > 10e9
        for: 1h
        labels: { severity: ticket }
        annotations:
          summary: "Over 10 GB of the log at {{ $labels.instance }} are past retention but still needed"
          action: "Find the member or consumer in log.held_by of /v1/status. Restart or remove it"

      - alert: PlimsollArchiveStopped
        # COMMITs continue. Every member keeps unarchived segments, regardless of keep_age and keep_bytes.
        expr: plimsoll_alarm{topic="archive"} == 1
        for: 30m
        labels: { severity: ticket }
        annotations:
          summary: "Archiving is failing at {{ $labels.instance }}"
          action: "Run plimsoll status for the object store's error"

      - alert: PlimsollFsyncSlow
        expr: |
          histogram_quantile(0.99, sum by (instance, le) (rate(plimsoll_log_fsync_seconds_bucket[5m]))) > 0.05
        for: 10m
        labels: { severity: ticket }
        annotations:
          summary: "The p99 log fsync time at {{ $labels.instance }} is over 50 ms"

      - alert: PlimsollCommitSlow
        expr: |
          histogram_quantile(0.99, sum by (instance, le) (rate(plimsoll_commit_seconds_bucket[5m]))) > 0.1
        for: 10m
        labels: { severity: ticket }
        annotations:
          summary: "The p99 quorum wait of commits at {{ $labels.instance }} is over 100 ms"

      - alert: PlimsollCertificateEnds
        expr: plimsoll_certificate_expiry_seconds < 14 * 86400
        labels: { severity: ticket }
        annotations:
          summary: "{{ $labels.key }} at {{ $labels.instance }} expires in {{ $value | humanizeDuration }}"
          action: "Install the renewed certificate and send SIGHUP"

      - alert: PlimsollRouterWithoutServer
        expr: sum by (instance) (plimsoll_router_server_usable) == 0
        for: 1m
        labels: { severity: page }
        annotations:
          summary: "The router at {{ $labels.instance }} can use no server"
          action: "Its /v1/status gives the reason for each server. Check its network path to the agents"

      - alert: PlimsollProcessDown
        # Without a coordinator, COMMITs continue, but failover, status and membership changes are unavailable.
        expr: up{job="plimsoll"} == 0
        for: 1m
        labels: { severity: page }
        annotations:
          summary: "The Plimsoll process at {{ $labels.instance }} is not responding"
