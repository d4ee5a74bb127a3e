rule_files: [rules.yml]
evaluation_interval: 10s
tests:
  - name: a cluster that is well wakes nobody
    interval: 10s
    input_series:
      - { series: 'apolo_shards{instance="a",status="ready"}', values: "16x720" }
      - { series: 'apolo_shards_total{instance="a"}', values: "16x720" }
      - { series: 'apolo_shards_recommended{instance="a"}', values: "16x720" }
      - { series: 'apolo_shards_owned{instance="a"}', values: "16x720" }
      - { series: 'apolo_raft_has_leader{instance="a"}', values: "1x720" }
      - { series: 'apolo_raft_leads{instance="a"}', values: "1x720" }
      - { series: 'apolo_raft_leads{instance="b"}', values: "0x720" }
      - { series: 'apolo_ready{instance="a"}', values: "1x720" }
      - { series: 'apolo_condition{instance="a",condition="disk"}', values: "1x720" }
      - { series: 'apolo_halted{instance="a"}', values: "0x720" }
      - { series: 'apolo_nodes{instance="a",state="lost"}', values: "0x720" }
      - { series: 'apolo_store_commit_seconds_bucket{instance="a",le="0.05"}', values: "0+10x720" }
      - { series: 'apolo_store_commit_seconds_bucket{instance="a",le="+Inf"}', values: "0+10x720" }
      - { series: 'apolo_store_write_under_way_seconds{instance="a"}', values: "0x720" }
      - { series: 'apolo_identifies_remaining', values: "984x720" }
      - { series: 'apolo_identifies_limit', values: "1000x720" }
      - { series: 'apolo_sessions_lost_total{instance="a"}', values: "1x720" }
      - { series: 'apolo_checkpoint_behind_max_events{instance="a"}', values: "5x720" }
      - { series: 'apolo_handler_failures_total{instance="a",kind="error"}', values: "3x720" }
      - { series: 'apolo_events_total{instance="a"}', values: "0+500x720" }
      - { series: 'apolo_consumer_group_consumers{instance="a",group="bot"}', values: "1x720" }
      - { series: 'apolo_consumer_group_consumers{instance="a",group="(others)"}', values: "0x720" }
      - { series: 'apolo_consumer_oldest_unacknowledged_seconds{instance="a",group="bot"}', values: "1x720" }
      - { series: 'apolo_certificate_valid_seconds{instance="a"}', values: "80000x720" }
      - { series: 'apolo_clock_ahead_seconds{instance="a",peer="apolo-0"}', values: "0x720" }
      - { series: 'apolo_kv_bytes{instance="a"}', values: "1000000x720" }
      - { series: 'apolo_kv_limit_bytes{instance="a"}', values: "67108864x720" }
      - { series: 'apolo_jobs_bytes{instance="a"}', values: "1000000x720" }
      - { series: 'apolo_jobs_limit_bytes{instance="a"}', values: "50331648x720" }
      - { series: 'apolo_jobs{instance="a",queue="mail",state="failed"}', values: "7x720" }
      - { series: 'apolo_jobs_oldest_waiting_seconds{instance="a",queue="mail"}', values: "5x720" }
      - { series: 'apolo_ipc_request_seconds_bucket{instance="a",le="0.01"}', values: "0+10x720" }
      - { series: 'apolo_ipc_request_seconds_bucket{instance="a",le="+Inf"}', values: "0+10x720" }
    promql_expr_test:
      - { expr: 'ALERTS', eval_time: 2h, exp_samples: [] }

  - name: a lasting fall of the answered commands pages, and a habit or one bad moment does not
    interval: 10s
    input_series:
      - { series: 'apolo_commands_in_time_ratio{job="habit",instance="a"}', values: "0.5x60" }
      - { series: 'apolo_commands_in_time_ratio{job="bot",instance="b"}', values: "0.9x6 1x11 0.65x40" }
      - { series: 'apolo_trouble{job="bot",instance="b",kind="commands"}', values: "1x6 stale _x11 1x40" }
    alert_rule_test:
      - { eval_time: 1m, alertname: ApoloCommandsUnanswered }
      - { eval_time: 3m, alertname: ApoloCommandsUnanswered }
      - eval_time: 5m
        alertname: ApoloCommandsUnanswered
        exp_alerts:
          - exp_labels: { severity: page, job: bot }
            exp_annotations:
              summary: "only 65% of the bot's commands are answered in time"
              action: "Run `apolo status`: it says where the time goes, and its warnings name the cause and the bot shards."

  - name: the answered share is recorded beside the objective, which a bot that stops answering still meets
    interval: 1m
    input_series:
      - { series: 'apolo_shards{job="bot",instance="a",status="ready"}', values: "16x20" }
      - { series: 'apolo_shards_total{job="bot",instance="a"}', values: "16x20" }
      - { series: 'apolo_commands{job="bot",instance="a",outcome="in_time"}', values: "300x9 0x9" }
      - { series: 'apolo_commands{job="bot",instance="a",outcome="unanswered"}', values: "0x9 100x9" }
      - { series: 'apolo_commands{job="idle",instance="a",outcome="in_time"}', values: "0x20" }
    promql_expr_test:
      - expr: apolo:shards_unready:ratio5m
        eval_time: 19m
        exp_samples: [{ labels: 'apolo:shards_unready:ratio5m{job="bot"}', value: 0 }]
      - expr: apolo:commands_in_time:ratio5m
        eval_time: 19m
        exp_samples: [{ labels: 'apolo:commands_in_time:ratio5m{job="bot"}', value: 0 }]
      - expr: apolo:commands_in_time:ratio1h
        eval_time: 19m
        exp_samples: [{ labels: 'apolo:commands_in_time:ratio1h{job="bot"}', value: 0.75 }]

  - name: six crashes in five minutes page, and five, rare ones or a restarted node do not
    interval: 1m
    input_series:
      - { series: 'apolo_bot_crashes_total{job="six",instance="a"}', values: "0x5 2 4x10" }
      - { series: 'apolo_bot_crashes_total{job="six",instance="b"}', values: "7x5 8 9x10" }
      - { series: 'apolo_bot_crashes_total{job="five",instance="a"}', values: "0x5 2 5x10" }
      - { series: 'apolo_bot_crashes_total{job="rare",instance="a"}', values: "0+1x17" }
      - { series: 'apolo_bot_crashes_total{job="restarted",instance="a"}', values: "40x5 0 1x10" }
    alert_rule_test:
      - { eval_time: 6m, alertname: ApoloBotCrashes }
      - eval_time: 7m
        alertname: ApoloBotCrashes
        exp_alerts:
          - exp_labels: { severity: page, job: six }
            exp_annotations:
              summary: "the bot has crashed 6 times in 5 minutes"
              action: "Run `apolo status` to see which copies, and `apolo logs` to see why. After a release, go back with `apolo ship --rollback`."
      - { eval_time: 12m, alertname: ApoloBotCrashes }

  - name: two installations that are well are not added up
    interval: 1m
    input_series:
      - { series: 'apolo_shards{job="bots/apolo-bot",namespace="bots",instance="a",status="ready"}', values: "16x180" }
      - { series: 'apolo_shards_total{job="bots/apolo-bot",namespace="bots",instance="a"}', values: "16x180" }
      - { series: 'apolo_shards_owned{job="bots/apolo-bot",namespace="bots",instance="a"}', values: "16x180" }
      - { series: 'apolo_raft_has_leader{job="bots/apolo-bot",namespace="bots",instance="a"}', values: "1x180" }
      - { series: 'apolo_raft_leads{job="bots/apolo-bot",namespace="bots",instance="a"}', values: "1x180" }
      - { series: 'apolo_raft_leads{job="bots/apolo-bot",namespace="bots",instance="b"}', values: "0x180" }
      - { series: 'apolo_ready{job="bots/apolo-bot",namespace="bots",instance="a"}', values: "1x180" }
      - { series: 'apolo_ready{job="bots/apolo-bot",namespace="bots",instance="b"}', values: "1x180" }
      - { series: 'apolo_halted{job="bots/apolo-bot",namespace="bots",instance="a"}', values: "0x180" }
      - { series: 'apolo_nodes{job="bots/apolo-bot",namespace="bots",instance="a",state="lost"}', values: "0x180" }
      - { series: 'apolo_identifies_remaining{job="bots/apolo-bot",namespace="bots",instance="a"}', values: "900x180" }
      - { series: 'apolo_identifies_limit{job="bots/apolo-bot",namespace="bots",instance="a"}', values: "1000x180" }
      - { series: 'apolo_sessions_lost_total{job="bots/apolo-bot",namespace="bots",instance="a"}', values: "0x180" }
      - { series: 'apolo_handler_failures_total{job="bots/apolo-bot",namespace="bots",instance="a",kind="error"}', values: "0x180" }
      - { series: 'apolo_events_total{job="bots/apolo-bot",namespace="bots",instance="a"}', values: "0+6000x180" }
      - { series: 'apolo_kv_bytes{job="bots/apolo-bot",namespace="bots",instance="a"}', values: "1x180" }
      - { series: 'apolo_kv_limit_bytes{job="bots/apolo-bot",namespace="bots",instance="a"}', values: "100x180" }
      - { series: 'apolo_ipc_request_seconds_bucket{job="bots/apolo-bot",namespace="bots",instance="a",le="0.01"}', values: "0+600x180" }
      - { series: 'apolo_ipc_request_seconds_bucket{job="bots/apolo-bot",namespace="bots",instance="a",le="+Inf"}', values: "0+600x180" }
      - { series: 'apolo_shards{job="staging/apolo-bot",namespace="staging",instance="a",status="ready"}', values: "4x180" }
      - { series: 'apolo_shards_total{job="staging/apolo-bot",namespace="staging",instance="a"}', values: "4x180" }
      - { series: 'apolo_shards_owned{job="staging/apolo-bot",namespace="staging",instance="a"}', values: "4x180" }
      - { series: 'apolo_raft_has_leader{job="staging/apolo-bot",namespace="staging",instance="a"}', values: "1x180" }
      - { series: 'apolo_raft_leads{job="staging/apolo-bot",namespace="staging",instance="a"}', values: "1x180" }
      - { series: 'apolo_raft_leads{job="staging/apolo-bot",namespace="staging",instance="b"}', values: "0x180" }
      - { series: 'apolo_ready{job="staging/apolo-bot",namespace="staging",instance="a"}', values: "1x180" }
      - { series: 'apolo_ready{job="staging/apolo-bot",namespace="staging",instance="b"}', values: "1x180" }
      - { series: 'apolo_halted{job="staging/apolo-bot",namespace="staging",instance="a"}', values: "0x180" }
      - { series: 'apolo_nodes{job="staging/apolo-bot",namespace="staging",instance="a",state="lost"}', values: "0x180" }
      - { series: 'apolo_identifies_remaining{job="staging/apolo-bot",namespace="staging",instance="a"}', values: "900x180" }
      - { series: 'apolo_identifies_limit{job="staging/apolo-bot",namespace="staging",instance="a"}', values: "1000x180" }
      - { series: 'apolo_sessions_lost_total{job="staging/apolo-bot",namespace="staging",instance="a"}', values: "0x180" }
      - { series: 'apolo_handler_failures_total{job="staging/apolo-bot",namespace="staging",instance="a",kind="error"}', values: "0x180" }
      - { series: 'apolo_events_total{job="staging/apolo-bot",namespace="staging",instance="a"}', values: "0+6000x180" }
      - { series: 'apolo_kv_bytes{job="staging/apolo-bot",namespace="staging",instance="a"}', values: "1x180" }
      - { series: 'apolo_kv_limit_bytes{job="staging/apolo-bot",namespace="staging",instance="a"}', values: "100x180" }
      - { series: 'apolo_ipc_request_seconds_bucket{job="staging/apolo-bot",namespace="staging",instance="a",le="0.01"}', values: "0+600x180" }
      - { series: 'apolo_ipc_request_seconds_bucket{job="staging/apolo-bot",namespace="staging",instance="a",le="+Inf"}', values: "0+600x180" }
    promql_expr_test:
      - { expr: 'ALERTS', eval_time: 3h, exp_samples: [] }
      - expr: apolo:shards_ready:ratio
        eval_time: 3h
        exp_samples:
          - { labels: 'apolo:shards_ready:ratio{job="bots/apolo-bot",namespace="bots"}', value: 1 }
          - { labels: 'apolo:shards_ready:ratio{job="staging/apolo-bot",namespace="staging"}', value: 1 }

  - name: one that is well does not hide another one that is not
    interval: 1m
    input_series:
      - { series: 'apolo_shards{job="bots/apolo-bot",namespace="bots",instance="a",status="ready"}', values: "16x180" }
      - { series: 'apolo_shards_total{job="bots/apolo-bot",namespace="bots",instance="a"}', values: "16x180" }
      - { series: 'apolo_shards_owned{job="bots/apolo-bot",namespace="bots",instance="a"}', values: "16x180" }
      - { series: 'apolo_raft_has_leader{job="bots/apolo-bot",namespace="bots",instance="a"}', values: "1x180" }
      - { series: 'apolo_raft_leads{job="bots/apolo-bot",namespace="bots",instance="a"}', values: "1x180" }
      - { series: 'apolo_raft_leads{job="bots/apolo-bot",namespace="bots",instance="b"}', values: "0x180" }
      - { series: 'apolo_ready{job="bots/apolo-bot",namespace="bots",instance="a"}', values: "1x180" }
      - { series: 'apolo_ready{job="bots/apolo-bot",namespace="bots",instance="b"}', values: "1x180" }
      - { series: 'apolo_halted{job="bots/apolo-bot",namespace="bots",instance="a"}', values: "0x180" }
      - { series: 'apolo_nodes{job="bots/apolo-bot",namespace="bots",instance="a",state="lost"}', values: "0x180" }
      - { series: 'apolo_identifies_remaining{job="bots/apolo-bot",namespace="bots",instance="a"}', values: "900x180" }
      - { series: 'apolo_identifies_limit{job="bots/apolo-bot",namespace="bots",instance="a"}', values: "1000x180" }
      - { series: 'apolo_sessions_lost_total{job="bots/apolo-bot",namespace="bots",instance="a"}', values: "0x180" }
      - { series: 'apolo_handler_failures_total{job="bots/apolo-bot",namespace="bots",instance="a",kind="error"}', values: "0x180" }
      - { series: 'apolo_events_total{job="bots/apolo-bot",namespace="bots",instance="a"}', values: "0+6000x180" }
      - { series: 'apolo_kv_bytes{job="bots/apolo-bot",namespace="bots",instance="a"}', values: "1x180" }
      - { series: 'apolo_kv_limit_bytes{job="bots/apolo-bot",namespace="bots",instance="a"}', values: "100x180" }
      - { series: 'apolo_ipc_request_seconds_bucket{job="bots/apolo-bot",namespace="bots",instance="a",le="0.01"}', values: "0+600x180" }
      - { series: 'apolo_ipc_request_seconds_bucket{job="bots/apolo-bot",namespace="bots",instance="a",le="+Inf"}', values: "0+600x180" }
      - { series: 'apolo_shards{job="staging/apolo-bot",namespace="staging",instance="a",status="ready"}', values: "0x180" }
      - { series: 'apolo_shards_total{job="staging/apolo-bot",namespace="staging",instance="a"}', values: "4x180" }
      - { series: 'apolo_shards_owned{job="staging/apolo-bot",namespace="staging",instance="a"}', values: "3x180" }
      - { series: 'apolo_raft_has_leader{job="staging/apolo-bot",namespace="staging",instance="a"}', values: "0x180" }
      - { series: 'apolo_raft_leads{job="staging/apolo-bot",namespace="staging",instance="a"}', values: "1x180" }
      - { series: 'apolo_raft_leads{job="staging/apolo-bot",namespace="staging",instance="b"}', values: "1x180" }
      - { series: 'apolo_ready{job="staging/apolo-bot",namespace="staging",instance="a"}', values: "0x180" }
      - { series: 'apolo_halted{job="staging/apolo-bot",namespace="staging",instance="a"}', values: "0x180" }
      - { series: 'apolo_nodes{job="staging/apolo-bot",namespace="staging",instance="a",state="lost"}', values: "1x180" }
      - { series: 'apolo_identifies_remaining{job="staging/apolo-bot",namespace="staging",instance="a"}', values: "5x180" }
      - { series: 'apolo_identifies_limit{job="staging/apolo-bot",namespace="staging",instance="a"}', values: "100x180" }
      - { series: 'apolo_sessions_lost_total{job="staging/apolo-bot",namespace="staging",instance="a"}', values: "0+1x180" }
      - { series: 'apolo_handler_failures_total{job="staging/apolo-bot",namespace="staging",instance="a",kind="error"}', values: "0+10x180" }
      - { series: 'apolo_events_total{job="staging/apolo-bot",namespace="staging",instance="a"}', values: "0+100x180" }
      - { series: 'apolo_kv_bytes{job="staging/apolo-bot",namespace="staging",instance="a"}', values: "95x180" }
      - { series: 'apolo_kv_limit_bytes{job="staging/apolo-bot",namespace="staging",instance="a"}', values: "100x180" }
      - { series: 'apolo_ipc_request_seconds_bucket{job="staging/apolo-bot",namespace="staging",instance="a",le="0.01"}', values: "0x180" }
      - { series: 'apolo_ipc_request_seconds_bucket{job="staging/apolo-bot",namespace="staging",instance="a",le="0.1"}', values: "0+10x180" }
      - { series: 'apolo_ipc_request_seconds_bucket{job="staging/apolo-bot",namespace="staging",instance="a",le="+Inf"}', values: "0+10x180" }
    promql_expr_test:
      - expr: count by (namespace, alertname) (ALERTS{alertstate="firing"})
        eval_time: 3h
        exp_samples:
          - { labels: '{namespace="staging",alertname="ApoloErrorBudgetBurnsFast"}', value: 1 }
          - { labels: '{namespace="staging",alertname="ApoloErrorBudgetBurnsSlowly"}', value: 1 }
          - { labels: '{namespace="staging",alertname="ApoloHandlersFail"}', value: 1 }
          - { labels: '{namespace="staging",alertname="ApoloIdentifiesLow"}', value: 1 }
          - { labels: '{namespace="staging",alertname="ApoloKvFull"}', value: 1 }
          - { labels: '{namespace="staging",alertname="ApoloMessagesSlow"}', value: 1 }
          - { labels: '{namespace="staging",alertname="ApoloNoLeader"}', value: 1 }
          - { labels: '{namespace="staging",alertname="ApoloNoNodeReady"}', value: 1 }
          - { labels: '{namespace="staging",alertname="ApoloNodeLost"}', value: 1 }
          - { labels: '{namespace="staging",alertname="ApoloNotReady"}', value: 1 }
          - { labels: '{namespace="staging",alertname="ApoloSessionsLost"}', value: 1 }
          - { labels: '{namespace="staging",alertname="ApoloShardsWithoutOwner"}', value: 1 }
          - { labels: '{namespace="staging",alertname="ApoloTwoLeaders"}', value: 1 }

  - name: an installation that has gone is missed though another one is there
    interval: 1m
    input_series:
      - { series: 'apolo_ready{job="bots/apolo-bot",namespace="bots",instance="a"}', values: "1x30" }
      - { series: 'apolo_ready{job="staging/apolo-bot",namespace="staging",instance="a"}', values: "1x10 stale" }
    alert_rule_test:
      - { eval_time: 10m, alertname: ApoloAbsent, exp_alerts: [] }
      - eval_time: 20m
        alertname: ApoloAbsent
        exp_alerts:
          - exp_labels: { severity: page, job: staging/apolo-bot, namespace: staging }
            exp_annotations:
              summary: "Prometheus can't reach any node"
              action: "Run `apolo health` beside a node. If it answers, check why Prometheus can't reach TCP port 3000. If no node answers, start all of them; their logs say why they ended."

  # One for each alert: when it fires, with what it says, and what it lets pass.
  - name: ApoloErrorBudgetBurnsFast
    interval: 1m
    input_series:
      - { series: 'apolo_shards{instance="a",status="ready"}', values: "16x60 15x70" }
      - { series: 'apolo_shards_total{instance="a"}', values: "16x130" }
    promql_expr_test:
      - expr: apolo:shards_ready:ratio
        eval_time: 70m
        exp_samples: [{ labels: "apolo:shards_ready:ratio", value: 0.9375 }]
    alert_rule_test:
      # One of sixteen for minutes.
      - { eval_time: 66m, alertname: ApoloErrorBudgetBurnsFast, exp_alerts: [] }
      - eval_time: 125m
        alertname: ApoloErrorBudgetBurnsFast
        exp_alerts:
          - exp_labels: { severity: page }
            exp_annotations:
              summary: "on average, 6.25% of all shards had no connection in the last 5 minutes"
              action: "Run `apolo status` to see what fails, and `apolo shards` to see which shards. If all are down, check Discord's status page."

  - name: ApoloErrorBudgetBurnsSlowly
    interval: 1m
    input_series:
      - { series: 'apolo_shards{instance="a",status="ready"}', values: "100x180 99x300" }
      - { series: 'apolo_shards_total{instance="a"}', values: "100x480" }
    alert_rule_test:
      - { eval_time: 210m, alertname: ApoloErrorBudgetBurnsSlowly, exp_alerts: [] }
      - { eval_time: 480m, alertname: ApoloErrorBudgetBurnsFast, exp_alerts: [] }
      - eval_time: 480m
        alertname: ApoloErrorBudgetBurnsSlowly
        exp_alerts:
          - exp_labels: { severity: ticket }
            exp_annotations:
              summary: "in the last hours, shards had no connection for longer than the objective of 99.9 % allows"
              action: "Run `apolo shards` to see which shards keep reconnecting, and why their last connection ended."

  - name: ApoloAbsent
    interval: 10s
    input_series:
      # A node that is there and not ready is not absent.
      - { series: 'apolo_ready{instance="a"}', values: "0x11 stale" }
      - { series: 'apolo_ready{instance="b"}', values: "1x5 stale" }
    alert_rule_test:
      - { eval_time: 110s, alertname: ApoloAbsent, exp_alerts: [] }
      - { eval_time: 170s, alertname: ApoloAbsent, exp_alerts: [] }
      - eval_time: 180s
        alertname: ApoloAbsent
        exp_alerts:
          - exp_labels: { severity: page }
            exp_annotations:
              summary: "Prometheus can't reach any node"
              action: "Run `apolo health` beside a node. If it answers, check why Prometheus can't reach TCP port 3000. If no node answers, start all of them; their logs say why they ended."

  - name: ApoloNoLeader
    interval: 5s
    input_series:
      # A failover of seconds, and then a lost quorum.
      - { series: 'apolo_raft_has_leader{instance="a"}', values: "1x11 0 1x10 0x20" }
      - { series: 'apolo_raft_has_leader{instance="b"}', values: "1x11 0 1x10 0x20" }
    alert_rule_test:
      - { eval_time: 60s, alertname: ApoloNoLeader, exp_alerts: [] }
      - eval_time: 130s
        alertname: ApoloNoLeader
        exp_alerts:
          - exp_labels: { severity: page }
            exp_annotations:
              summary: "no node knows a leader, so no shard can move or start"
              action: "Run `apolo status` on each node: it says what the node waits for, and which voters it can't reach. Start those, or repair the network between the nodes."

  - name: ApoloNoLeader, of a node that alone has lost its leader
    interval: 10s
    input_series:
      - { series: 'apolo_raft_has_leader{instance="a"}', values: "1x12" }
      - { series: 'apolo_raft_has_leader{instance="b"}', values: "0x12" }
    alert_rule_test:
      - { eval_time: 2m, alertname: ApoloNoLeader, exp_alerts: [] }

  - name: ApoloTwoLeaders
    interval: 10s
    input_series:
      - { series: 'apolo_raft_leads{instance="a"}', values: "1x20" }
      - { series: 'apolo_raft_leads{instance="b"}', values: "0x2 1x2 0x2 1x20" }
    alert_rule_test:
      - { eval_time: 140s, alertname: ApoloTwoLeaders, exp_alerts: [] }
      - eval_time: 160s
        alertname: ApoloTwoLeaders
        exp_alerts:
          - exp_labels: { severity: page }
            exp_annotations:
              summary: "2 nodes report that they are the leader"
              action: "There may be two clusters: compare the node ids that `apolo status` shows on each node."

  - name: ApoloNodeLost
    interval: 1m
    input_series:
      - { series: 'apolo_nodes{instance="a",state="lost"}', values: "0 1x10" }
    alert_rule_test:
      - { eval_time: 5m, alertname: ApoloNodeLost, exp_alerts: [] }
      - eval_time: 7m
        alertname: ApoloNodeLost
        exp_alerts:
          - exp_labels: { severity: ticket }
            exp_annotations:
              summary: "lost nodes: 1; their shards run on the other nodes"
              action: "Start the node again. If its process is alive, `apolo status` beside it says what it waits for. If it is gone for good, run `apolo remove NODE`."

  - name: ApoloShardsWithoutOwner
    interval: 10s
    input_series:
      - { series: 'apolo_shards_total{instance="a"}', values: "16x10" }
      - { series: 'apolo_shards_owned{instance="a"}', values: "16 14x10" }
    alert_rule_test:
      - { eval_time: 30s, alertname: ApoloShardsWithoutOwner, exp_alerts: [] }
      - eval_time: 60s
        alertname: ApoloShardsWithoutOwner
        exp_alerts:
          - exp_labels: { severity: page }
            exp_annotations:
              summary: "shards without an owner: 2"
              action: "Run `apolo status`: there must be a leader, and a node that accepts shards (neither drained nor draining)."

  - name: ApoloDiskFull
    interval: 10s
    input_series:
      - { series: 'apolo_condition{instance="a",condition="disk"}', values: "1x2 0x3 1x3" }
      - { series: 'apolo_condition{instance="b",condition="disk"}', values: "1x10" }
      - { series: 'apolo_condition{instance="b",condition="shards"}', values: "0x10" }
    alert_rule_test:
      - { eval_time: 20s, alertname: ApoloDiskFull, exp_alerts: [] }
      - { eval_time: 80s, alertname: ApoloDiskFull, exp_alerts: [] }
      - eval_time: 30s
        alertname: ApoloDiskFull
        exp_alerts:
          - exp_labels: { severity: page, instance: a }
            exp_annotations:
              summary: "the disk of a is full"
              action: "Make room or enlarge the volume: the first write that fails ends the node. `apolo status` says how much is left."

  - name: ApoloDiskLow
    interval: 1m
    input_series:
      - { series: 'apolo_store_free_bytes{instance="a"}', values: "419430400x60" }
      - { series: 'apolo_store_free_bytes{instance="b"}', values: "2147483648x60" }
    alert_rule_test:
      - { eval_time: 5m, alertname: ApoloDiskLow, exp_alerts: [] }
      - eval_time: 11m
        alertname: ApoloDiskLow
        exp_alerts:
          - exp_labels: { severity: ticket, instance: a }
            exp_annotations:
              summary: "the disk of a has only 400MiB left"
              action: "Make room or enlarge the volume. Below 256 MiB, the node no longer keeps its copies of guilds up to date."

  - name: ApoloGuildCopiesSuspended
    interval: 1m
    input_series:
      - { series: 'apolo_guild_copies_given_up{instance="a"}', values: "0 1x60" }
      - { series: 'apolo_guild_copies_given_up{instance="b"}', values: "0 1 0x60" }
    alert_rule_test:
      - { eval_time: 1m, alertname: ApoloGuildCopiesSuspended, exp_alerts: [] }
      - eval_time: 3m
        alertname: ApoloGuildCopiesSuspended
        exp_alerts:
          - exp_labels: { severity: page, instance: a }
            exp_annotations:
              summary: "a does not keep its copies of guilds up to date, so a bot that starts gets outdated guilds"
              action: "Its disk is nearly full or can't be written; its log says which. Make room or enlarge the volume."

  - name: ApoloGuildCopiesIncomplete
    interval: 1m
    input_series:
      - { series: 'apolo_guild_copies_lacking{instance="a"}', values: "2x60" }
      - { series: 'apolo_guild_copies_lacking{instance="b"}', values: "2x10 0x50" }
    alert_rule_test:
      - { eval_time: 20m, alertname: ApoloGuildCopiesIncomplete, exp_alerts: [] }
      - eval_time: 31m
        alertname: ApoloGuildCopiesIncomplete
        exp_alerts:
          - exp_labels: { severity: ticket, instance: a }
            exp_annotations:
              summary: "2 shards on a have no complete copy of their guilds, so a bot that starts misses some"
              action: "Run `apolo status` to see which shards. They wait for a survey, which needs more than half of the day's identifies to be left."

  - name: ApoloGuildFilesDamaged
    interval: 1m
    input_series:
      - { series: 'apolo_guild_files_damaged_total{instance="a",file="guilds"}', values: "0x5 1x55" }
      - { series: 'apolo_guild_files_damaged_total{instance="b",file="guilds"}', values: "3x60" }
    alert_rule_test:
      - { eval_time: 4m, alertname: ApoloGuildFilesDamaged, exp_alerts: [] }
      - eval_time: 10m
        alertname: ApoloGuildFilesDamaged
        exp_alerts:
          - exp_labels: { severity: ticket, instance: a }
            exp_annotations:
              summary: "a has found damaged files of guilds"
              action: "The node repairs them by itself. Unless its machine has lost power, check the disk, which also holds the node's other data."

  - name: ApoloDiskSlow
    interval: 10s
    input_series:
      # Slow, as it should be, and hanging.
      - { series: 'apolo_store_commit_seconds_bucket{instance="a",le="0.1"}', values: "0x30" }
      - { series: 'apolo_store_commit_seconds_bucket{instance="a",le="0.3"}', values: "0+10x30" }
      - { series: 'apolo_store_commit_seconds_bucket{instance="a",le="+Inf"}', values: "0+10x30" }
      - { series: 'apolo_store_commit_seconds_bucket{instance="b",le="0.1"}', values: "0+10x30" }
      - { series: 'apolo_store_commit_seconds_bucket{instance="b",le="+Inf"}', values: "0+10x30" }
      - { series: 'apolo_store_write_under_way_seconds{instance="b"}', values: "5x30" }
      - { series: 'apolo_store_write_under_way_seconds{instance="c"}', values: "0+10x30" }
    alert_rule_test:
      - { eval_time: 1m, alertname: ApoloDiskSlow, exp_alerts: [] }
      - eval_time: 2m
        alertname: ApoloDiskSlow
        exp_alerts:
          - exp_labels: { severity: ticket, instance: a }
            exp_annotations:
              summary: "the disk of a takes 298ms to make a write durable"
              action: "Leases are renewed without it, but failovers and READYs wait for it. Give the data directory a disk of its own."
          - exp_labels: { severity: ticket, instance: c }
            exp_annotations:
              summary: "the disk of c takes 2m 0s to make a write durable"
              action: "Leases are renewed without it, but failovers and READYs wait for it. Give the data directory a disk of its own."

  - name: ApoloClockWrong names the wrong clock once
    interval: 1m
    input_series:
      - { series: 'apolo_clock_ahead_seconds{instance="a",peer="apolo-0"}', values: "0x20" }
      - { series: 'apolo_clock_ahead_seconds{instance="a",peer="apolo-1"}', values: "0x2 -10800x9 0x8" }
      - { series: 'apolo_clock_ahead_seconds{instance="b",peer="apolo-0"}', values: "0x20" }
      - { series: 'apolo_clock_ahead_seconds{instance="b",peer="apolo-1"}', values: "0x2 -10800x9 0x8" }
    alert_rule_test:
      - { eval_time: 7m, alertname: ApoloClockWrong, exp_alerts: [] }
      - { eval_time: 15m, alertname: ApoloClockWrong, exp_alerts: [] }
      - eval_time: 9m
        alertname: ApoloClockWrong
        exp_alerts:
          - exp_labels: { severity: ticket, peer: apolo-1 }
            exp_annotations:
              summary: "the clock of apolo-1 is wrong by 3h 0m 0s"
              action: "Run an NTP client on its machine. With a clock that is more than a few hours off, a node can't connect to the others."

  - name: ApoloCertificateEnds
    interval: 1m
    input_series:
      - { series: 'apolo_certificate_valid_seconds{instance="a"}', values: "21660-60x20" }
      - { series: 'apolo_certificate_valid_seconds{instance="b"}', values: "40000-60x20" }
    alert_rule_test:
      - { eval_time: 10m, alertname: ApoloCertificateEnds, exp_alerts: [] }
      - eval_time: 15m
        alertname: ApoloCertificateEnds
        exp_alerts:
          - exp_labels: { severity: ticket, instance: a }
            exp_annotations:
              summary: "the certificate of a expires in 5h 46m 0s, and was not renewed"
              action: "Check that the node can reach a member that has ca.key. Its log says why the renewal failed."

  - name: ApoloHalted
    interval: 10s
    input_series:
      - { series: 'apolo_halted{instance="a"}', values: "0x2 1x3" }
    alert_rule_test:
      - { eval_time: 20s, alertname: ApoloHalted, exp_alerts: [] }
      - eval_time: 30s
        alertname: ApoloHalted
        exp_alerts:
          - exp_labels: { severity: page }
            exp_annotations:
              summary: "Discord closed a shard with a fatal code, so no shard identifies any more"
              action: "Run `apolo status`: it says which code it was, and what to fix. Then run `apolo unhalt`."

  - name: ApoloNotReady
    interval: 10s
    input_series:
      - { series: 'apolo_ready{instance="a"}', values: "1x2 0x20" }
      - { series: 'apolo_ready{instance="b"}', values: "1x20" }
    alert_rule_test:
      - { eval_time: 2m, alertname: ApoloNotReady, exp_alerts: [] }
      - eval_time: 3m
        alertname: ApoloNotReady
        exp_alerts:
          - exp_labels: { severity: ticket, instance: a }
            exp_annotations:
              summary: "a is not ready"
              action: "Run `apolo status` on that node, or `curl a/ready`: the condition that fails says why."

  - name: ApoloNoNodeReady
    interval: 10s
    input_series:
      - { series: 'apolo_ready{instance="a"}', values: "0x110" }
      - { series: 'apolo_ready{instance="b"}', values: "1x20 0x90" }
      # A halt has an alert of its own.
      - { series: 'apolo_halted{instance="a"}', values: "0x60 1x40" }
    alert_rule_test:
      - { eval_time: 8m, alertname: ApoloNoNodeReady, exp_alerts: [] }
      - { eval_time: 12m, alertname: ApoloNoNodeReady, exp_alerts: [] }
      - eval_time: 9m
        alertname: ApoloNoNodeReady
        exp_alerts:
          - exp_labels: { severity: page }
            exp_annotations:
              summary: "no node is ready"
              action: "Run `apolo status` on each node: the condition that fails says why. After a first start or --new-sessions, only max_concurrency shards may identify every 5 s."

  - name: ApoloIdentifiesLow
    interval: 10s
    input_series:
      - { series: 'apolo_identifies_remaining{instance="a"}', values: "100 99x5" }
      - { series: 'apolo_identifies_limit{instance="a"}', values: "1000x5" }
    alert_rule_test:
      - { eval_time: 0s, alertname: ApoloIdentifiesLow, exp_alerts: [] }
      - eval_time: 10s
        alertname: ApoloIdentifiesLow
        exp_alerts:
          - exp_labels: { severity: page }
            exp_annotations:
              summary: "only 99 of today's identifies are left"
              action: "Do not restart what is not broken: apolo keeps a reserve, and waits for the next day. Run `apolo shards` to find shards that identify again and again."

  - name: ApoloTooFewShards
    interval: 1m
    input_series:
      # One node has not asked Discord again yet. After 90 minutes, the bot is resharded.
      - { series: 'apolo_shards_recommended{instance="a"}', values: "16x9 24x90" }
      - { series: 'apolo_shards_recommended{instance="b"}', values: "16x100" }
      - { series: 'apolo_shards_total{instance="a"}', values: "16x89 24x10" }
      - { series: 'apolo_shards_total{instance="b"}', values: "16x89 24x10" }
    alert_rule_test:
      - { eval_time: 69m, alertname: ApoloTooFewShards, exp_alerts: [] }
      - { eval_time: 90m, alertname: ApoloTooFewShards, exp_alerts: [] }
      - eval_time: 70m
        alertname: ApoloTooFewShards
        exp_alerts:
          - exp_labels: { severity: ticket }
            exp_annotations:
              summary: "Discord recommends 24 shards, which is more than the bot has"
              action: "Run `apolo reshard` to see the fullest shard, and `apolo reshard 24` to change the number while the bot runs. Discord closes a shard that has more than 2,500 guilds. See docs/resharding.md."

  - name: ApoloTooFewShards is silent while apolo can add shards
    interval: 1m
    input_series:
      - { series: 'apolo_shards_recommended{instance="a"}', values: "24x100" }
      - { series: 'apolo_shards_total{instance="a"}', values: "16x100" }
      - { series: 'apolo_reshard_blocked{instance="a"}', values: "0x100" }
    alert_rule_test:
      - { eval_time: 90m, alertname: ApoloTooFewShards, exp_alerts: [] }

  - name: ApoloSessionsLost
    interval: 1m
    input_series:
      - { series: 'apolo_sessions_lost_total{instance="a"}', values: "1x10 4x20" }
    alert_rule_test:
      - { eval_time: 10m, alertname: ApoloSessionsLost, exp_alerts: [] }
      - { eval_time: 25m, alertname: ApoloSessionsLost, exp_alerts: [] }
      - eval_time: 15m
        alertname: ApoloSessionsLost
        exp_alerts:
          - exp_labels: { severity: ticket }
            exp_annotations:
              summary: "Discord dropped 3 sessions, so events may be missing"
              action: "The bot was told which (`SessionLost`). Check whether handlers were behind (`apolo_checkpoint_behind_max_events`), or shards had no connection for minutes."

  - name: ApoloHandlersBehind
    interval: 10s
    input_series:
      - { series: 'apolo_checkpoint_behind_max_events{instance="a"}', values: "1900+101x20" }
      - { series: 'apolo_checkpoint_behind_max_events{instance="b"}', values: "2000x20" }
    alert_rule_test:
      - { eval_time: 2m, alertname: ApoloHandlersBehind, exp_alerts: [] }
      - eval_time: 3m
        alertname: ApoloHandlersBehind
        exp_alerts:
          - exp_labels: { severity: ticket, instance: a }
            exp_annotations:
              summary: "a shard on a waits for the handlers of 3718 events"
              action: "A handler hangs, or is slower than events arrive. Fix it: the shard stops delivering, and in the end Discord drops its session."

  - name: ApoloHandlersFail
    interval: 1m
    input_series:
      - { series: 'apolo_handler_failures_total{instance="a",kind="error"}', values: "0+5x20 100+20x20" }
      - { series: 'apolo_events_total{instance="a",type="MESSAGE_CREATE"}', values: "0+1000x40" }
    alert_rule_test:
      - { eval_time: 24m, alertname: ApoloHandlersFail, exp_alerts: [] }
      - eval_time: 35m
        alertname: ApoloHandlersFail
        exp_alerts:
          - exp_labels: { severity: ticket }
            exp_annotations:
              summary: "2% of all handlers fail"
              action: "The log has each failure with its shard and sequence number. These events are not delivered again."

  - name: ApoloConsumerMissing
    interval: 10s
    input_series:
      - { series: 'apolo_consumer_group_consumers{instance="a",group="bot"}', values: "1 0x12" }
      - { series: 'apolo_consumer_group_consumers{instance="a",group="(others)"}', values: "0x12" }
    alert_rule_test:
      - { eval_time: 60s, alertname: ApoloConsumerMissing, exp_alerts: [] }
      - eval_time: 90s
        alertname: ApoloConsumerMissing
        exp_alerts:
          - exp_labels: { severity: page, instance: a, group: bot }
            exp_annotations:
              summary: "events on a wait for a consumer of group bot"
              action: "Start the bot's process; its log says why it ended. If the group is no longer needed, restart the node without it in --wait-for."

  - name: ApoloConsumerHangs
    interval: 10s
    input_series:
      - { series: 'apolo_consumer_oldest_unacknowledged_seconds{instance="a",group="bot"}', values: "0+10x10" }
    alert_rule_test:
      - { eval_time: 60s, alertname: ApoloConsumerHangs, exp_alerts: [] }
      - eval_time: 70s
        alertname: ApoloConsumerHangs
        exp_alerts:
          - exp_labels: { severity: ticket, instance: a, group: bot }
            exp_annotations:
              summary: "a consumer of group bot has not acknowledged an event for 1m 10s"
              action: "A handler hangs, or does not acknowledge its event. This blocks the guild, and later the shard. Restart the consumer."

  - name: ApoloBotShardWithoutProcess
    interval: 10s
    input_series:
      - { series: 'apolo_lease_holds{instance="a"}', values: "1x12" }
      - { series: 'apolo_lease_holds{instance="b"}', values: "0x12" }
      - { series: 'apolo_bot_shard_connected{instance="a",bot_shard="0"}', values: "1x12" }
      - { series: 'apolo_bot_shard_connected{instance="a",bot_shard="1"}', values: "1 0x12" }
      - { series: 'apolo_bot_shard_connected{instance="b",bot_shard="1"}', values: "1x12" }
      - { series: 'apolo_bot_shard_connected{instance="b",bot_shard="2"}', values: "0x12" }
    alert_rule_test:
      - { eval_time: 60s, alertname: ApoloBotShardWithoutProcess, exp_alerts: [] }
      - eval_time: 90s
        alertname: ApoloBotShardWithoutProcess
        exp_alerts:
          - exp_labels: { severity: page, bot_shard: "1" }
            exp_annotations:
              summary: "bot shard 1 has no connected process"
              action: "Start the bot's process; its log says why it ended. `apolo status` shows each bot shard, and the processes that wait."

  - name: ApoloBotEventsDropped
    interval: 1m
    input_series:
      - { series: 'apolo_backlog_events_dropped_total{instance="a",reason="size"}', values: "0x5 40x5" }
      - { series: 'apolo_backlog_events_dropped_total{instance="a",reason="superseded"}', values: "0+5x11" }
    alert_rule_test:
      - { eval_time: 5m, alertname: ApoloBotEventsDropped, exp_alerts: [] }
      - eval_time: 7m
        alertname: ApoloBotEventsDropped
        exp_alerts:
          - exp_labels: { severity: ticket, reason: size }
            exp_annotations:
              summary: "events were dropped before the bot got them, for the reason `size`"
              action: "Run `apolo status` to see which bot shards. Their processes were away or too slow; a larger --backlog-size bridges a longer time."

  - name: ApoloBotBehind
    interval: 10s
    input_series:
      - { series: 'apolo_backlog_oldest_seconds{instance="a"}', values: "0+10x20" }
    alert_rule_test:
      - { eval_time: 100s, alertname: ApoloBotBehind, exp_alerts: [] }
      - eval_time: 150s
        alertname: ApoloBotBehind
        exp_alerts:
          - exp_labels: { severity: ticket }
            exp_annotations:
              summary: "an event has waited for the bot for 2m 30s"
              action: "Run `apolo status` to see which bot shards. Their processes are missing, hang, or are slower than events arrive."

  - name: ApoloGatewayBypassed
    interval: 10s
    input_series:
      - { series: 'apolo_backlog_bypassed{instance="a"}', values: "0 1x12" }
    alert_rule_test:
      - { eval_time: 60s, alertname: ApoloGatewayBypassed, exp_alerts: [] }
      - eval_time: 90s
        alertname: ApoloGatewayBypassed
        exp_alerts:
          - exp_labels: { severity: page, instance: a }
            exp_annotations:
              summary: "the events of a don't reach the bot's processes on the gateway"
              action: "Stop the processes that are connected to this node's --bot-addr in the group `bot`."

  - name: no consumer is missing while the gateway serves its group
    interval: 10s
    input_series:
      - { series: 'apolo_consumer_group_consumers{instance="a",group="bot"}', values: "0 NaN NaN NaN NaN NaN NaN NaN NaN NaN" }
    alert_rule_test:
      - { eval_time: 90s, alertname: ApoloConsumerMissing, exp_alerts: [] }

  - name: ApoloKvFull
    interval: 1m
    input_series:
      - { series: 'apolo_kv_bytes{instance="a"}', values: "90 95x20" }
      - { series: 'apolo_kv_limit_bytes{instance="a"}', values: "100x20" }
    alert_rule_test:
      - { eval_time: 10m, alertname: ApoloKvFull, exp_alerts: [] }
      - eval_time: 12m
        alertname: ApoloKvFull
        exp_alerts:
          - exp_labels: { severity: ticket }
            exp_annotations:
              summary: "the key-value data has reached 95% of its limit"
              action: "Run `apolo kv list` to see the keys. Delete some, or give them a time to live. At the limit, writes are refused."

  - name: ApoloJobsFull
    interval: 1m
    input_series:
      - { series: 'apolo_jobs_bytes{instance="a"}', values: "39x10 41x10" }
      - { series: 'apolo_jobs_limit_bytes{instance="a"}', values: "50x20" }
    alert_rule_test:
      - { eval_time: 10m, alertname: ApoloJobsFull, exp_alerts: [] }
      - eval_time: 15m
        alertname: ApoloJobsFull
        exp_alerts:
          - exp_labels: { severity: ticket }
            exp_annotations:
              summary: "the job queue has reached 82% of its limit"
              action: "Run `apolo jobs`: the note says why a queue's jobs do not start. Otherwise, add workers. At the limit, no more jobs can be added."

  - name: ApoloJobsFail, of an old queue and of a new one, until the number stays the same
    interval: 1m
    input_series:
      - { series: 'apolo_jobs{instance="a",queue="mail",state="failed"}', values: "7x20 9x30" }
      - { series: 'apolo_jobs{instance="b",queue="mail",state="failed"}', values: "7x20 9x30" }
      - { series: 'apolo_jobs{instance="a",queue="new",state="failed"}', values: "_x20 1x30" }
    alert_rule_test:
      - { eval_time: 19m, alertname: ApoloJobsFail, exp_alerts: [] }
      - eval_time: 25m
        alertname: ApoloJobsFail
        exp_alerts:
          - exp_labels: { severity: ticket, queue: mail }
            exp_annotations:
              summary: "queue mail has 2 more failed jobs than 10 minutes ago"
              action: "Run `apolo jobs list --state failed` to see why. After a fix, `apolo jobs retry --all-failed mail` runs them again."
          - exp_labels: { severity: ticket, queue: new }
            exp_annotations:
              summary: "queue new has 1 more failed jobs than 10 minutes ago"
              action: "Run `apolo jobs list --state failed` to see why. After a fix, `apolo jobs retry --all-failed new` runs them again."
      - { eval_time: 40m, alertname: ApoloJobsFail, exp_alerts: [] }

  - name: ApoloJobsWait
    interval: 1m
    input_series:
      - { series: 'apolo_jobs_oldest_waiting_seconds{instance="a",queue="mail"}', values: "0+60x15" }
      - { series: 'apolo_jobs_oldest_waiting_seconds{instance="a",queue="other"}', values: "30x15" }
    alert_rule_test:
      - { eval_time: 10m, alertname: ApoloJobsWait, exp_alerts: [] }
      - eval_time: 12m
        alertname: ApoloJobsWait
        exp_alerts:
          - exp_labels: { severity: ticket, queue: mail }
            exp_annotations:
              summary: "a job of queue mail has waited for 12m 0s"
              action: "Run `apolo jobs`: the note says whether the queue is paused, limited or without workers. Otherwise, add workers."

  - name: ApoloMessagesSlow
    interval: 1m
    input_series:
      - { series: 'apolo_ipc_request_seconds_bucket{instance="a",le="0.05"}', values: "0+96x10 960+90x20" }
      - { series: 'apolo_ipc_request_seconds_bucket{instance="a",le="0.1"}', values: "0+100x30" }
      - { series: 'apolo_ipc_request_seconds_bucket{instance="a",le="+Inf"}', values: "0+100x30" }
    alert_rule_test:
      - { eval_time: 13m, alertname: ApoloMessagesSlow, exp_alerts: [] }
      - eval_time: 25m
        alertname: ApoloMessagesSlow
        exp_alerts:
          - exp_labels: { severity: ticket }
            exp_annotations:
              summary: "5 % of the requests between shards take longer than 75ms"
              action: "Look for slow handlers and busy processors on the receiving nodes. `apolo_ipc_requests_total` counts errors by outcome."

  - name: ApoloRestNearBan
    interval: 1m
    input_series:
      - { series: 'apolo_rest_invalid_answers{instance="a"}', values: "0+1000x10" }
    alert_rule_test:
      - { eval_time: 4m, alertname: ApoloRestNearBan, exp_alerts: [] }
      - eval_time: 5m
        alertname: ApoloRestNearBan
        exp_alerts:
          - exp_labels: { severity: page }
            exp_annotations:
              summary: "Discord has answered 5000 REST requests with 401, 403 or 429 in ten minutes, and bans at 10,000"
              action: "Run `apolo rest`: the routes that cause them come first. Fix the bot's permissions, or the code that repeats these requests."

  - name: ApoloRestBanned
    interval: 1m
    input_series:
      - { series: 'apolo_rest_banned{instance="a"}', values: "0 0 1 1" }
    alert_rule_test:
      - { eval_time: 1m, alertname: ApoloRestBanned, exp_alerts: [] }
      - eval_time: 2m
        alertname: ApoloRestBanned
        exp_alerts:
          - exp_labels: { severity: page, instance: a }
            exp_annotations:
              summary: "Discord has banned the address of a from its REST API"
              action: "The ban ends by itself, usually after an hour. Run `apolo rest`, and look for programs at this address that call Discord directly."

  - name: ApoloRestRefused
    interval: 1m
    input_series:
      - { series: 'apolo_rest_refused_total{instance="a",reason="global"}', values: "0+60x20" }
      - { series: 'apolo_rest_refused_total{instance="a",reason="bucket"}', values: "0+1x20" }
    alert_rule_test:
      - { eval_time: 9m, alertname: ApoloRestRefused, exp_alerts: [] }
      - eval_time: 15m
        alertname: ApoloRestRefused
        exp_alerts:
          - exp_labels: { severity: ticket, reason: global }
            exp_annotations:
              summary: "the nodes keep refusing REST requests, for the reason `global`"
              action: "Run `apolo rest` to see the routes. The bot sends more than Discord allows: send less, or ask Discord for a higher limit."
