//! Settings of older Kafka versions, which have had no effect since Kafka 4 but are still found in many
//! configuration files.

/// Explains why a setting of an older Kafka version has no effect. Returns `None` for any other name.
pub fn removed(name: &str) -> Option<&'static str> {
    if name.starts_with("zookeeper.") {
        return Some("Kafka 4 has no ZooKeeper");
    }
    if name.starts_with("password.encoder.") {
        return Some("it protected passwords stored in ZooKeeper, which Kafka 4 does not have");
    }
    if name.starts_with("confluent.") {
        return Some("it belongs to Confluent's own broker");
    }
    Some(match name {
        "inter.broker.protocol.version" => "it was replaced by the cluster's metadata.version",
        "log.message.format.version" | "message.format.version" => "Kafka 4 has only one batch format",
        "log.message.downconversion.enable" | "message.downconversion.enable" => {
            "records are no longer converted to older formats since Kafka 4"
        }
        "log.message.timestamp.difference.max.ms" | "message.timestamp.difference.max.ms" => {
            "use log.message.timestamp.before.max.ms and log.message.timestamp.after.max.ms"
        }
        "control.plane.listener.name" => "use controller.listener.names",
        "controlled.shutdown.max.retries" | "controlled.shutdown.retry.backoff.ms" => {
            "controlled shutdown needs no retries since Kafka 4"
        }
        "leader.imbalance.per.broker.percentage" => {
            "leadership moves back to the preferred replica regardless of the imbalance"
        }
        "broker.id.generation.enable" | "reserved.broker.max.id" => "every node must set its node.id",
        "offsets.commit.required.acks" => "offset commits always wait for all in-sync replicas",
        "host.name" | "port" => "use listeners",
        "advertised.host.name" | "advertised.port" => "use advertised.listeners",
        "group.coordinator.new.enable" => "use group.coordinator.rebalance.protocols",
        "group.share.enable" => "share groups are enabled by the cluster feature share.version",
        _ => return None,
    })
}
