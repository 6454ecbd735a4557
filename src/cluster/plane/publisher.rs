//! Chooses the next image for the shards. They apply one image at a time, and skip intermediate ones.

use std::sync::Arc;

use crate::image::MetadataImage;
use crate::records::MetadataRecord;

#[derive(Debug)]
pub(super) struct Publisher {
    published: Arc<MetadataImage>,
    in_flight: Option<Arc<MetadataImage>>,
}

impl Publisher {
    pub fn new(published: Arc<MetadataImage>) -> Self {
        Self {
            published,
            in_flight: None,
        }
    }

    /// The image that all shards have.
    pub fn published(&self) -> &MetadataImage {
        &self.published
    }

    pub fn confirm(&mut self) {
        if let Some(image) = self.in_flight.take() {
            self.published = image;
        }
    }

    pub fn poll(&mut self, newest: &Arc<MetadataImage>) -> Option<Arc<MetadataImage>> {
        if self.in_flight.is_some() || newest.version() <= self.published.version() {
            return None;
        }
        // Folders are named after topics, so every core must remove a deleted topic before any core opens a new topic
        // of the same name. The intermediate image's version stays below the newest, since each reuse took a deletion
        // and a creation.
        let reused: Vec<MetadataRecord> = self
            .published
            .topics_gone_in(newest)
            .filter(|topic| newest.topic(&topic.name).is_some())
            .map(|topic| MetadataRecord::TopicDeleted { id: topic.id })
            .collect();
        self.in_flight = Some(if reused.is_empty() {
            Arc::clone(newest)
        } else {
            Arc::new(
                self.published
                    .with(&reused)
                    .expect("the image has its own topics"),
            )
        });
        self.in_flight.clone()
    }
}
