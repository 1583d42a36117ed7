//! One transactional id. It writes staged messages in transactions that end well within their time limit.

use std::time::{Duration, Instant};

use rdkafka::producer::{BaseRecord, Producer};
use tidemill::UserError;

use super::marks::{self, MarkReader, WriterProgressMark};
use super::producer::MessageProducer;
use super::staged::StagedMessage;
use super::{OutputConfig, RefusalPolicy};
use crate::client::{KafkaClientExt, REQUEST_TIME};

/// The time limit for fencing a writer, and for a commit.
const TRANSACTION_TIME: Duration = Duration::from_secs(60);

/// The bytes of a writer's first transaction. Even a subtask's share of a small quota commits them in time.
const FIRST_BYTES: usize = 128 * 1024;

/// The interval at which the bookmark moves on. It costs a request.
const BOOKMARK_INTERVAL: Duration = Duration::from_secs(10);

pub(super) struct Writer {
    sender: MessageProducer,
    pub(super) name: String,
    /// The newest committed mark that this writer knows of.
    pub(super) mark: WriterProgressMark,
    /// An offset in the topic of marks, at or before the newest mark, and when it was taken.
    pub(super) bookmark: Option<(i64, Instant)>,
    /// The bytes that the next transaction may take.
    budget: usize,
    /// The duration that transactions aim at.
    target: Duration,
    /// Whether a refused message may have left a gap in a partition's sequence numbers.
    has_gap: bool,
}

impl Writer {
    pub(super) fn take_over(output: &mut OutputConfig, name: &str) -> Result<Self, UserError> {
        let id = format!("{}{name}", output.id_prefix);
        let sender = output.connect(Some(&id))?;
        // Without a connection, librdkafka looks for the transactions' coordinator only after 500 ms.
        sender.client.find_topic(&output.topic)?;
        let taken = sender.client.init_transactions(TRANSACTION_TIME);
        taken.map_err(|error| sender.client.explain(&format!("take over transactional id {id}"), &error))?;
        let limit = output
            .brokers
            .number("transaction.timeout.ms")?
            .map_or(TRANSACTION_TIME, |ms| Duration::from_millis(ms as u64));
        Ok(Self {
            sender,
            name: name.to_owned(),
            mark: WriterProgressMark::default(),
            bookmark: None,
            budget: FIRST_BYTES,
            target: limit / 12,
            has_gap: false,
        })
    }

    pub(super) fn write(&mut self, output: &mut OutputConfig, staged: &[u8], number: u64) -> Result<(), UserError> {
        self.sender.client.serve();
        let bookmark = match self.bookmark.filter(|(_, at)| at.elapsed() < BOOKMARK_INTERVAL) {
            Some(recent) => Some(recent),
            // A new topic has no leader for a moment. An older bookmark only costs time.
            None => {
                match self.sender.client.client().fetch_watermarks(&output.marks_topic, marks::PARTITION, REQUEST_TIME)
                {
                    Ok((_, end)) => Some((end, Instant::now())),
                    Err(_) => self.bookmark,
                }
            }
        };
        let mut refusal = None;
        loop {
            let (done, started) = (self.mark.further, Instant::now());
            let (part, count) = self.next_part(staged.get(done..).unwrap_or_default(), &output.topic)?;
            let mark = match (done + part.len()).checked_sub(staged.len()) {
                Some(further) => WriterProgressMark { number, further },
                None => WriterProgressMark { further: done + part.len(), ..self.mark },
            };
            let is_known = refusal.is_some();
            let Err(error) = self.transact(output, part, mark, refusal.clone()) else {
                refusal = None;
                self.mark = mark;
                self.pace(part.len(), started.elapsed());
                if done + part.len() >= staged.len() {
                    break;
                }
                continue;
            };
            // Find the refused record by halving. A batch that is too large passes that way too.
            let reason = self.sender.take_refusal().filter(|_| !is_known && count > 0);
            // The gap fails that partition's next message. Aborting then begins new sequences.
            let had_gap = std::mem::replace(&mut self.has_gap, reason.is_some());
            if reason.is_none() && !(had_gap && self.sender.client.context().undelivered().take().is_some()) {
                return Err(error);
            }
            let aborted = self.sender.client.abort_transaction(TRANSACTION_TIME);
            aborted.map_err(|error| self.sender.client.explain("abort a refused transaction", &error))?;
            if reason.is_some() {
                self.budget = part.len() / 2;
                refusal = reason.filter(|_| count == 1);
            }
        }
        self.bookmark = bookmark;
        if staged.is_empty() && number == 0 {
            // Only a restore reads marks, and would be the first to lack the right.
            let start = bookmark.map_or(0, |(offset, _)| offset);
            MarkReader::connect(&output.brokers, &output.marks_topic, "read_uncommitted")?.read(
                &self.name,
                start,
                start + 1,
                0,
            )?;
        }
        Ok(())
    }

    /// Returns the first messages that fit the budget, at least one; and their number, or 2 for all that are left.
    fn next_part<'a>(&self, staged: &'a [u8], topic: &str) -> Result<(&'a [u8], usize), UserError> {
        let (mut rest, mut length, mut count) = (staged, 0, 0);
        while !rest.is_empty() {
            if count == 2 && staged.len() <= self.budget {
                return Ok((staged, count));
            }
            let message = StagedMessage::take(&mut rest, topic)?.length;
            if count > 0 && length + message > self.budget {
                break;
            }
            (length, count) = (length + message, count + 1);
        }
        Ok((&staged[..length], count))
    }

    /// Adapts the budget to a transaction's duration. A small transaction says little about the rate.
    ///
    /// A quota lets about 11 s worth of bytes pass at once, and then stalls the producer for the excess. The budget at
    /// most doubles, so the transaction that meets the quota is about as large as all before it, and stalls that long.
    fn pace(&mut self, bytes: usize, took: Duration) {
        let share = self.target.as_millis().saturating_mul(bytes as u128) / took.as_millis().max(1);
        let share = usize::try_from(share).unwrap_or(usize::MAX);
        self.budget = if took > self.target {
            share.max(FIRST_BYTES / 8)
        } else {
            self.budget.max(share.min(bytes.saturating_mul(2)))
        };
    }

    /// Commits messages with their mark. `refusal` tells why the brokers have refused the only message.
    fn transact(
        &self,
        output: &mut OutputConfig,
        staged: &[u8],
        mark: WriterProgressMark,
        mut refusal: Option<String>,
    ) -> Result<(), UserError> {
        let (sender, topic, mut skipped) = (&self.sender, output.topic.clone(), 0);
        let mut staged = staged;
        let failed = |error| sender.client.explain(&format!("commit to topic {topic:?}"), &error);
        sender.client.begin_transaction().map_err(failed)?;
        while !staged.is_empty() {
            skipped += i64::from(!output.send(sender, StagedMessage::take(&mut staged, &topic)?, refusal.take())?);
        }
        // Send the mark last. While it is uncommitted, restarting sinks must wait to read their marks.
        sender.flush()?;
        let record = BaseRecord::to(&output.marks_topic).partition(marks::PARTITION).key(self.name.as_bytes());
        sender.send(record.payload(mark.to_string().as_bytes()))?;
        sender.flush()?;
        sender.client.commit_transaction(TRANSACTION_TIME).map_err(failed)?;
        if let RefusalPolicy::Skip(counter) = &output.refused {
            counter
                .add_bad_records(skipped, &|| format!("topic {topic:?} refuses records, whose reasons are in the log"));
        }
        Ok(())
    }
}
