use std::assert_matches;
use std::sync::Arc;

use super::*;
use crate::base::{KeyHasher, Millis, Rng};
use crate::keyspace::compression::Compressor;
use crate::keyspace::{Clock, Encode, LruMode};
use crate::persist::rdb::dump::{self, checksum};
use crate::persist::rdb::file::tests::header;
use crate::persist::rdb::file::{
    FileWriter, Hints, LoadOptions, RawRecord, Record, RecordEncoder, Sink, load,
};

/// The number of the dictionary in the syncs that the tests assemble.
const NUMBER: u8 = 200;

fn text(number: u64) -> Vec<u8> {
    let price = Rng::from_seed(number).below(100_000);
    format!(r#"{{"id":{number},"state":"confirmed","currency":"EUR","price":{price}}}"#).into()
}

/// Gives a compressor a new dictionary, with which it compresses every value.
fn teach(compressor: &Compressor) {
    compressor.compress_everything();
    (0..50).for_each(|number| drop(compressor.compress(&text(number))));
    compressor.tick(Millis::ZERO);
}

fn limits() -> Limits {
    Limits::new(KeyHasher::seeded(&mut Rng::from_seed(1)))
}

/// The original of a compressed hash, whose fields each have a [`text`].
fn listpack(fields: u64) -> Vec<u8> {
    let mut hash = Hash::default();
    for number in 0..fields {
        hash.insert(format!("field {number}").as_bytes(), &text(number), &limits());
    }
    hash.with_listpack(<[u8]>::to_vec)
}

/// A sink that keeps the entries.
#[derive(Default)]
struct Replica {
    is_diskless: bool,
    dictionaries: ReceivedDictionaries,
    entries: Vec<Entry>,
}

impl Sink for Replica {
    fn takes_stored_form(&self) -> bool {
        self.is_diskless
    }

    fn dictionary(&mut self, record: DictionaryRecord<'_>) -> Result<(), Fault> {
        self.dictionaries.add(record).map_err(|_| Fault::BadDictionary)
    }

    fn takes_raw(&self) -> bool {
        true
    }

    fn raw(&mut self, record: RawRecord<'_>) -> Result<(), Fault> {
        let one = record.key().map_err(|error| error.fault)?;
        let entry = match one.is_stored() {
            true => one.stored_entry(&self.dictionaries, &limits(), 0).map(StoredEntry::into_entry),
            false => one.entry(&limits(), 0),
        };
        self.entries.push(entry.map_err(|error| error.fault)?);
        Ok(())
    }

    fn key(&mut self, record: Record) -> Result<(), Fault> {
        self.entries.push(record.value.into_entry(&record.key, record.expiry, 0));
        Ok(())
    }

    fn function(&mut self, _: Vec<u8>) -> Result<(), Fault> {
        Ok(())
    }
}

/// Loads with `rdbchecksum no`.
fn receive(input: impl Read, is_diskless: bool) -> Result<Vec<Entry>, Fault> {
    let mut replica = Replica { is_diskless, ..Replica::default() };
    let options = LoadOptions { limits: &limits(), databases: 16, checksum: false };
    load(input, options, &mut replica).map_err(|error| error.fault)?;
    Ok(replica.entries)
}

/// An entry's key, expiry and DUMP payload, and whether it is compressed.
fn describe(entry: &Entry) -> (Vec<u8>, Option<Millis>, Vec<u8>, bool) {
    let view = entry.view();
    let payload = dump::write(Object::of(view), false);
    (view.key().to_vec(), view.expiry(), payload, StoredType::of(view).is_some())
}

fn send(entries: &[Entry], dictionaries: SentDictionaries) -> Vec<u8> {
    let mut file = FileWriter::start_stored(Vec::new(), &header(), &dictionaries).unwrap();
    let clock = Clock::new(Millis(1), LruMode::LastUse);
    let mut encoder =
        RecordEncoder::new(false, Hints::Idle, clock).with_dictionaries(Some(dictionaries.into()));
    entries.iter().for_each(|entry| encoder.encode(entry.view(), &mut |_| {}));
    file.records(0, encoder.out()).unwrap();
    file.finish().unwrap()
}

fn compressed_string(compressor: &Compressor, text: &[u8]) -> Entry {
    let value = compressor.compress(text).expect("it is forced");
    Entry::string(b"string", NewStr::Compressed(value.view()), Some(Millis(5)), 0)
}

/// The parts of a sync with one dictionary, for tests that change them.
struct Parts {
    compressor: Compressor,
    sent: Arc<SentDictionaries>,
}

impl Parts {
    fn new() -> Parts {
        let compressor = Compressor::default();
        teach(&compressor);
        Parts { sent: SentDictionaries::of(&compressor).into(), compressor }
    }

    fn dictionary(&self) -> DictionaryRecord<'_> {
        let current = self.sent.records().find(|it| it.is_current).expect("a dictionary");
        DictionaryRecord { number: NUMBER, ..current }
    }

    fn stored(&self, text: &[u8]) -> Vec<u8> {
        let value = self.compressor.compress(text).expect("it is forced");
        [&[NUMBER], &self.sent.stored_form(value.view()).expect("its dictionary")[1..]].concat()
    }
}

/// The records of dictionaries and of values.
fn records(dictionaries: &[DictionaryRecord<'_>], values: &[(StoredType, &[u8])]) -> Vec<u8> {
    let mut writer = Writer::new(false);
    dictionaries.iter().for_each(|record| write_dictionary(&mut writer, record));
    for (stored_type, stored) in values {
        writer.byte(*stored_type as u8);
        writer.string(b"key");
        writer.string(stored);
    }
    writer.out
}

fn framed(head: &[u8], records: &[u8]) -> Vec<u8> {
    let bytes = [head, records, &[opcode::END]].concat();
    [&bytes[..], &checksum(&bytes).to_le_bytes()].concat()
}

fn outcome(records: &[u8]) -> String {
    let entries = receive(&framed(&STORED_HEAD, records)[..], true);
    entries.map_or_else(|fault| fault.to_string(), |_| "loaded".to_owned())
}

#[test]
fn values_arrive_as_they_are_stored_wherever_the_input_is_split() {
    let compressor = Compressor::default();
    teach(&compressor);
    let document = compressor.compress(&text(7)).expect("it is forced");
    let hash = compressor.compress(&listpack(1)).expect("it is forced");
    let hash = StoredHash::from_compressed(hash.view(), &listpack(1)).expect("a listpack");
    let entries = [
        Entry::collection(b"hash", hash, Some(Millis(6)), 0),
        compressed_string(&compressor, &text(1)),
        compressed_string(&compressor, b""),
        Entry::collection(b"12", Document::of_compressed(document.view()), None, 0),
        Entry::string(b"plain", NewStr::Bytes(&text(2)), None, 0),
    ];
    let bytes = send(&entries, SentDictionaries::of(&compressor));
    for split in bytes.len() - 300..=bytes.len() {
        let received = receive(bytes[..split].chain(&bytes[split..]), true).unwrap();
        assert!(received.iter().map(describe).eq(entries.iter().map(describe)), "{split}");
    }
}

#[test]
fn value_of_a_dictionary_that_is_newer_than_the_snapshot_is_sent_plain() {
    let compressor = Compressor::default();
    teach(&compressor);
    let dictionaries = SentDictionaries::of(&compressor);
    // The first dictionary has no value now. Its number must not pass to a later one.
    teach(&compressor);
    teach(&compressor);
    let entries = [compressed_string(&compressor, &text(1))];
    let received = receive(&send(&entries, dictionaries)[..], true).unwrap();
    assert_matches!(received[0].view().string(), Some(StrRef::Bytes(it)) if it == text(1));
}

#[test]
fn files_and_payloads_cannot_have_the_records() {
    let parts = Parts::new();
    let stored = parts.stored(&text(1));
    let dictionary = records(&[parts.dictionary()], &[]);
    assert!(matches!(receive(&framed(&STORED_HEAD, b"")[..], false), Err(Fault::NotAFile)));
    let in_file = |records: &[u8]| receive(&framed(b"REDIS0014", records)[..], true);
    assert!(matches!(in_file(&dictionary), Err(Fault::UnknownOpcode(opcode::DICTIONARY))));
    for stored_type in StoredType::ALL {
        let value = records(&[], &[(stored_type, &stored)]);
        assert!(matches!(in_file(&value), Err(Fault::UnknownType(_))));
        let payload = [&value[..1], &value[5..], &[10, 0]].concat();
        let payload = [&payload[..], &checksum(&payload).to_le_bytes()].concat();
        assert!(dump::read(&payload, &limits()).is_err());
    }
}

#[test]
fn checksum_is_required_whatever_the_setting() {
    let mut bytes = framed(&STORED_HEAD, b"");
    assert!(receive(&bytes[..], true).is_ok());
    bytes[10] ^= 1;
    assert!(matches!(receive(&bytes[..], true), Err(Fault::Checksum { .. })));
    bytes[10..].fill(0);
    assert!(matches!(receive(&bytes[..], true), Err(Fault::NoChecksum)));
}

#[test]
fn value_that_no_node_would_store_fails_the_sync() {
    use StoredType::{Document, Hash, String};
    let parts = Parts::new();
    let good = parts.stored(&text(1));
    assert!(good.len() < text(1).len(), "it has a zstd block");
    let changed = |at: usize, by: u8| {
        let mut stored = good.clone();
        stored[at] = stored[at].wrapping_add(by);
        stored
    };
    for (stored_type, stored, is_valid) in [
        (String, good.clone(), true),
        (String, changed(0, 1), false),
        (String, changed(1, 1), false),
        (String, changed(1, u8::MAX), false),
        (String, good[..good.len() - 1].to_vec(), false),
        (String, good[..2].to_vec(), false),
        (String, Vec::new(), false),
        (String, vec![NUMBER, 2, 0, b'1', b'x'], true),
        (String, vec![NUMBER, 2, 0, b'1', b'2'], false),
        (Document, good.clone(), true),
        (Document, parts.stored(b"[1,2"), false),
        (Hash, good.clone(), false),
        (Hash, parts.stored(&listpack(0)), false),
        (Hash, parts.stored(&listpack(COMPRESSED_FIELDS_MAX as u64)), true),
        (Hash, parts.stored(&listpack(COMPRESSED_FIELDS_MAX as u64 + 1)), false),
    ] {
        let found = outcome(&records(&[parts.dictionary()], &[(stored_type, &stored)]));
        let expected = if is_valid { "loaded" } else { "damaged compressed value" };
        assert_eq!(found, expected, "{stored_type:?} {}", stored.escape_ascii());
    }
}

#[test]
fn document_stays_compressed_only_if_it_is_minimal_and_short() {
    let parts = Parts::new();
    let quoted = |len: usize| format!("\"{}\"", "a".repeat(len - 2));
    for (text, is_compressed) in [
        ("[1,2]".to_owned(), true),
        ("[1, 2]".to_owned(), false),
        (quoted(INLINE_MAX), true),
        (quoted(INLINE_MAX + 1), false),
    ] {
        let stored = parts.stored(text.as_bytes());
        let records = records(&[parts.dictionary()], &[(StoredType::Document, &stored)]);
        let entries = receive(&framed(&STORED_HEAD, &records)[..], true).unwrap();
        let document = entries[0].view().get::<Document>().expect("a document");
        document.check();
        assert_eq!(document.compressed().is_some(), is_compressed, "{}", text.len());
    }
}

#[test]
fn dictionary_that_no_node_would_send_fails_the_sync() {
    let parts = Parts::new();
    let good = parts.dictionary();
    let other = DictionaryRecord { number: 1, is_current: false, ..good.clone() };
    let of_text =
        |len| DictionaryRecord { is_text: true, content: vec![7; len].into(), ..other.clone() };
    for (second, is_valid) in [
        (other.clone(), true),
        (DictionaryRecord { number: NUMBER, ..other.clone() }, false),
        (DictionaryRecord { is_current: true, ..other.clone() }, false),
        (of_text(64 << 10), true),
        (of_text((64 << 10) + 1), false),
        (DictionaryRecord { is_text: false, ..of_text(100) }, false),
    ] {
        let expected = if is_valid { "loaded" } else { "damaged compression dictionary" };
        assert_eq!(outcome(&records(&[good.clone(), second], &[])), expected);
    }
    assert_eq!(outcome(&[opcode::DICTIONARY, 0, 4, 0]), "damaged compression dictionary");
}

#[test]
fn changed_byte_under_a_right_checksum_fails_the_sync_or_yields_readable_values() {
    let parts = Parts::new();
    let mut failures = 0;
    for (stored_type, original) in StoredType::ALL.into_iter().zip([text(1), text(1), listpack(2)])
    {
        let stored = parts.stored(&original);
        let good = records(&[parts.dictionary()], &[(stored_type, &stored)]);
        // The entropy tables are at the dictionary's start.
        for at in (0..150).chain(good.len() - stored.len()..good.len()) {
            let mut bytes = good.clone();
            bytes[at] ^= 1 << (at % 8);
            match receive(&framed(&STORED_HEAD, &bytes)[..], true) {
                Ok(entries) => entries.iter().for_each(|entry| drop(describe(entry))),
                Err(_) => failures += 1,
            }
        }
    }
    assert!(failures > 100, "{failures}");
}

#[test]
fn block_with_an_impossible_length_is_refused_before_it_is_read() {
    for compresses in [false, true] {
        let read = |length: u64| {
            let mut writer = Writer::new(compresses);
            writer.string(&vec![b'x'; length as usize]);
            let mut reader = Reader::new(&writer.out[..]);
            let block = read_block(&mut reader, Fault::BadDictionary);
            (block.ok().map(|block| block.len() as u64), reader.position())
        };
        assert_eq!(read(BLOCK_MAX).0, Some(BLOCK_MAX));
        let (block, position) = read(BLOCK_MAX + 1);
        assert!(block.is_none() && position < 16, "{block:?} at {position}");
    }
}
