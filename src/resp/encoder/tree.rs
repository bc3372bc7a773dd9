//! The encoding of a reply that is held as a tree.

use super::{Encoder, SHARED_MIN, SHARED_PUSH_MIN};
use crate::resp::Value;

impl Encoder {
    /// Like [`Encoder::value`] for a message or a line of MONITOR, but copies only a short one.
    pub fn shared_push(&mut self, value: &Value) {
        match value {
            Value::Simple(line) if line.len() >= SHARED_PUSH_MIN => {
                self.buf.push(b'+');
                self.share(line.clone());
                self.buf.extend_from_slice(b"\r\n");
            }
            Value::EncodedPush { len, elements } if elements.len() >= SHARED_PUSH_MIN => {
                self.push(*len);
                self.share(elements.clone());
            }
            _ => self.value(value),
        }
    }

    /// Writes a reply held as a tree; recurses as deep as the tree is.
    pub fn value(&mut self, value: &Value) {
        match value {
            Value::Simple(text) => self.line(b'+', text),
            Value::Error(text) => self.error(text),
            Value::Int(value) => self.int(*value),
            Value::Bulk(bytes) if bytes.len() < SHARED_MIN => self.bulk(bytes),
            Value::Bulk(bytes) => self.bulk_shared(bytes.clone()),
            Value::Null => self.null(),
            Value::NullArray => self.null_array(),
            Value::Double(value) => self.double(*value),
            Value::Bool(value) => self.bool(*value),
            Value::Verbatim { format, text } => self.verbatim(*format, text),
            Value::BigNumber(digits) => self.big_number(digits),
            Value::Array(items) => {
                self.array(items.len());
                items.iter().for_each(|item| self.value(item));
            }
            Value::Set(items) => {
                self.set(items.len());
                items.iter().for_each(|item| self.value(item));
            }
            Value::Push(items) => {
                self.push(items.len());
                items.iter().for_each(|item| self.value(item));
            }
            Value::EncodedPush { len, elements } => {
                self.push(*len);
                match elements.len() < SHARED_MIN {
                    true => self.raw(elements),
                    false => self.share(elements.clone()),
                }
            }
            Value::Map(pairs) => {
                self.map(pairs.len());
                for (key, value) in pairs {
                    self.value(key);
                    self.value(value);
                }
            }
        }
    }
}
