# `promtool test rules` for ops/alerts.yml, run by alerts.rs. "1x5" is six samples of 1, and "_x6" is six missing ones.
rule_files: [../../../ops/alerts.yml]
evaluation_interval: 10s

tests:
  - name: a switchover from db1 to db2 fires nothing, even if two scrapes see it
    interval: 10s
    input_series:
      - { series: 'plimsoll_protected{instance="db1"}', values: 1x4 0 stale }
      - { series: 'plimsoll_protected{instance="db2"}', values: _x6 0 0 1x60 }
      - { series: 'plimsoll_unacknowledged_commits_total{instance="db1"}', values: 3x68 }
      - { series: 'plimsoll_unacknowledged_commits_total{instance="db2"}', values: _x8 0x60 }
      - { series: 'plimsoll_alarm{instance="db1",topic="applier"}', values: 0x5 1 1 0x60 }
      - { series: 'plimsoll_alarm{instance="db1",topic="eligibility"}', values: 0x5 1 1 0x60 }
      - { series: 'plimsoll_alarm{instance="db2",topic="source"}', values: 0x5 1 1 0x60 }
      - { series: 'plimsoll_alarm{instance="db2",topic="quorum"}', values: 0x5 1 1 0x60 }
      - { series: 'plimsoll_alarm{instance="db2",topic="timestamps"}', values: 0x5 1 1 0x60 }
      - { series: 'plimsoll_lag_seconds{instance="db1"}', values: _x6 900 910 0x60 }
      - { series: plimsoll_cluster_healthy, values: 1x5 0 0 1x60 }
      - { series: plimsoll_cluster_risks, values: 0x5 1 1 0x60 }
      - { series: plimsoll_cluster_slow_failover, values: 0x5 1 1 0x60 }
      - { series: plimsoll_router_server_usable, values: 1x5 0 0 1x60 }
      # The leadership then moves off the new source's host.
      - { series: 'plimsoll_coordinator_leads{instance="db2"}', values: 1x8 0x60 }
      - { series: 'plimsoll_coordinator_leads{instance="db3"}', values: 0x10 1x60 }
    promql_expr_test:
      - { expr: 'count_over_time(ALERTS{alertstate="firing"}[1h])', eval_time: 11m, exp_samples: [] }

  - name: the same conditions page if they last
    interval: 10s
    input_series:
      - { series: plimsoll_protected, values: 0x6 }
      - { series: 'plimsoll_alarm{topic="applier"}', values: 1x6 }
      - { series: 'plimsoll_alarm{topic="eligibility"}', values: 1x6 }
      - { series: 'plimsoll_alarm{topic="source"}', values: 1x6 }
      - { series: 'plimsoll_alarm{topic="quorum"}', values: 1x6 }
      - { series: 'plimsoll_alarm{topic="timestamps"}', values: 1x6 }
      - { series: plimsoll_cluster_healthy, values: 0x6 }
      - { series: plimsoll_router_server_usable, values: 0x6 }
      - { series: plimsoll_coordinator_leads, values: 0x6 }
    promql_expr_test:
      - expr: &pages 'count by (alertname) (ALERTS{alertstate="firing",severity="page"})'
        eval_time: 1m
        exp_samples:
          - { labels: '{alertname="PlimsollUnprotected"}', value: 1 }
          - { labels: '{alertname="PlimsollApplierStopped"}', value: 1 }
          - { labels: '{alertname="PlimsollReplicaExcluded"}', value: 1 }
          - { labels: '{alertname="PlimsollSourceRefused"}', value: 1 }
          - { labels: '{alertname="PlimsollQuorumWaits"}', value: 1 }
          - { labels: '{alertname="PlimsollTimestampsUnavailable"}', value: 1 }
          - { labels: '{alertname="PlimsollCommitsStopped"}', value: 1 }
          - { labels: '{alertname="PlimsollRouterWithoutServer"}', value: 1 }
          - { labels: '{alertname="PlimsollNobodyLeads"}', value: 1 }

  - name: one COMMIT without the quorum pages at once
    interval: 10s
    input_series:
      - { series: plimsoll_unacknowledged_commits_total, values: 0x5 1x60 }
    promql_expr_test:
      - expr: *pages
        eval_time: 1m
        exp_samples: [{ labels: '{alertname="PlimsollCommitsUnacknowledged"}', value: 1 }]
      - { expr: *pages, eval_time: 7m, exp_samples: [] }

  - name: a pause pages after 30 minutes despite a change of leader, until it ends
    interval: 10s
    input_series:
      - { series: 'plimsoll_cluster_failover_paused{instance="db2"}', values: 1x89 stale }
      - { series: 'plimsoll_cluster_failover_paused{instance="db3"}', values: _x93 1x99 0x30 }
    promql_expr_test:
      - { expr: *pages, eval_time: 29m, exp_samples: [] }
      - expr: *pages
        eval_time: 30m
        exp_samples: [{ labels: '{alertname="PlimsollFailoverPaused"}', value: 1 }]
      - { expr: *pages, eval_time: 35m, exp_samples: [] }

  - name: a replica that has the whole log is not reported while commits are blocked
    interval: 10s
    input_series:
      - { series: 'plimsoll_member_written_lsn{member="db2"}', values: 5x30 }
      - { series: 'plimsoll_member_lag_records{member="db2"}', values: 3x30 }
      - { series: plimsoll_cluster_commit_lsn, values: 5x30 }
      - { series: 'plimsoll_member_live{member="db2"}', values: 1x30 }
    promql_expr_test:
      - { expr: 'ALERTS{alertname="PlimsollReplicaNotReceiving"}', eval_time: 5m, exp_samples: [] }

  - name: the rules that replace those on mysql_slave_status fire for db2 and the reader 7 only
    interval: 10s
    input_series:
      - { series: 'plimsoll_member_written_lsn{member="db2"}', values: 5x30 }
      - { series: 'plimsoll_member_written_lsn{member="db3"}', values: 5+10x30 }
      - { series: plimsoll_cluster_commit_lsn, values: 8+10x30 }
      - { series: 'plimsoll_member_live{member="db2"}', values: 1x30 }
      - { series: 'plimsoll_member_live{member="db3"}', values: 1x30 }
      - { series: 'plimsoll_binlog_reader_lag_seconds{member="db2",server_id="7"}', values: 40x8 stale }
      - { series: 'plimsoll_binlog_reader_lag_seconds{member="db3",server_id="7"}', values: _x9 40x21 }
      - { series: 'plimsoll_binlog_reader_lag_seconds{member="db3",server_id="8"}', values: 1x30 }
      - { series: 'plimsoll_alarm{topic="binlog_server"}', values: 1x30 }
    promql_expr_test:
      - expr: 'count by (alertname, member, server_id) (ALERTS{alertstate="firing"})'
        eval_time: 150s
        exp_samples:
          - { labels: '{alertname="PlimsollReplicaNotReceiving",member="db2"}', value: 1 }
          - { labels: '{alertname="PlimsollBinlogReaderLag",server_id="7"}', value: 1 }
          - { labels: '{alertname="PlimsollBinlogPortClosed"}', value: 1 }

  - name: only the stalled consumer is reported, despite a change of leader
    interval: 10s
    input_series:
      - { series: 'plimsoll_consumer_lag_seconds{instance="db2",consumer="search"}', values: 310+10x8 stale }
      - { series: 'plimsoll_consumer_lag_seconds{instance="db3",consumer="search"}', values: _x9 400+10x21 }
      - { series: 'plimsoll_consumer_lag_seconds{instance="db3",consumer="binlog-7"}', values: 120x30 }
    promql_expr_test:
      - expr: 'count by (alertname, consumer) (ALERTS{alertstate="firing"})'
        eval_time: 150s
        exp_samples: [{ labels: '{alertname="PlimsollConsumerLag",consumer="search"}', value: 1 }]
