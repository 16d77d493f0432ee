//! Reads Avro's binary encoding, to validate it or to print it as JSON.

use std::collections::BTreeSet;

use serde::Serialize;

use super::decimal::Decimal;
use super::encode::bare_branch;
use super::types::{Kind, Type, TypeId, Types};
use super::union::is_contested;
use crate::error::{PayloadResult, mismatch, too_deep};
use crate::input::{Input, Utf8};
use crate::json::Json;
use crate::limits::{DEPTH_MAX, FORM_DEPTH_MAX, StepLimit};
use crate::output::Output;

/// Limits the number of values that are read per payload byte. Nulls and records occupy no bytes,
/// so the payload's size alone does not bound the work.
const VALUES_PER_BYTE: usize = 16;
const VALUES_BASE: usize = 256;
/// The most values in one payload. Reading cannot be interrupted, and this many values take a
/// fraction of a second.
const VALUES_MAX: usize = 1 << 26;

pub(crate) fn validate(types: &Types, payload: &[u8], utf8: Utf8) -> PayloadResult {
    Reader::<false>::new(types, payload, utf8).read()
}

pub(crate) fn decode(types: &Types, payload: &[u8]) -> PayloadResult<String> {
    let mut reader = Reader::<true>::new(types, payload, Utf8::Optional);
    reader.read()?;
    if reader.has_repeated_key {
        // Keep the last value of each key, as Avro's libraries do.
        let json = Json::parse_nested(&reader.output.0, FORM_DEPTH_MAX);
        return Ok(json.map_err(mismatch)?.to_string());
    }
    reader.output.finish()
}

/// Reads an Avro payload, and prints it as JSON if `PRINT` is set. Otherwise it only validates, and
/// the printing code is compiled out.
struct Reader<'a, const PRINT: bool> {
    types: &'a Types,
    input: Input<'a>,
    utf8: Utf8,
    budget: StepLimit,
    /// The work for finding out whether union values may stay bare. Once it is spent, the values
    /// that are in doubt name their branch.
    search_budget: StepLimit,
    output: Output,
    has_repeated_key: bool,
}

impl<'a, const PRINT: bool> Reader<'a, PRINT> {
    fn new(types: &'a Types, payload: &'a [u8], utf8: Utf8) -> Self {
        Self {
            types,
            input: Input(payload),
            utf8,
            budget: StepLimit(VALUES_MAX.min(VALUES_BASE + VALUES_PER_BYTE * payload.len())),
            // This is less than the encoder's budget, which repeats the search.
            search_budget: StepLimit(StepLimit::SEARCH.0 / 2 + 2 * payload.len()),
            output: Output::default(),
            has_repeated_key: false,
        }
    }

    fn read(&mut self) -> PayloadResult {
        self.value(self.types.root, 0)?;
        match self.input.0.len() {
            0 => Ok(()),
            extra => Err(mismatch(format!("the payload has {extra} trailing bytes"))),
        }
    }

    /// Reads one value. The function is inlined, so that scalar and nullable fields cost no call.
    #[inline(always)]
    fn value(&mut self, id: TypeId, depth: usize) -> PayloadResult {
        let mut schema = &self.types[id];
        if let Kind::Union(branches) = &schema.kind {
            let index = self.index(branches.len(), "union")?;
            if PRINT {
                return self.branch(branches, index, depth);
            }
            schema = &self.types[branches[index]];
        }
        match &schema.kind {
            Kind::Null => self.print(&()),
            Kind::Boolean => match self.input.array()? {
                [byte @ (0 | 1)] => self.print(&(byte == 1)),
                _ => Err(mismatch("a boolean must be 0 or 1")),
            },
            Kind::Int => match i32::try_from(self.input.zigzag()?) {
                Ok(value) => self.print(&value),
                Err(_) => Err(mismatch("the int exceeds 32 bits")),
            },
            Kind::Long => self.input.zigzag().and_then(|value| self.print(&value)),
            Kind::Float => self
                .input
                .array()
                .and_then(|bytes| self.float(f32::from_le_bytes(bytes))),
            Kind::Double => self
                .input
                .array()
                .and_then(|bytes| self.float(f64::from_le_bytes(bytes))),
            Kind::Bytes => self.input.size().and_then(|size| self.bytes(schema, size)),
            Kind::Fixed(size) => self.bytes(schema, *size),
            Kind::String => self.string(self.utf8).map(drop),
            Kind::Enum(symbols) => {
                let index = self.index(symbols.len(), "enum")?;
                self.print(&symbols[index])
            }
            container => self.container(container, depth + 1),
        }
    }

    /// Prints a union value, and names its branch unless the bare value is read back as that branch.
    fn branch(&mut self, branches: &[TypeId], index: usize, depth: usize) -> PayloadResult {
        let types = self.types;
        let start = self.output.0.len();
        self.value(branches[index], depth)?;
        let text = &self.output.0[start..];
        let budget = &mut self.search_budget;
        if !is_contested(types, branches, index, text, budget)
            || bare_branch(types, branches, text, depth, budget) == Some(index)
        {
            return Ok(());
        }
        let bare = self.output.0.split_off(start);
        let schema = &types[branches[index]];
        if let (Kind::Record(_), [b'{', members @ .., b'}']) = (&schema.kind, &bare[..]) {
            self.output.open_typed(schema.label().as_bytes())?;
            self.output.0.extend_from_slice(members);
        } else {
            self.output.push(b'{');
            self.output.key(schema.label())?;
            self.output.0.extend(bare);
        }
        self.output.close(b'}')
    }

    fn container(&mut self, kind: &Kind, depth: usize) -> PayloadResult {
        if depth > DEPTH_MAX {
            return Err(too_deep());
        }
        let [open, close] = if matches!(kind, Kind::Array(_)) {
            *b"[]"
        } else {
            *b"{}"
        };
        self.punctuate(open);
        match kind {
            Kind::Record(fields) => {
                self.spend(fields.len())?;
                for (name, field) in fields {
                    self.print(name)?;
                    self.punctuate(b':');
                    self.value(field.type_id, depth)
                        .map_err(|error| error.within(name))?;
                    self.punctuate(b',');
                }
            }
            Kind::Array(items) => self.blocks(*items, false, depth)?,
            Kind::Map(values) => self.blocks(*values, true, depth)?,
            _ => unreachable!("scalars are read by the caller, and unions do not nest"),
        }
        if PRINT {
            self.output.close(close)
        } else {
            Ok(())
        }
    }

    /// Reads the items of an array or map. A negative count is followed by the block's size in
    /// bytes.
    fn blocks(&mut self, item: TypeId, keyed: bool, depth: usize) -> PayloadResult {
        let mut first = 0;
        let mut keys = PRINT.then(BTreeSet::new);
        loop {
            let signed_count = self.input.zigzag()?;
            if signed_count == 0 {
                return Ok(());
            }
            let size = (signed_count < 0).then(|| self.input.size()).transpose()?;
            let count = usize::try_from(signed_count.unsigned_abs()).unwrap_or(usize::MAX);
            self.spend(count)?;
            let remaining = self.input.0.len();
            for index in first..first + count {
                let key = keyed.then(|| self.string(Utf8::Required)).transpose()?;
                if let (Some(key), Some(keys)) = (key, &mut keys) {
                    self.has_repeated_key |= !keys.insert(key);
                    self.punctuate(b':');
                }
                self.value(item, depth).map_err(|error| match key {
                    Some(key) => error.within(String::from_utf8_lossy(key)),
                    None => error.within(format!("[{index}]")),
                })?;
                self.punctuate(b',');
            }
            if size.is_some_and(|size| size != remaining - self.input.0.len()) {
                return Err(mismatch("a block's size does not match its items"));
            }
            first += count;
        }
    }

    #[inline]
    fn index(&mut self, count: usize, kind: &str) -> PayloadResult<usize> {
        match self.input.size()? {
            index if index < count => Ok(index),
            index => Err(mismatch(format_args!(
                "{kind} index {index} is out of range"
            ))),
        }
    }

    #[inline]
    fn string(&mut self, utf8: Utf8) -> PayloadResult<&'a [u8]> {
        let size = self.input.size()?;
        let bytes = self.input.take(size)?;
        utf8.check(bytes)?;
        if PRINT {
            self.output.text(bytes)?;
        }
        Ok(bytes)
    }

    /// Reads `size` bytes. A decimal is printed as a number; other bytes are printed as code points
    /// of the same value, as in Avro's JSON encoding.
    fn bytes(&mut self, schema: &Type, size: usize) -> PayloadResult {
        let bytes = self.input.take(size)?;
        if !PRINT {
            return Ok(());
        }
        match Decimal::of(schema).map(|decimal| decimal.format(bytes)) {
            Some(Some(number)) => {
                self.output.0.extend_from_slice(number.as_bytes());
                self.output.check_size()
            }
            Some(None) => self.output.escaped_bytes(bytes),
            None => self.print(&bytes.iter().copied().map(char::from).collect::<String>()),
        }
    }

    fn float(&mut self, value: impl Into<f64> + Serialize + Copy) -> PayloadResult {
        if PRINT {
            self.output.float(value)
        } else {
            Ok(())
        }
    }

    fn spend(&mut self, values: usize) -> PayloadResult {
        if !self.budget.spend(values) {
            return Err(mismatch(
                "the payload declares too many values for its size",
            ));
        }
        Ok(())
    }

    fn print(&mut self, value: &impl Serialize) -> PayloadResult {
        if PRINT {
            self.output.print(value)
        } else {
            Ok(())
        }
    }

    fn punctuate(&mut self, byte: u8) {
        if PRINT {
            self.output.push(byte);
        }
    }
}
