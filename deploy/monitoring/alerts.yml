# Alerts for Prometheus. Add this file to `rule_files`.
groups:
  - name: ottla
    rules:
      - alert: BrokerDown
        expr: up{job="ottla"} == 0
        for: 1m
        annotations:
          summary: "{{ $labels.instance }} does not respond"
      # BrokerDown does not fire for a quick restart.
      - alert: BrokerRestartsOften
        expr: changes(process_start_time_seconds{job="ottla"}[1h]) >= 3
        annotations:
          summary: "{{ $labels.instance }} has restarted {{ $value }} times within an hour. Look for a panic or a fatal error in its log"
      - alert: PeerUnreachable
        expr: ottla_peer_unreachable == 1
        for: 2m
        annotations:
          summary: "{{ $labels.instance }} cannot reach {{ $labels.role }} {{ $labels.peer }} at {{ $labels.address }}. Its log has the cause"
      # Only controllers have the metric, so the job must scrape them. The sum is 0 if none of them responds.
      - alert: NoActiveController
        expr: sum by (job) (kafka_controller_kafkacontroller_activecontrollercount or 0 * up{job="ottla"}) != 1
        for: 1m
        annotations:
          summary: "There are {{ $value }} active controllers instead of one. Partitions on failed brokers get no new leaders, and writes to them fail. Start the missing controllers"
      # The brokers' metric also counts dead leaders while no controller is active. `min` ignores an isolated broker, which counts too many.
      - alert: OfflinePartitions
        expr: min by (job) (ottla_offline_partitions) > 0 or max by (job) (kafka_controller_kafkacontroller_offlinepartitionscount) > 0
        for: 1m
        annotations:
          summary: "{{ $value }} partitions have no running leader, so clients cannot use them"
          description: >-
            Start the brokers of their replicas. If a broker or its disk is permanently lost, the partitions stay offline until you act.
            `ottla cluster status` shows where the available logs end, and which records they lack.
            `ottla kafka-leader-election --bootstrap-server HOST:PORT --election-type unclean --all-topic-partitions`
            elects the best running replica, and discards the records that it lacks.
      - alert: PartitionsBelowMinInSyncReplicas
        expr: kafka_server_replicamanager_underminisrpartitioncount > 0
        for: 1m
        annotations:
          summary: "{{ $labels.instance }} cannot accept writes with acks=all to {{ $value }} partitions"
      - alert: UnderReplicatedPartitions
        expr: kafka_server_replicamanager_underreplicatedpartitions > 0
        for: 5m
        annotations:
          summary: "{{ $value }} partitions of {{ $labels.instance }} have replicas that are not in sync"
      - alert: LogDirectoryFailed
        expr: kafka_log_logmanager_offlinelogdirectorycount > 0
        annotations:
          summary: "{{ $value }} log directories of {{ $labels.instance }} have failed"
      - alert: LogDirectoryFull
        expr: ottla_log_dir_full == 1
        annotations:
          summary: "{{ $labels.instance }} refuses writes, because {{ $labels.logDirectory }} is full. Delete records or topics"
      - alert: LogDirectoryAlmostFull
        expr: ottla_log_dir_free_bytes / ottla_log_dir_size_bytes < 0.1
        for: 5m
        annotations:
          summary: "Only {{ $value | humanizePercentage }} of {{ $labels.logDirectory }} on {{ $labels.instance }} is free"
      - alert: LogDirectoryIsSlow
        expr: sum without (call) (rate(ottla_log_dir_slow_call_seconds_total[5m])) > 0.25
        for: 10m
        annotations:
          summary: "Requests wait for the disk of {{ $labels.logDirectory }} on {{ $labels.instance }}. Check its load and its limits"
      - alert: LogDirectoryHangs
        expr: ottla_log_dir_hung == 1
        annotations:
          summary: "The disk of {{ $labels.logDirectory }} on {{ $labels.instance }} does not respond"
      # The second half covers corruption that a broker finds before the first scrape.
      - alert: CorruptionFound
        expr: increase(ottla_log_dir_corruption_found_total[1h]) > 0 or ottla_log_dir_corruption_found_total > 0 and on (job, instance) time() - process_start_time_seconds < 3600
        annotations:
          summary: "{{ $labels.instance }} has found corrupt records in {{ $labels.logDirectory }}. Check the disk"
      - alert: CorruptionNotRepaired
        expr: ottla_replicas_corrupt > 0
        for: 10m
        annotations:
          summary: "{{ $value }} replicas on {{ $labels.instance }} are still corrupt. The broker's log names the offsets and the remedy"
      - alert: ReplicasHaveLostRecords
        expr: ottla_replica_losses_total > 0 and time() - process_start_time_seconds < 3600
        annotations:
          summary: "{{ $value }} replicas on {{ $labels.instance }} had lost records when it started. Check the disk"
          description: >-
            They stay out of the ISR until they have resynced from another replica, which needs free space for a second copy of each log.
            A partition without a healthy replica may stay offline until you act. The broker's log names the missing offsets and the remedy.
      - alert: RevocationListExpires
        expr: ottla_ssl_crl_remaining_seconds < 21600
        annotations:
          summary: "A revocation list of {{ $labels.instance }} expires within six hours, or has expired. Its CA's clients are refused then"
      - alert: RevocationListUnusable
        expr: ottla_ssl_crl_unusable > 0
        for: 1m
        annotations:
          summary: "{{ $labels.instance }} keeps old revocation lists, because a new file is unusable. Its log names the file"
      - alert: BackupIsOld
        expr: increase(ottla_backup_errors_total[5m]) > 0 or time() - (ottla_backup_timestamp_seconds > 0) > 900
        for: 10m
        annotations:
          summary: "{{ $labels.instance }} does not back up metadata and offsets, so a restore would get old ones. Its log names the cause"
      - alert: BackupObjectsCorrupt
        expr: increase(ottla_backup_corrupt_objects_total[5m]) > 0
        annotations:
          summary: "{{ $labels.instance }} has read corrupt objects of the backup, and writes them again. Check the object storage"
      - alert: CompactedBackupIsOld
        expr: increase(ottla_backup_compacted_errors_total[5m]) > 0 or time() - (ottla_backup_compacted_timestamp_seconds > 0) > 900
        for: 10m
        annotations:
          summary: "{{ $labels.instance }} is behind with the backup of compacted topics, so a restore would get old records. Check its log, and its connection to the object storage"
      - alert: ConsumerGroupLags
        expr: max by (job, consumergroup) (ottla_group_lag) > 100000
        for: 10m
        annotations:
          summary: "Group {{ $labels.consumergroup }} has a lag of {{ $value }} records"
      - alert: GroupStaysRebalancing
        expr: max by (job, consumergroup) (ottla_group_rebalancing) == 1
        for: 10m
        annotations:
          summary: "Group {{ $labels.consumergroup }} does not become stable. A member may hang, or topics of a Streams group are missing"
      - alert: DeadLettersNotWritten
        expr: increase(kafka_server_sharegroupmetrics_deadletterqueuefailedproducerequests_total[2m]) > 0
        for: 5m
        annotations:
          summary: "{{ $labels.instance }} cannot write dead letters, so their share group can stop. Its log names the topic and the remedy"
      - alert: ShareRecordStaysOpen
        expr: max by (job, group, topic) (ottla_share_oldest_open_record_age_seconds) > 3600
        for: 10m
        annotations:
          summary: "Share group {{ $labels.group }} has not finished a record of {{ $labels.topic }} that is {{ $value | humanizeDuration }} old"
      - alert: SharePartitionStalls
        expr: sum by (job, group, topic) (ottla_share_stalled_partitions) > 0
        for: 10m
        annotations:
          summary: "Share group {{ $labels.group }} gets no new records from {{ $value }} partitions of {{ $labels.topic }}. `ottla cluster status` names the cause"
      - alert: RemoteUploadLags
        expr: ottla_remote_upload_lag_seconds{topic=""} > 900
        annotations:
          summary: "Uploads from {{ $labels.instance }} to the bucket have lagged for {{ $value | humanizeDuration }}. Its disks may fill up"
      - alert: RemoteStorageFails
        expr: increase(kafka_server_brokertopicmetrics_remotecopyerrors_total{topic=""}[3m]) > 0 or increase(kafka_server_brokertopicmetrics_remotefetcherrors_total{topic=""}[3m]) > 0 or increase(kafka_server_brokertopicmetrics_remotedeleteerrors_total{topic=""}[3m]) > 0
        for: 5m
        annotations:
          summary: "{{ $labels.instance }} cannot upload, read or delete remote segments. Its log names the object and the remedy"
      - alert: RemoteObjectsCorrupt
        expr: increase(ottla_remote_corrupt_objects_total[10m]) > 0
        annotations:
          summary: "{{ $labels.instance }} has found missing or corrupt objects in the bucket. Its log names them"
      - alert: RemoteRecordsOrphaned
        expr: ottla_remote_orphaned_topics > 0
        for: 5m
        annotations:
          summary: "{{ $labels.instance }} keeps objects of {{ $value }} missing or untiered topics. Its log has the remedy"
      - alert: RemoteSegmentsMissing
        expr: ottla_remote_missing_segments > 0
        annotations:
          summary: "The bucket lacks {{ $value }} segments that {{ $labels.instance }} needs. Its log names the offsets"
      - alert: RemoteLeadersPending
        expr: ottla_remote_pending_leaders > 0
        for: 1m
        annotations:
          summary: "{{ $value }} partitions on {{ $labels.instance }} are offline until their pending leaders have compared their logs with remote storage. Its log has the reason"
      - alert: BucketIsNotOwned
        expr: ottla_remote_not_owner > 0
        for: 2m
        annotations:
          summary: "{{ $labels.instance }} does not own its bucket, so it uploads nothing and its disks fill up. Its log names the remedy"
      - alert: RemoteDeletionsSuspended
        expr: ottla_remote_deletions_suspended > 0
        for: 2m
        annotations:
          summary: "{{ $labels.instance }} has suspended the deletion of objects, because a clone is running or the metadata was rolled back. Its log names the remedy"
      - alert: RemoteSegmentsUnverified
        expr: ottla_remote_unverified_partitions > 0
        for: 10m
        annotations:
          summary: "{{ $labels.instance }} keeps local segments, because it cannot verify the remote segments. Its log names the remedy"
      - alert: RemoteSegmentsUnknown
        expr: ottla_remote_unready_partitions > 0
        for: 5m
        annotations:
          summary: "{{ $labels.instance }} cannot read __remote_log_metadata, so {{ $value }} tiered replicas wait"
      - alert: BrokerIsIsolated
        expr: ottla_broker_self_fenced == 1
        for: 1m
        annotations:
          summary: "{{ $labels.instance }} is isolated from its cluster and has fenced itself, so it serves no clients. Check its network"
      - alert: BalancerIsStuck
        expr: ottla_balancer_stuck == 1
        for: 30m
        annotations:
          summary: "The balancer on {{ $labels.instance }} has work that it cannot do. Its log names the cause"
      # New clients can wait from 75% on, because a broker keeps the other descriptors for its files.
      - alert: FileDescriptorsRunOut
        expr: process_open_fds{job="ottla"} / process_max_fds{job="ottla"} > 0.7
        for: 5m
        annotations:
          summary: "{{ $labels.instance }} uses {{ $value | humanizePercentage }} of its file descriptors"
      - alert: MemoryRunsOut
        expr: ottla_memory_used_bytes{pool=~"requests|client_state"} / ottla_memory_limit_bytes > 0.7
        for: 15m
        annotations:
          summary: "{{ $labels.instance }} uses {{ $value | humanizePercentage }} of its memory pool {{ $labels.pool }}. Give it more memory"
      - alert: ClockSkew
        expr: 10 < abs(ottla_clock_skew_seconds)
        for: 2m
        annotations:
          summary: "The clock of {{ $labels.instance }} differs from the other nodes by {{ $value | humanizeDuration }}. Check NTP"
      - alert: ClockUnconfirmed
        expr: ottla_clock_expiry_paused > 0
        for: 5m
        annotations:
          summary: "No other node has confirmed the clock of {{ $labels.instance }}, so nothing expires there. Start the other nodes"
      - alert: BrokerBusy
        expr: kafka_server_kafkarequesthandlerpool_requesthandleravgidle_percent < 0.1
        for: 10m
        annotations:
          summary: "The worker threads of {{ $labels.instance }} are hardly ever idle"
      - alert: SlowReadersClosed
        expr: increase(ottla_slow_readers_closed_total[10m]) > 0
        annotations:
          summary: "{{ $labels.instance }} was short of memory for responses, and closed clients that did not read. Its log names them"
      - alert: ConsoleLoginsFail
        expr: increase(ottla_console_failed_logins_total[10m]) >= 9
        annotations:
          summary: "Many logins to the console of {{ $labels.instance }} have failed. Its log names the addresses"
      - alert: SchemaRegistryUnavailable
        expr: ottla_schema_registry_loaded == 0 or increase(ottla_schema_registry_responses_total{status="5xx"}[2m]) > 0
        for: 5m
        annotations:
          summary: "The schema registry of {{ $labels.instance }} cannot read or write _schemas, or is too busy. Its responses name the cause"
      - alert: SchemaRegistryRefusesChanges
        expr: increase(ottla_schema_registry_refused_changes_total[10m]) > 0
        annotations:
          summary: "The schema registry of {{ $labels.instance }} refuses new schemas because of the cluster's state. Its log has the remedy"
      - alert: SchemaValidationUnavailable
        expr: increase(ottla_schema_validation_failed_waits_total[10m]) > 0
        annotations:
          summary: "{{ $labels.instance }} could not read new schemas to check records, so producers may have to wait. Its log has the cause"
      - alert: MirrorBehind
        # NaN differs from itself, and stands for an unknown lag.
        expr: ottla_mirror_lag_seconds > 60 or ottla_mirror_lag_seconds != ottla_mirror_lag_seconds
        for: 5m
        annotations:
          summary: "The mirror {{ $labels.mirror }} is behind in {{ $labels.topic }}, or cannot reach its source. See kafka-cluster-mirrors --describe"
      - alert: MirrorFailed
        expr: ottla_mirror_failed_partitions > 0 or ottla_mirror_errors > 0
        for: 5m
        annotations:
          summary: "The mirror {{ $labels.mirror }} cannot copy a partition, topic, group or ACL. kafka-cluster-mirrors --describe has the remedy"
      - alert: MirrorLeftRecordsBehind
        expr: ottla_mirror_left_behind_records > 0
        for: 1m
        annotations:
          summary: "The source of the mirror {{ $labels.mirror }} has records in {{ $labels.topic }} that this cluster lacks. Move its remaining producers"
