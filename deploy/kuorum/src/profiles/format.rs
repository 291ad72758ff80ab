//! Writes a profile in pprof's format, with the names of its functions. The messages are those of `profile.proto`.
//!
//! A profile holds addresses, names of functions and counts, and so no data of the process.

use std::collections::HashMap;
use std::io::{self, Write};
use std::time::{Duration, SystemTime};

use flate2::Compression;
use flate2::write::GzEncoder;
use prost::Message;

/// All locations are in one mapping, which tells pprof that they need no binary to be named.
const MAPPING_ID: u64 = 1;

/// What a value of a sample counts.
#[derive(Clone, Copy)]
pub struct Measure {
    pub name: &'static str,
    pub unit: &'static str,
}

pub struct Builder {
    profile: Profile,
    strings: HashMap<String, i64>,
    /// The IDs of locations by address, and those of functions by symbol. An ID is one more than an index.
    locations: HashMap<usize, u64>,
    functions: HashMap<String, u64>,
}

impl Builder {
    /// `period` is the distance between samples, in the unit of the second measure.
    pub fn new(measures: [Measure; 2], period: i64, duration: Duration) -> Self {
        let mut builder = Builder {
            profile: Profile::default(),
            strings: HashMap::new(),
            locations: HashMap::new(),
            functions: HashMap::new(),
        };
        // The format reserves the first string.
        builder.string("");

        let types = measures.map(|measure| ValueType {
            name: builder.string(measure.name),
            unit: builder.string(measure.unit),
        });
        let mapping = Mapping {
            id: MAPPING_ID,
            memory_limit: u64::MAX,
            filename: builder.string("kuorum"),
            has_functions: true,
        };

        let now = SystemTime::UNIX_EPOCH.elapsed().unwrap_or_default();
        let profile = &mut builder.profile;
        profile.sample_type = types.to_vec();
        profile.period_type = Some(types[1]);
        profile.period = period;
        profile.mapping = vec![mapping];
        profile.time_nanos = now.saturating_sub(duration).as_nanos() as i64;
        profile.duration_nanos = duration.as_nanos() as i64;
        builder
    }

    /// `stack` begins with the innermost function.
    pub fn add_sample(&mut self, stack: &[usize], values: [i64; 2]) {
        let location_id = stack.iter().map(|address| self.location(*address)).collect();
        self.profile.sample.push(Sample { location_id, value: values.to_vec() });
    }

    /// Returns the name of the function that contains the address.
    pub fn function_at(&mut self, address: usize) -> &str {
        let location = self.location(address);
        let profile = &self.profile;
        let Some(line) = profile.location[location as usize - 1].line.last() else {
            return "";
        };
        &profile.string_table[profile.function[line.function_id as usize - 1].name as usize]
    }

    pub fn encode(self) -> io::Result<Vec<u8>> {
        // The debugging information that has been read can take more memory than the server.
        backtrace::clear_symbol_cache();
        let mut encoder = GzEncoder::new(Vec::new(), Compression::fast());
        encoder.write_all(&self.profile.encode_to_vec())?;
        encoder.finish()
    }

    fn location(&mut self, address: usize) -> u64 {
        if let Some(id) = self.locations.get(&address) {
            return *id;
        }

        // There are several if functions were inlined and the binary has debugging information.
        let mut line = Vec::new();
        backtrace::resolve(std::ptr::without_provenance_mut(address), |symbol| {
            if let Some(name) = symbol.name() {
                line.push(Line { function_id: self.function(&name) });
            }
        });

        let id = self.profile.location.len() as u64 + 1;
        self.profile
            .location
            .push(Location { id, mapping_id: MAPPING_ID, address: address as u64, line });
        self.locations.insert(address, id);
        id
    }

    /// pprof demangles the names of C++ itself.
    fn function(&mut self, name: &backtrace::SymbolName<'_>) -> u64 {
        let symbol = String::from_utf8_lossy(name.as_bytes());
        if let Some(id) = self.functions.get(&*symbol) {
            return *id;
        }

        let id = self.profile.function.len() as u64 + 1;
        let function = Function {
            id,
            name: self.string(&format!("{name:#}")),
            system_name: self.string(&symbol),
        };
        self.profile.function.push(function);
        self.functions.insert(symbol.into_owned(), id);
        id
    }

    fn string(&mut self, text: &str) -> i64 {
        let table = &mut self.profile.string_table;
        *self.strings.entry(text.to_owned()).or_insert_with(|| {
            table.push(text.to_owned());
            table.len() as i64 - 1
        })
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
