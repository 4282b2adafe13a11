# Alerts for Prometheus. Add this file to `rule_files`.
groups:
  - name: ottla
    rules:
      - alert: BrokerDown
        expr: up{job="ottla"} == 0
        for: 1m
        annotations:
          summary: "{{ $labels.instance }} does not answer"
      - alert: NoActiveController
        expr: sum by (job) (kafka_controller_kafkacontroller_activecontrollercount) != 1
        for: 1m
        annotations:
          summary: "There are {{ $value }} active controllers instead of one, so topics and settings cannot change"
      - alert: OfflinePartitions
        expr: max by (job) (kafka_controller_kafkacontroller_offlinepartitionscount) > 0
        for: 1m
        annotations:
          summary: "{{ $value }} partitions have no leader, so clients cannot use them"
      - alert: PartitionsBelowMinInSyncReplicas
        expr: kafka_server_replicamanager_underminisrpartitioncount > 0
        for: 1m
        annotations:
          summary: "{{ $labels.instance }} refuses writes with acks=all to {{ $value }} partitions"
      - alert: UnderReplicatedPartitions
        expr: kafka_server_replicamanager_underreplicatedpartitions > 0
        for: 5m
        annotations:
          summary: "{{ $value }} partitions of {{ $labels.instance }} have replicas that are not in sync"
      - alert: LogDirectoryFailed
        expr: kafka_log_logmanager_offlinelogdirectorycount > 0
        annotations:
          summary: "{{ $value }} log directories of {{ $labels.instance }} have failed"
      - alert: ReplicasHaveLostRecords
        expr: ottla_replica_losses_total > 0 and time() - process_start_time_seconds < 3600
        annotations:
          summary: "{{ $value }} replicas on {{ $labels.instance }} had lost records when it started. Check the disk"
      - alert: ConsumerGroupLags
        expr: sum by (job, consumergroup, topic) (kafka_consumergroup_lag) > 100000
        for: 10m
        annotations:
          summary: "Group {{ $labels.consumergroup }} has not read {{ $value }} records of {{ $labels.topic }}"
      - alert: FileDescriptorsRunOut
        expr: process_open_fds{job="ottla"} / process_max_fds{job="ottla"} > 0.9
        for: 5m
        annotations:
          summary: "{{ $labels.instance }} uses {{ $value | humanizePercentage }} of its file descriptors"
      - alert: BrokerBusy
        expr: kafka_server_kafkarequesthandlerpool_requesthandleravgidle_percent < 0.1
        for: 10m
        annotations:
          summary: "The worker threads of {{ $labels.instance }} are hardly ever idle"
