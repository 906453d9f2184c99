//! Lists the current values of a topic: the messages that no other one replaces, in their partition or in another.

use std::ops::Range;

use hcube_api::Problem;
use hcube_api::cursor::Cursor;
use hcube_api::keys::{INDEXING, KeysPage, KeysQuery, has_reason};
use hcube_api::messages::Message;
use hcube_protocol::request::StartPosition;

use super::read::SCAN;
use super::search::KeySearch;
use crate::service::limits::blocking::run_blocking;

/// Bytes that are read for one page.
const PAGE_BYTES: usize = 4 << 20;
/// In a cursor, this bit marks a partition that was listed up to its end. The other bits have that end, or are all set.
const FINISHED: u64 = 1 << 63;

struct Listing<'l> {
    search: &'l KeySearch<'l>,
    query: &'l KeysQuery,
    /// Of each partition, if keys may be in several ones.
    offsets: Vec<Range<u64>>,
    cursor: Cursor,
    page: KeysPage,
    bytes: usize,
}

pub(super) async fn page(search: &KeySearch<'_>, query: &KeysQuery) -> Result<KeysPage, Problem> {
    let cursor = query.from.clone().unwrap_or_else(|| Cursor::new(search.reader.topic.id));
    let offsets = if search.layout.may_have_strays { search.all_offsets().await? } else { Vec::new() };
    let mut listing = Listing { search, query, offsets, cursor, page: KeysPage::default(), bytes: 0 };
    while let Some(partition) = listing.next_partition() {
        match listing.list(partition).await {
            Ok(true) => search.release(),
            Err(problem) if listing.bytes == 0 || !has_reason(&problem, INDEXING) => return Err(problem),
            _ => {
                listing.page.next = Some(listing.cursor);
                break;
            }
        }
    }
    Ok(listing.page)
}

impl Listing<'_> {
    /// Returns false if the page is full before the end of the partition.
    async fn list(&mut self, partition: u16) -> Result<bool, Problem> {
        let search = self.search;
        let mut from = self.cursor.get(partition).unwrap_or(0);
        let mut offsets = match self.offsets.get(usize::from(partition)) {
            Some(offsets) => offsets.clone(),
            None => search.offsets(partition).await?,
        };
        while from < offsets.end {
            let room = self.query.limit as usize - self.page.messages.len();
            if self.bytes >= PAGE_BYTES || room == 0 {
                return Ok(false);
            }
            let chunk = search.reader.read(partition, StartPosition::Offset(from), SCAN).await?;
            from = chunk.next_offset().unwrap_or(chunk.high_watermark.max(offsets.end));
            offsets.end = offsets.end.max(if chunk.first_hole().is_some() {
                chunk.high_watermark
            } else {
                from.min(chunk.high_watermark)
            });
            let bytes = chunk.bytes();
            let mut messages = run_blocking(bytes, move || chunk.messages()).await?;
            messages.retain(|message| {
                !message.record.has_null_value() && self.query.matches(message.record.key.as_deref())
            });
            let mut messages = self.last_of_keys(messages, &mut offsets, room + 1).await?;
            from = messages.get(room).map_or(from, |message| message.offset);
            messages.truncate(room);
            self.add_newest(messages).await?;
            self.bytes += bytes;
            self.cursor.set(partition, from);
        }
        self.cursor.set(partition, if search.layout.may_have_strays { FINISHED | from } else { u64::MAX });
        Ok(true)
    }

    /// The first `count` messages that are the last ones of their keys in their partition.
    async fn last_of_keys(
        &self,
        messages: Vec<Message>,
        offsets: &mut Range<u64>,
        count: usize,
    ) -> Result<Vec<Message>, Problem> {
        let mut indexes = [None, None];
        let mut last = Vec::new();
        for message in messages {
            let (digest, home) = self.search.locate(&message);
            let is_stray = home != message.partition;
            let index = match &mut indexes[usize::from(is_stray)] {
                Some(index) => index,
                unused => unused.insert(self.search.index(message.partition, is_stray, offsets).await?),
            };
            if index.get(digest)?.is_some_and(|record| record.offset == message.offset) {
                last.push(message);
            }
            if last.len() == count {
                break;
            }
        }
        for index in indexes.iter().flatten() {
            // A key that has changed meanwhile is listed at its new place.
            offsets.end = offsets.end.max(index.next()?);
        }
        Ok(last)
    }

    /// Adds the messages that no other partition replaces.
    async fn add_newest(&mut self, messages: Vec<Message>) -> Result<(), Problem> {
        let rivals = self.search.rivals(&messages, &self.offsets).await?;
        for (message, rival) in messages.into_iter().zip(rivals) {
            let Some(rival) = rival.filter(|rival| rival.replaces(&message)) else {
                self.page.messages.push(message);
                continue;
            };
            // The rival may have arrived during the list, which must still reach it.
            let offsets = &mut self.offsets[usize::from(rival.partition)];
            offsets.end = offsets.end.max(rival.offset + 1);
            match self.cursor.get(rival.partition) {
                Some(u64::MAX) => self.cursor.set(rival.partition, 0),
                Some(next) if next & !FINISHED <= rival.offset => {
                    self.cursor.set(rival.partition, next & !FINISHED)
                }
                _ => {}
            }
        }
        Ok(())
    }

    fn next_partition(&self) -> Option<u16> {
        (0..self.search.layout.partitions)
            .find(|partition| self.cursor.get(*partition).unwrap_or(0) < FINISHED)
    }
}
