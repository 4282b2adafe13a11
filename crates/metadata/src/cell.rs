//! Shares the latest metadata image between threads. Reads are lock-free, and waiting for a change works with
//! any async runtime.

use std::{
    future::poll_fn,
    sync::{
        Arc, Mutex, PoisonError,
        atomic::{AtomicU64, Ordering},
    },
    task::{Poll, Waker},
};

use arc_swap::{ArcSwap, Guard};

use crate::Image;

/// Holds the newest image. One writer publishes; any thread can read.
#[derive(Debug)]
pub struct ImageCell {
    image: ArcSwap<Image>,
    version: AtomicU64,
    waiting: Mutex<Vec<Waker>>,
}

impl Default for ImageCell {
    fn default() -> Self {
        Self::new(Arc::new(Image::new()))
    }
}

impl ImageCell {
    /// Returns a cell with this image.
    pub fn new(image: Arc<Image>) -> Self {
        Self { image: ArcSwap::new(image), version: AtomicU64::new(1), waiting: Mutex::new(Vec::new()) }
    }

    /// Returns the newest image as an owned `Arc`, which may be held for long, for example across an
    /// `.await`.
    pub fn get(&self) -> Arc<Image> {
        self.image.load_full()
    }

    /// Borrows the newest image. This is cheaper than [`get`](Self::get), but the guard should be held only
    /// briefly.
    pub fn load(&self) -> Guard<Arc<Image>> {
        self.image.load()
    }

    /// Replaces the image and wakes all waiting subscribers.
    pub fn publish(&self, image: Arc<Image>) {
        self.image.store(image);
        self.version.fetch_add(1, Ordering::Release);
        let waiting = std::mem::take(&mut *self.waiting.lock().unwrap_or_else(PoisonError::into_inner));
        for waker in waiting {
            waker.wake();
        }
    }

    /// Returns a subscriber that waits for images newer than the current one.
    pub fn watch(self: &Arc<Self>) -> ImageWatch {
        ImageWatch { seen: self.version.load(Ordering::Acquire), cell: Arc::clone(self) }
    }

    /// Registers a waker for the next publication, unless it is registered already.
    fn register(&self, waker: &Waker) {
        let mut waiting = self.waiting.lock().unwrap_or_else(PoisonError::into_inner);
        if !waiting.iter().any(|known| known.will_wake(waker)) {
            waiting.push(waker.clone());
        }
    }
}

/// A subscriber of an [`ImageCell`]. A clone has seen the same images as the original.
#[derive(Clone, Debug)]
pub struct ImageWatch {
    cell: Arc<ImageCell>,
    seen: u64,
}

impl ImageWatch {
    /// Returns the newest image, without marking it as seen.
    pub fn get(&self) -> Arc<Image> {
        self.cell.get()
    }

    /// Waits for an image that this subscriber has not seen, and returns it. If several were published
    /// meanwhile, returns only the newest. The future can be dropped without losing a change.
    pub async fn changed(&mut self) -> Arc<Image> {
        poll_fn(|cx| {
            let newest = self.cell.version.load(Ordering::Acquire);
            if newest == self.seen {
                self.cell.register(cx.waker());
            }
            // An image may have been published before the waker was registered, so check again.
            let newest = self.cell.version.load(Ordering::Acquire);
            if newest == self.seen {
                return Poll::Pending;
            }
            self.seen = newest;
            Poll::Ready(self.cell.get())
        })
        .await
    }

    /// Waits until `enough` accepts the newest image, and returns that image. Checks the current image first.
    pub async fn until(&mut self, mut enough: impl FnMut(&Image) -> bool) -> Arc<Image> {
        loop {
            // Mark the version as seen before reading the image, so that an image published in between is not
            // missed.
            self.seen = self.cell.version.load(Ordering::Acquire);
            let image = self.cell.get();
            if enough(&image) {
                return image;
            }
            self.changed().await;
        }
    }
}

#[cfg(test)]
mod tests {
    use std::{future::Future, pin::pin, task::Context};

    use super::*;

    #[test]
    fn returns_each_newest_image_once() {
        let cell = Arc::new(ImageCell::default());
        let mut watch = cell.watch();
        let mut cx = Context::from_waker(Waker::noop());
        assert!(pin!(watch.changed()).poll(&mut cx).is_pending());
        let newer = Arc::new(Image { next_producer_id: 1000, ..Image::new() });
        cell.publish(Arc::clone(&newer));
        cell.publish(newer);
        let Poll::Ready(image) = pin!(watch.changed()).poll(&mut cx) else { panic!("published") };
        assert_eq!(image.next_producer_id, 1000);
        assert!(pin!(watch.changed()).poll(&mut cx).is_pending());
        assert!(pin!(watch.until(|image| image.next_producer_id == 1000)).poll(&mut cx).is_ready());
        assert!(pin!(watch.until(|image| image.next_producer_id == 1)).poll(&mut cx).is_pending());
    }
}
