//! Records in their wire form.

use std::any::type_name;

use bytes::Bytes;

use super::{Batch, Data, Error, Timestamp};
use crate::codec::{self, AnyType, EncodingPurpose, TypeEncoding, carrier};
use crate::engine::frame::MAX_PAYLOAD_BYTES;
use crate::erased;

/// Encodes records in the wire form, which never outlives the job.
pub fn encode<T: Data>(records: &Vec<T>) -> Result<Bytes, Error> {
    let bytes = codec::encode_list(records, AnyType::of::<Vec<T>>(), carrier(records)?, EncodingPurpose::Kept);
    bytes.map(Bytes::from).map_err(|error| not_encoded(type_name::<T>(), &error))
}

/// Decodes the output of [`encode`].
pub fn decode<T: Data>(bytes: &[u8]) -> Result<Vec<T>, Error> {
    codec::decode_list(bytes).map_err(|error| not_decoded(type_name::<T>(), &error))
}

/// Encodes a batch into parts that each fit a frame. The wire form never outlives the job.
pub fn encode_batch<T: Data>(batch: &Batch<T>) -> Result<Vec<Bytes>, Error> {
    encode_batch_for(batch, carrier(&batch.records)?, EncodingPurpose::Sent)
}

/// Encodes a batch with a known carrier and purpose.
pub(crate) fn encode_batch_for<T: Data>(
    batch: &Batch<T>,
    carrier: TypeEncoding,
    purpose: EncodingPurpose,
) -> Result<Vec<Bytes>, Error> {
    let mut parts = Vec::with_capacity(1);
    let timed_counts = (!batch.counts.is_empty()).then(|| timed_counts(batch));
    let times = timed_counts.as_ref().unwrap_or(&batch.times);
    encode_parts(&batch.records, times, ((carrier, purpose), MAX_PAYLOAD_BYTES), &mut parts)?;
    Ok(parts)
}

/// Returns each record's time followed by its count. In a batch of combined records, these take the place of the times.
fn timed_counts<T>(batch: &Batch<T>) -> Vec<i64> {
    let mut numbers = Vec::with_capacity(2 * batch.records.len());
    for index in 0..batch.records.len() {
        numbers.push(batch.time(index));
        numbers.push(batch.counts.get(index).map_or(1, |count| (*count).into()));
    }
    numbers
}

/// Takes the counts out of the result of [`timed_counts`]. `None`: one is no count.
fn take_counts(numbers: &mut Vec<i64>) -> Option<Vec<u32>> {
    let (pairs, _) = numbers.as_chunks();
    let counts = pairs.iter().map(|[_, count]| u32::try_from(*count).ok().filter(|count| *count > 0));
    let counts = counts.collect::<Option<_>>()?;
    *numbers = pairs.iter().map(|[time, _]| *time).collect();
    Some(counts)
}

fn encode_parts<T: Data>(
    records: &[T],
    times: &[Timestamp],
    (how, bytes_max): ((TypeEncoding, EncodingPurpose), usize),
    parts: &mut Vec<Bytes>,
) -> Result<(), Error> {
    let bytes = codec::encode_list(&(records, times), AnyType::of::<(Vec<T>, Vec<Timestamp>)>(), how.0, how.1)
        .map_err(|error| not_encoded(type_name::<T>(), &error))?;
    if bytes.len() <= bytes_max {
        parts.push(bytes.into());
        return Ok(());
    }
    if records.len() <= 1 {
        return Err(Error::TooLarge { record_type: type_name::<T>(), length: bytes.len() });
    }
    drop(bytes);
    let half = records.len() / 2;
    let (first, last) = records.split_at(half);
    let (first_times, last_times) = times.split_at(half * (times.len() / records.len()));
    encode_parts(first, first_times, (how, bytes_max), parts)?;
    encode_parts(last, last_times, (how, bytes_max), parts)
}

/// Decodes one part from [`encode_batch`].
pub fn decode_batch<T: Data>(bytes: &[u8]) -> Result<Batch<T>, Error> {
    let (records, mut times): (Vec<T>, Vec<Timestamp>) =
        codec::decode_list(bytes).map_err(|error| not_decoded(type_name::<T>(), &error))?;
    if times.is_empty() || times.len() == records.len() {
        return Ok(Batch::new(records, times));
    }
    if times.len() == 2 * records.len()
        && let Some(counts) = take_counts(&mut times)
    {
        let mut batch = Batch::new(records, times);
        batch.counts = counts;
        return Ok(batch);
    }
    Err(Error::Times { record_type: type_name::<T>(), records: records.len(), times: times.len() })
}

/// Returns a record's encoded size in bytes.
///
/// # Errors
/// The record cannot be serialized or does not round-trip.
pub(crate) fn encoded_length<T: Data>(
    record: &T,
    carrier: TypeEncoding,
    purpose: EncodingPurpose,
) -> Result<usize, Error> {
    let bytes = codec::encode_list(&std::slice::from_ref(record), AnyType::of::<Vec<T>>(), carrier, purpose);
    bytes.map(|bytes| bytes.len()).map_err(|error| not_encoded(type_name::<T>(), &error))
}

#[cold]
pub(crate) fn not_encoded(record_type: &'static str, error: &erased::Error) -> Error {
    Error::Encode { record_type, reason: error.to_string() }
}

#[cold]
pub(crate) fn not_decoded(record_type: &'static str, error: &erased::Error) -> Error {
    Error::Decode { record_type, reason: error.to_string() }
}

#[cfg(test)]
mod tests {
    use super::super::{END_OF_TIME, NO_TIME};
    use super::*;

    const HOW: (TypeEncoding, EncodingPurpose) = (TypeEncoding::Position, EncodingPurpose::Sent);

    #[test]
    fn batch_round_trips_through_the_wire_format() {
        let records = vec![("word".to_owned(), 7u64), (String::new(), u64::MAX)];
        assert_eq!(decode::<(String, u64)>(&encode(&records).unwrap()).unwrap(), records);
        assert_eq!(decode::<u8>(&encode(&Vec::<u8>::new()).unwrap()).unwrap(), Vec::<u8>::new());
        for times in [vec![], vec![NO_TIME, END_OF_TIME]] {
            let batch = Batch::new(records.clone(), times);
            assert_eq!(decode_batch(&encode_batch(&batch).unwrap()[0]).unwrap(), batch);
        }
    }

    #[test]
    fn a_batch_that_is_too_large_is_divided_and_nothing_lost() {
        for times in [vec![], (0..9).collect()] {
            let batch = Batch::new((0..9).map(|size| "x".repeat(size)).collect::<Vec<_>>(), times);
            let mut parts = Vec::new();
            encode_parts(&batch.records, &batch.times, (HOW, 30), &mut parts).unwrap();
            assert!(parts.len() > 1 && parts.iter().all(|part| part.len() <= 30), "{parts:?}");
            let decoded = parts.iter().map(|part| decode_batch::<String>(part).unwrap());
            let whole = decoded.reduce(|mut whole, part| {
                whole.records.extend(part.records);
                whole.times.extend(part.times);
                whole
            });
            assert_eq!(whole, Some(batch));
        }
        let error = encode_parts(&["x".repeat(40)], &[], (HOW, 30), &mut Vec::new()).unwrap_err();
        assert!(matches!(error, Error::TooLarge { length: 41.., .. }), "{error}");
    }

    #[test]
    fn counts_stay_with_their_records_in_each_part() {
        let mut batch = Batch::new(vec!["a".repeat(30), "b".repeat(30), "c".repeat(30)], vec![7, 8, 9]);
        batch.counts = vec![5, 1];
        assert_eq!(decode_batch::<String>(&encode_batch(&batch).unwrap()[0]).unwrap().counts, [5, 1, 1]);
        let mut parts = Vec::new();
        encode_parts(&batch.records, &timed_counts(&batch), (HOW, 55), &mut parts).unwrap();
        let parts = parts.iter().map(|part| decode_batch::<String>(part).unwrap());
        let found: Vec<_> = parts.map(|part| (part.times[0], part.original_count())).collect();
        assert_eq!(found, [(7, 5), (8, 1), (9, 1)]);
    }

    #[test]
    fn damaged_bytes_are_an_error_and_no_panic() {
        let bytes = encode_batch(&Batch::from(vec![("word".to_owned(), 7u64); 100])).unwrap().remove(0);
        for length in 0..bytes.len() {
            let error = decode_batch::<(String, u64)>(&bytes[..length]).unwrap_err();
            assert!(
                error.to_string().starts_with("cannot decode records of type (alloc::string::String, u64)"),
                "{error}"
            );
        }
        let crooked = encode_batch(&Batch::new(vec![1u8, 2], vec![0])).unwrap();
        assert!(matches!(decode_batch::<u8>(&crooked[0]), Err(Error::Times { records: 2, times: 1, .. })));
    }
}
