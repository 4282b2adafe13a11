//! Removes the registration of a broker that is down and has no replicas.

use maud::html;
use ottla_diagnosis::{Diagnosis, SuggestedAction};
use ottla_gatherer::gather;
use ottla_types::NodeId;

use crate::{
    change::Change,
    request::{PageError, Reply, Request, Result},
};

pub(crate) async fn offer(request: &Request) -> Result<Reply> {
    let client = request.client();
    let id: NodeId = request.required("broker")?;
    let change = Change {
        title: format!("Unregister broker {id}"),
        action: "Unregister",
        fields: html! {
            p { "The cluster forgets the broker, which must be down and have no replicas. If it starts again, it registers anew." }
            p.hint { "A node that is also a voter stays in the quorum." }
        },
        command: request.command("cluster", &["drain", &id.to_string(), "--unregister"]),
        success_message: format!("Broker {id} is unregistered."),
        back: "/brokers".into(),
        ..Change::default()
    };
    let make = async {
        let (_, snapshot) = gather(client, ottla_gatherer::CLUSTER, None).await?;
        let findings = Diagnosis::of_service(&snapshot).cluster;
        if findings.iter().all(|it| it.action != Some(SuggestedAction::Unregister(id))) {
            let text =
                format!("Broker {id} is not known to be down and without replicas. Drain it, and stop it.");
            return Err(PageError::invalid(text));
        }
        Ok(client.unregister_broker(id).await?)
    };
    change.show_or_apply(request, make).await
}
