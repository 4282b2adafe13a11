//! Gets producer ids for this broker from the controller, in blocks.

use std::sync::atomic::{AtomicI32, Ordering};

use ottla_coordinator_manager::transactions::ProducerIds;
use ottla_membership::controller::ActiveController;
use ottla_service::spawn_job_on;
use ottla_types::ProducerId;

use crate::{Services, prelude::*};

/// Requests a new block of producer ids whenever the last one is used up.
pub(crate) struct ProducerIdBlocks {
    ids: Arc<ProducerIds>,
    controller: ActiveController,
    image: Arc<ImageCell>,
    node_id: NodeId,
    /// Epoch of the metadata log when the last block was requested.
    block_epoch: AtomicI32,
    /// Held while a block is requested, so that several clients cause only one request.
    allocation: tokio::sync::Mutex<()>,
}

impl ProducerIdBlocks {
    pub(crate) fn new(services: &Services) -> Arc<Self> {
        let blocks = Arc::new(Self {
            ids: services.producer_ids.clone(),
            controller: services.controllers.active.clone(),
            image: services.image.clone(),
            node_id: services.node_id,
            block_epoch: AtomicI32::default(),
            allocation: tokio::sync::Mutex::default(),
        });
        let runtime = tokio::runtime::Handle::current();
        let weak = Arc::downgrade(&blocks);
        blocks.ids.on_empty(move || {
            if let Some(blocks) = weak.upgrade() {
                spawn_job_on(&runtime, async move {
                    let _ = blocks.refill().await;
                });
            }
        });
        blocks
    }

    /// Drops a block of old ids once another controller is active, because Ottla may have replaced Kafka
    /// there while this broker kept running.
    pub(crate) fn drop_old_block(&self) {
        if self.ids.is_old() && self.block_epoch.load(Ordering::Relaxed) != self.image.load().position.epoch {
            self.ids.refill(0..0);
        }
    }

    /// Returns the next id. Waits for a new block if the last one is used up.
    pub(crate) async fn next(&self) -> Result<ProducerId, ErrorCode> {
        self.refill().await?;
        self.ids.take()
    }

    /// Requests a new block if the last one is used up.
    pub(crate) async fn refill(&self) -> Result<(), ErrorCode> {
        let _allocation = self.allocation.lock().await;
        if !self.ids.is_empty() {
            return Ok(());
        }
        self.block_epoch.store(self.image.load().position.epoch, Ordering::Relaxed);
        let epoch = self.image.load().broker(self.node_id).map(|broker| broker.epoch);
        // This broker is not registered yet. The client retries after this error.
        let epoch = epoch.ok_or(ErrorCode::COORDINATOR_LOAD_IN_PROGRESS)?;
        let request = AllocateProducerIdsRequest::default()
            .with_broker_id(BrokerId(self.node_id))
            .with_broker_epoch(epoch);
        let block = match self.controller.send(request).await {
            Ok(block) if block.error_code == 0 => block,
            Ok(_) | Err(_) => return Err(ErrorCode::COORDINATOR_LOAD_IN_PROGRESS),
        };
        let start = block.producer_id_start.0;
        self.ids.refill(start..start + i64::from(block.producer_id_len));
        Ok(())
    }
}
