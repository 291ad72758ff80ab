//! Writes a profile in pprof's format, with the names of its functions. The messages are those of `profile.proto`.
//!
//! A profile holds addresses, names of functions and counts, and so no data of the process.

use std::io::{self, BufWriter, Write};
use std::time::{Duration, SystemTime};

use flate2::Compression;
use flate2::write::GzEncoder;
use prost::Message;

use super::symbols::Symbols;

/// All locations are in one mapping, which tells pprof that they need no binary to be named.
const MAPPING_ID: u64 = 1;

/// What a value of a sample counts.
#[derive(Clone, Copy)]
pub struct Measure {
    pub name: &'static str,
    pub unit: &'static str,
}

/// Compresses a profile piece by piece, so that it is never in memory as a whole. Protobuf merges messages that follow
/// each other. The ID of a function or a location is one more than its index in the symbols.
pub struct Writer<'a> {
    output: BufWriter<GzEncoder<Vec<u8>>>,
    symbols: &'a Symbols,
    string_count: i64,
}

impl<'a> Writer<'a> {
    /// `period` is the distance between samples, in the unit of the second measure.
    pub fn new(measures: [Measure; 2], period: i64, duration: Duration, symbols: &'a Symbols) -> io::Result<Self> {
        let output = BufWriter::new(GzEncoder::new(Vec::new(), Compression::fast()));
        let mut writer = Writer { output, symbols, string_count: 0 };
        // The format reserves the first string.
        writer.add_string("")?;

        let types = [writer.add_type(measures[0])?, writer.add_type(measures[1])?];
        let mapping = Mapping {
            id: MAPPING_ID,
            memory_limit: u64::MAX,
            filename: writer.add_string("kuorum")?,
            has_functions: true,
        };
        let now = SystemTime::UNIX_EPOCH.elapsed().unwrap_or_default();
        writer.write(Profile {
            sample_type: types.to_vec(),
            period_type: Some(types[1]),
            period,
            mapping: vec![mapping],
            time_nanos: now.saturating_sub(duration).as_nanos() as i64,
            duration_nanos: duration.as_nanos() as i64,
            ..Profile::default()
        })?;

        writer.add_functions()?;
        writer.add_locations()?;
        Ok(writer)
    }

    /// `stack` begins with the innermost function. It ends before a word that has no symbol, which may be data.
    pub fn add_sample(&mut self, stack: &[usize], values: [i64; 2]) -> io::Result<()> {
        let locations = stack.iter().map_while(|address| self.symbols.location_at(*address));
        let sample = Sample {
            location_id: locations.map(|index| index as u64 + 1).collect(),
            value: values.to_vec(),
        };
        self.write(Profile { sample: vec![sample], ..Profile::default() })
    }

    pub fn finish(self) -> io::Result<Vec<u8>> {
        self.output.into_inner()?.finish()
    }

    fn add_functions(&mut self) -> io::Result<()> {
        for (id, text) in (1..).zip(&self.symbols.functions) {
            let name = self.add_string(text)?;
            // pprof demangles a name that equals the system's. It would cut Rust's `<T as Trait>` out as a template.
            let system_name = if text.starts_with("_Z") { name } else { 0 };
            let function = Function { id, name, system_name };
            self.write(Profile { function: vec![function], ..Profile::default() })?;
        }
        Ok(())
    }

    fn add_locations(&mut self) -> io::Result<()> {
        for (id, location) in (1..).zip(&self.symbols.locations) {
            let location = Location {
                id,
                mapping_id: MAPPING_ID,
                address: location.address as u64,
                line: vec![Line { function_id: location.function as u64 + 1 }],
            };
            self.write(Profile { location: vec![location], ..Profile::default() })?;
        }
        Ok(())
    }

    fn add_type(&mut self, measure: Measure) -> io::Result<ValueType> {
        Ok(ValueType {
            name: self.add_string(measure.name)?,
            unit: self.add_string(measure.unit)?,
        })
    }

    /// Returns the string's index.
    fn add_string(&mut self, text: &str) -> io::Result<i64> {
        self.write(Profile { string_table: vec![text.to_owned()], ..Profile::default() })?;
        self.string_count += 1;
        Ok(self.string_count - 1)
    }

    fn write(&mut self, piece: Profile) -> io::Result<()> {
        self.output.write_all(&piece.encode_to_vec())
    }
}

#[derive(Message)]
struct Profile {
    #[prost(message, repeated, tag = "1")]
    sample_type: Vec<ValueType>,
    #[prost(message, repeated, tag = "2")]
    sample: Vec<Sample>,
    #[prost(message, repeated, tag = "3")]
    mapping: Vec<Mapping>,
    #[prost(message, repeated, tag = "4")]
    location: Vec<Location>,
    #[prost(message, repeated, tag = "5")]
    function: Vec<Function>,
    #[prost(string, repeated, tag = "6")]
    string_table: Vec<String>,
    #[prost(int64, tag = "9")]
    time_nanos: i64,
    #[prost(int64, tag = "10")]
    duration_nanos: i64,
    #[prost(message, optional, tag = "11")]
    period_type: Option<ValueType>,
    #[prost(int64, tag = "12")]
    period: i64,
}

#[derive(Clone, Copy, Message)]
struct ValueType {
    #[prost(int64, tag = "1")]
    name: i64,
    #[prost(int64, tag = "2")]
    unit: i64,
}

#[derive(Message)]
struct Sample {
    #[prost(uint64, repeated, tag = "1")]
    location_id: Vec<u64>,
    #[prost(int64, repeated, tag = "2")]
    value: Vec<i64>,
}

#[derive(Message)]
struct Mapping {
    #[prost(uint64, tag = "1")]
    id: u64,
    #[prost(uint64, tag = "3")]
    memory_limit: u64,
    #[prost(int64, tag = "5")]
    filename: i64,
    #[prost(bool, tag = "7")]
    has_functions: bool,
}

#[derive(Message)]
struct Location {
    #[prost(uint64, tag = "1")]
    id: u64,
    #[prost(uint64, tag = "2")]
    mapping_id: u64,
    #[prost(uint64, tag = "3")]
    address: u64,
    #[prost(message, repeated, tag = "4")]
    line: Vec<Line>,
}

#[derive(Message)]
struct Line {
    #[prost(uint64, tag = "1")]
    function_id: u64,
}

#[derive(Message)]
struct Function {
    #[prost(uint64, tag = "1")]
    id: u64,
    #[prost(int64, tag = "2")]
    name: i64,
    #[prost(int64, tag = "3")]
    system_name: i64,
}

#[cfg(test)]
mod tests {
    use std::io::Read;

    use super::*;

    #[test]
    fn the_pieces_form_one_profile_without_the_words_that_are_not_code() {
        const SECRET: usize = 0x5ec2_e75e_c2e7_5ec2;
        let code = Symbols::of as *const () as usize;
        let stack = [code + 1, code, SECRET, code];
        let symbols = Symbols::of(stack.to_vec()).unwrap();
        let measure = Measure { name: "cpu", unit: "nanoseconds" };
        let mut writer = Writer::new([measure; 2], 10, Duration::ZERO, &symbols).unwrap();
        writer.add_sample(&stack, [3, 30]).unwrap();

        let mut bytes = Vec::new();
        let compressed = writer.finish().unwrap();
        flate2::read::GzDecoder::new(&compressed[..]).read_to_end(&mut bytes).unwrap();
        let profile = Profile::decode(&bytes[..]).unwrap();

        assert_eq!(profile.period, 10);
        assert_eq!(profile.sample[0].value, [3, 30]);
        assert_eq!(profile.sample[0].location_id, [2, 1]);
        let addresses: Vec<_> = profile.location.iter().map(|location| location.address as usize).collect();
        assert_eq!(addresses, [code, code + 1]);
        assert_eq!(profile.string_table[profile.function[0].name as usize], "<kuorum::profiles::symbols::Symbols>::of");
    }
}
