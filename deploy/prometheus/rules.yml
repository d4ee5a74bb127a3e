# Recording and alert rules. `promtool test rules rules_test.yml` tries them; docs/metrics.md says what each metric means.
#
# One Prometheus may see several installations: every rule keeps them apart by `job` and `namespace`.
groups:
  - name: apolo-slo
    # 99.9 % of all shard-seconds connected: 43 minutes a month of a whole bot, or more of a part of it.
    # This measures the shards' connections to Discord. It is met even while the bot answers nothing, so
    # apolo:commands_in_time records beside it what the bot's users get.
    rules:
      - record: apolo:shards_ready:ratio
        expr: max by (job, namespace) (apolo_shards{status="ready"}) / max by (job, namespace) (apolo_shards_total)
      - record: apolo:shards_unready:ratio5m
        expr: 1 - avg_over_time(apolo:shards_ready:ratio[5m])
      - record: apolo:shards_unready:ratio1h
        expr: 1 - avg_over_time(apolo:shards_ready:ratio[1h])
      - record: apolo:shards_unready:ratio30m
        expr: 1 - avg_over_time(apolo:shards_ready:ratio[30m])
      - record: apolo:shards_unready:ratio6h
        expr: 1 - avg_over_time(apolo:shards_ready:ratio[6h])
      - record: apolo:commands_in_time:ratio5m
        expr: >-
          sum by (job, namespace) (sum_over_time(apolo_commands{outcome="in_time"}[5m]))
          / (sum by (job, namespace) (sum_over_time(apolo_commands[5m])) > 0)
      - record: apolo:commands_in_time:ratio1h
        expr: >-
          sum by (job, namespace) (sum_over_time(apolo_commands{outcome="in_time"}[1h]))
          / (sum by (job, namespace) (sum_over_time(apolo_commands[1h])) > 0)
      - alert: ApoloErrorBudgetBurnsFast
        expr: apolo:shards_unready:ratio5m > 14.4 * 0.001 and apolo:shards_unready:ratio1h > 14.4 * 0.001
        labels: { severity: page }
        annotations:
          summary: "on average, {{ $value | humanizePercentage }} of all shards had no connection in the last 5 minutes"
          action: "Run `apolo status` to see what fails, and `apolo shards` to see which shards. If all are down, check Discord's status page."
      - alert: ApoloErrorBudgetBurnsSlowly
        expr: apolo:shards_unready:ratio30m > 6 * 0.001 and apolo:shards_unready:ratio6h > 6 * 0.001
        labels: { severity: ticket }
        annotations:
          summary: "in the last hours, shards had no connection for longer than the objective of 99.9 % allows"
          action: "Run `apolo shards` to see which shards keep reconnecting, and why their last connection ended."
      - alert: ApoloCommandsUnanswered
        # Bots leave some commands unanswered on purpose, so the nodes compare the share with the usual one. One bad
        # moment stays in their window for a minute. The fall of one bot shard counts too, however small its share.
        expr: >-
          min by (job, namespace) (apolo_commands_in_time_ratio)
          and on (job, namespace) apolo_trouble{kind="commands"}
        for: 90s
        labels: { severity: page }
        annotations:
          summary: "only {{ $value | humanizePercentage }} of the bot's commands are answered in time"
          action: "Run `apolo status`: it says where the time goes, and its warnings name the cause and the bot shards."

  - name: apolo-cluster
    rules:
      - alert: ApoloAbsent
        # An installation of which no node was heard, though one was within a day; or there is none at all.
        expr: >-
          group by (job, namespace) (last_over_time(apolo_ready[1d])) unless group by (job, namespace) (apolo_ready)
          or absent(last_over_time(apolo_ready[1d]))
        for: 1m
        labels: { severity: page }
        annotations:
          summary: "Prometheus can't reach any node"
          action: "Run `apolo health` beside a node. If it answers, check why Prometheus can't reach TCP port 3000. If no node answers, start all of them; their logs say why they ended."
      - alert: ApoloNoLeader
        expr: max by (job, namespace) (apolo_raft_has_leader) == 0
        for: 10s
        labels: { severity: page }
        annotations:
          summary: "no node knows a leader, so no shard can move or start"
          action: "Run `apolo status` on each node: it says what the node waits for, and which voters it can't reach. Start those, or repair the network between the nodes."
      - alert: ApoloTwoLeaders
        expr: sum by (job, namespace) (apolo_raft_leads) > 1
        for: 1m
        labels: { severity: page }
        annotations:
          summary: "{{ $value }} nodes report that they are the leader"
          action: "There may be two clusters: compare the node ids that `apolo status` shows on each node."
      - alert: ApoloNodeLost
        expr: max by (job, namespace) (apolo_nodes{state="lost"}) > 0
        for: 5m
        labels: { severity: ticket }
        annotations:
          summary: "lost nodes: {{ $value }}; their shards run on the other nodes"
          action: "Start the node again. If its process is alive, `apolo status` beside it says what it waits for. If it is gone for good, run `apolo remove NODE`."
      - alert: ApoloShardsWithoutOwner
        expr: max by (job, namespace) (apolo_shards_total) - max by (job, namespace) (apolo_shards_owned) > 0
        for: 30s
        labels: { severity: page }
        annotations:
          summary: "shards without an owner: {{ $value }}"
          action: "Run `apolo status`: there must be a leader, and a node that accepts shards (neither drained nor draining)."
      - alert: ApoloDiskFull
        expr: min by (job, namespace, instance) (apolo_condition{condition="disk"}) == 0
        labels: { severity: page }
        annotations:
          summary: "the disk of {{ $labels.instance }} is full"
          action: "Make room or enlarge the volume: the first write that fails ends the node. `apolo status` says how much is left."
      - alert: ApoloDiskLow
        expr: apolo_store_free_bytes < 512 * 1024 * 1024
        for: 10m
        labels: { severity: ticket }
        annotations:
          summary: "the disk of {{ $labels.instance }} has only {{ $value | humanize1024 }}B left"
          action: "Make room or enlarge the volume. Below 256 MiB, the node no longer keeps its copies of guilds up to date."
      - alert: ApoloGuildCopiesSuspended
        expr: apolo_guild_copies_given_up == 1
        for: 1m
        labels: { severity: page }
        annotations:
          summary: "{{ $labels.instance }} does not keep its copies of guilds up to date, so a bot that starts gets outdated guilds"
          action: "Its disk is nearly full or can't be written; its log says which. Make room or enlarge the volume."
      - alert: ApoloGuildCopiesIncomplete
        expr: apolo_guild_copies_lacking > 0
        for: 30m
        labels: { severity: ticket }
        annotations:
          summary: "{{ $value }} shards on {{ $labels.instance }} have no complete copy of their guilds, so a bot that starts misses some"
          action: "Run `apolo status` to see which shards. They wait for a survey, which needs more than half of the day's identifies to be left."
      - alert: ApoloGuildFilesDamaged
        expr: sum by (job, namespace, instance) (increase(apolo_guild_files_damaged_total[1h])) > 0
        labels: { severity: ticket }
        annotations:
          summary: "{{ $labels.instance }} has found damaged files of guilds"
          action: "The node repairs them by itself. Unless its machine has lost power, check the disk, which also holds the node's other data."
      - alert: ApoloDiskSlow
        expr: histogram_quantile(0.99, sum by (job, namespace, instance, le) (rate(apolo_store_commit_seconds_bucket[5m]))) > 0.1 or max by (job, namespace, instance) (apolo_store_write_under_way_seconds) > 5
        for: 1m
        labels: { severity: ticket }
        annotations:
          summary: "the disk of {{ $labels.instance }} takes {{ $value | humanizeDuration }} to make a write durable"
          action: "Leases are renewed without it, but failovers and READYs wait for it. Give the data directory a disk of its own."
      - alert: ApoloClockWrong
        expr: max by (job, namespace, peer) (abs(apolo_clock_ahead_seconds)) > 0
        for: 5m
        labels: { severity: ticket }
        annotations:
          summary: "the clock of {{ $labels.peer }} is wrong by {{ $value | humanizeDuration }}"
          action: "Run an NTP client on its machine. With a clock that is more than a few hours off, a node can't connect to the others."
      - alert: ApoloCertificateEnds
        expr: apolo_certificate_valid_seconds < 6 * 3600
        for: 10m
        labels: { severity: ticket }
        annotations:
          summary: "the certificate of {{ $labels.instance }} expires in {{ $value | humanizeDuration }}, and was not renewed"
          action: "Check that the node can reach a member that has ca.key. Its log says why the renewal failed."

  - name: apolo-bot
    rules:
      - alert: ApoloHalted
        expr: max by (job, namespace) (apolo_halted) == 1
        labels: { severity: page }
        annotations:
          summary: "Discord closed a shard with a fatal code, so no shard identifies any more"
          action: "Run `apolo status`: it says which code it was, and what to fix. Then run `apolo unhalt`."
      - alert: ApoloNotReady
        expr: apolo_ready == 0
        for: 2m
        labels: { severity: ticket }
        annotations:
          summary: "{{ $labels.instance }} is not ready"
          action: "Run `apolo status` on that node, or `curl {{ $labels.instance }}/ready`: the condition that fails says why."
      - alert: ApoloNoNodeReady
        expr: max by (job, namespace) (apolo_ready) == 0 unless max by (job, namespace) (apolo_halted) == 1
        for: 5m
        labels: { severity: page }
        annotations:
          summary: "no node is ready"
          action: "Run `apolo status` on each node: the condition that fails says why. After a first start or --new-sessions, only max_concurrency shards may identify every 5 s."
      - alert: ApoloIdentifiesLow
        expr: min by (job, namespace) (apolo_identifies_remaining) < 0.1 * max by (job, namespace) (apolo_identifies_limit)
        labels: { severity: page }
        annotations:
          summary: "only {{ $value }} of today's identifies are left"
          action: "Do not restart what is not broken: apolo keeps a reserve, and waits for the next day. Run `apolo shards` to find shards that identify again and again."
      - alert: ApoloTooFewShards
        expr: max by (job, namespace) (apolo_shards_recommended) > max by (job, namespace) (apolo_shards_total) unless max by (job, namespace) (apolo_reshard_blocked) == 0
        for: 1h
        labels: { severity: ticket }
        annotations:
          summary: "Discord recommends {{ $value }} shards, which is more than the bot has"
          action: "Run `apolo reshard` to see the fullest shard, and `apolo reshard {{ $value }}` to change the number while the bot runs. Discord closes a shard that has more than 2,500 guilds. See docs/resharding.md."
      - alert: ApoloSessionsLost
        expr: sum by (job, namespace) (increase(apolo_sessions_lost_total[10m])) > 0
        labels: { severity: ticket }
        annotations:
          summary: "Discord dropped {{ $value | humanize }} sessions, so events may be missing"
          action: "The bot was told which (`SessionLost`). Check whether handlers were behind (`apolo_checkpoint_behind_max_events`), or shards had no connection for minutes."
      - alert: ApoloHandlersBehind
        expr: apolo_checkpoint_behind_max_events > 2000
        for: 2m
        labels: { severity: ticket }
        annotations:
          summary: "a shard on {{ $labels.instance }} waits for the handlers of {{ $value }} events"
          action: "A handler hangs, or is slower than events arrive. Fix it: the shard stops delivering, and in the end Discord drops its session."
      - alert: ApoloHandlersFail
        expr: sum by (job, namespace) (rate(apolo_handler_failures_total[5m])) / sum by (job, namespace) (rate(apolo_events_total[5m])) > 0.01
        for: 5m
        labels: { severity: ticket }
        annotations:
          summary: "{{ $value | humanizePercentage }} of all handlers fail"
          action: "The log has each failure with its shard and sequence number. These events are not delivered again."
      - alert: ApoloConsumerMissing
        expr: apolo_consumer_group_consumers{group!="(others)"} == 0
        for: 1m
        labels: { severity: page }
        annotations:
          summary: "events on {{ $labels.instance }} wait for a consumer of group {{ $labels.group }}"
          action: "Start the bot's process; its log says why it ended. If the group is no longer needed, restart the node without it in --wait-for."
      - alert: ApoloConsumerHangs
        expr: apolo_consumer_oldest_unacknowledged_seconds{group!="(others)"} > 60
        labels: { severity: ticket }
        annotations:
          summary: "a consumer of group {{ $labels.group }} has not acknowledged an event for {{ $value | humanizeDuration }}"
          action: "A handler hangs, or does not acknowledge its event. This blocks the guild, and later the shard. Restart the consumer."
      - alert: ApoloBotShardWithoutProcess
        # A node without a lease may not know that the bot shard has a process again.
        expr: max by (job, namespace, bot_shard) (apolo_bot_shard_connected and on (job, namespace, instance) apolo_lease_holds == 1) == 0
        for: 1m
        labels: { severity: page }
        annotations:
          summary: "bot shard {{ $labels.bot_shard }} has no connected process"
          action: "Start the bot's process; its log says why it ended. `apolo status` shows each bot shard, and the processes that wait."
      - alert: ApoloBotCrashes
        # increase() extrapolates, and would make more than five of five crashes.
        expr: sum by (job, namespace) (apolo_bot_crashes_total - min_over_time(apolo_bot_crashes_total[5m])) > 5
        labels: { severity: page }
        annotations:
          summary: "the bot has crashed {{ $value }} times in 5 minutes"
          action: "Run `apolo status` to see which copies, and `apolo logs` to see why. After a release, go back with `apolo ship --rollback`."
      - alert: ApoloBotEventsDropped
        # A new process finds superseded changes in its guilds, so it misses nothing.
        expr: sum by (job, namespace, reason) (increase(apolo_backlog_events_dropped_total{reason!="superseded"}[10m])) > 0
        labels: { severity: ticket }
        annotations:
          summary: "events were dropped before the bot got them, for the reason `{{ $labels.reason }}`"
          action: "Run `apolo status` to see which bot shards. Their processes were away or too slow; a larger --backlog-size bridges a longer time."
      - alert: ApoloBotBehind
        expr: max by (job, namespace) (apolo_backlog_oldest_seconds) > 60
        for: 1m
        labels: { severity: ticket }
        annotations:
          summary: "an event has waited for the bot for {{ $value | humanizeDuration }}"
          action: "Run `apolo status` to see which bot shards. Their processes are missing, hang, or are slower than events arrive."
      - alert: ApoloGatewayBypassed
        expr: apolo_backlog_bypassed == 1
        for: 1m
        labels: { severity: page }
        annotations:
          summary: "the events of {{ $labels.instance }} don't reach the bot's processes on the gateway"
          action: "Stop the processes that are connected to this node's --bot-addr in the group `bot`."
      - alert: ApoloRestNearBan
        expr: max by (job, namespace) (apolo_rest_invalid_answers) >= 5000
        labels: { severity: page }
        annotations:
          summary: "Discord has answered {{ $value }} REST requests with 401, 403 or 429 in ten minutes, and bans at 10,000"
          action: "Run `apolo rest`: the routes that cause them come first. Fix the bot's permissions, or the code that repeats these requests."
      - alert: ApoloRestBanned
        expr: apolo_rest_banned == 1
        labels: { severity: page }
        annotations:
          summary: "Discord has banned the address of {{ $labels.instance }} from its REST API"
          action: "The ban ends by itself, usually after an hour. Run `apolo rest`, and look for programs at this address that call Discord directly."
      - alert: ApoloRestRefused
        expr: sum by (job, namespace, reason) (rate(apolo_rest_refused_total{reason!="stopping"}[5m])) > 0.1
        for: 10m
        labels: { severity: ticket }
        annotations:
          summary: "the nodes keep refusing REST requests, for the reason `{{ $labels.reason }}`"
          action: "Run `apolo rest` to see the routes. The bot sends more than Discord allows: send less, or ask Discord for a higher limit."
      - alert: ApoloKvFull
        expr: max by (job, namespace) (apolo_kv_bytes) / max by (job, namespace) (apolo_kv_limit_bytes) > 0.9
        for: 10m
        labels: { severity: ticket }
        annotations:
          summary: "the key-value data has reached {{ $value | humanizePercentage }} of its limit"
          action: "Run `apolo kv list` to see the keys. Delete some, or give them a time to live. At the limit, writes are refused."
      - alert: ApoloJobsFull
        expr: max by (job, namespace) (apolo_jobs_bytes) / max by (job, namespace) (apolo_jobs_limit_bytes) > 0.8
        for: 1m
        labels: { severity: ticket }
        annotations:
          summary: "the job queue has reached {{ $value | humanizePercentage }} of its limit"
          action: "Run `apolo jobs`: the note says why a queue's jobs do not start. Otherwise, add workers. At the limit, no more jobs can be added."
      - alert: ApoloJobsFail
        # The queue may be new, so that there was no number of failed jobs before.
        expr: >-
          max by (job, namespace, queue) (apolo_jobs{state="failed"})
          - (max by (job, namespace, queue) (apolo_jobs{state="failed"} offset 10m) or 0 * max by (job, namespace, queue) (apolo_jobs{state="failed"}))
          > 0
        labels: { severity: ticket }
        annotations:
          summary: "queue {{ $labels.queue }} has {{ $value }} more failed jobs than 10 minutes ago"
          action: "Run `apolo jobs list --state failed` to see why. After a fix, `apolo jobs retry --all-failed {{ $labels.queue }}` runs them again."
      - alert: ApoloJobsWait
        expr: max by (job, namespace, queue) (apolo_jobs_oldest_waiting_seconds) > 600
        for: 1m
        labels: { severity: ticket }
        annotations:
          summary: "a job of queue {{ $labels.queue }} has waited for {{ $value | humanizeDuration }}"
          action: "Run `apolo jobs`: the note says whether the queue is paused, limited or without workers. Otherwise, add workers."
      - alert: ApoloMessagesSlow
        expr: histogram_quantile(0.95, sum by (job, namespace, le) (rate(apolo_ipc_request_seconds_bucket[5m]))) > 0.05
        for: 5m
        labels: { severity: ticket }
        annotations:
          summary: "5 % of the requests between shards take longer than {{ $value | humanizeDuration }}"
          action: "Look for slow handlers and busy processors on the receiving nodes. `apolo_ipc_requests_total` counts errors by outcome."
