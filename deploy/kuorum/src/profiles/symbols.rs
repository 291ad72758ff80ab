//! Names the functions at the addresses of a profile.
//!
//! The program's symbol table is read in passing, and only the names that are needed are kept. An index of all symbols
//! would not fit into a front-end whose memory is full.

use std::fs::File;
use std::io::{self, BufRead, BufReader, Read, Seek, SeekFrom};

use object::elf::{FileHeader64, SHT_SYMTAB, STT_FUNC, SectionHeader64, Sym64};
use object::{NativeEndian, Pod};

/// Returns an address within the call that returns to `return_address`. A call can be its function's last instruction.
pub fn call_before(return_address: usize) -> usize {
    return_address.saturating_sub(1)
}

pub struct Symbols {
    /// Sorted by address.
    pub locations: Vec<Location>,
    pub functions: Vec<String>,
}

pub struct Location {
    pub address: usize,
    /// An index into [`Symbols::functions`].
    pub function: usize,
}

impl Symbols {
    /// Leaves out what is not an address in the program or in one of its libraries.
    pub fn of(mut addresses: Vec<usize>) -> io::Result<Self> {
        addresses.sort_unstable();
        addresses.dedup();
        addresses.shrink_to_fit();

        let mut symbols = Symbols { locations: Vec::new(), functions: Vec::new() };
        let mut is_named = vec![false; addresses.len()];
        if let Some(mut table) = SymbolTable::open()? {
            while let Some(function) = table.next_function()? {
                let first = addresses.partition_point(|address| *address < function.start);
                let end = addresses.partition_point(|address| *address < function.end);
                // A function can have several names.
                if is_named[first..end].contains(&false) {
                    symbols.add(table.name(&function)?, &addresses[first..end]);
                    is_named[first..end].fill(true);
                }
            }
        }

        for (address, _) in addresses.into_iter().zip(is_named).filter(|(_, is_named)| !is_named) {
            if let Some(name) = kuorum_platform::exported_name(address) {
                symbols.add(name, &[address]);
            }
        }

        symbols.locations.sort_unstable_by_key(|location| location.address);
        Ok(symbols)
    }

    /// Returns an index into [`Symbols::locations`].
    pub fn location_at(&self, address: usize) -> Option<usize> {
        self.locations.binary_search_by_key(&address, |location| location.address).ok()
    }

    pub fn function_at(&self, address: usize) -> Option<&str> {
        Some(&self.functions[self.locations[self.location_at(address)?].function])
    }

    fn add(&mut self, name: String, addresses: &[usize]) {
        if self.functions.last() != Some(&name) {
            self.functions.push(name);
        }
        let function = self.functions.len() - 1;
        self.locations
            .extend(addresses.iter().map(|&address| Location { address, function }));
    }
}

/// The section `.symtab` of this program.
struct SymbolTable {
    entries: io::Take<BufReader<File>>,
    names: BufReader<File>,
    names_offset: u64,
    /// What the loader has added to the addresses in the file.
    load_bias: usize,
}

struct Function {
    start: usize,
    end: usize,
    name_offset: u64,
}

impl SymbolTable {
    /// Returns no table if the program has been stripped of it.
    fn open() -> io::Result<Option<Self>> {
        let mut file = BufReader::new(kuorum_platform::open_program()?);
        let header: FileHeader64<NativeEndian> = read(&mut file)?;
        file.seek(SeekFrom::Start(header.e_shoff.get(NativeEndian)))?;
        let sections = (0..header.e_shnum.get(NativeEndian))
            .map(|_| read(&mut file))
            .collect::<io::Result<Vec<SectionHeader64<NativeEndian>>>>()?;

        let Some(entries) = sections.iter().find(|section| section.sh_type.get(NativeEndian) == SHT_SYMTAB) else {
            return Ok(None);
        };
        let names = sections.get(entries.sh_link.get(NativeEndian) as usize).ok_or_else(malformed)?;

        file.seek(SeekFrom::Start(entries.sh_offset.get(NativeEndian)))?;
        Ok(Some(SymbolTable {
            entries: file.take(entries.sh_size.get(NativeEndian)),
            names: BufReader::new(kuorum_platform::open_program()?),
            names_offset: names.sh_offset.get(NativeEndian),
            load_bias: kuorum_platform::program_entry() - header.e_entry.get(NativeEndian) as usize,
        }))
    }

    fn next_function(&mut self) -> io::Result<Option<Function>> {
        while self.entries.limit() > 0 {
            let symbol: Sym64<NativeEndian> = read(&mut self.entries)?;
            if symbol.st_type() == STT_FUNC {
                let start = self.load_bias + symbol.st_value.get(NativeEndian) as usize;
                return Ok(Some(Function {
                    start,
                    end: start + symbol.st_size.get(NativeEndian) as usize,
                    name_offset: self.names_offset + u64::from(symbol.st_name.get(NativeEndian)),
                }));
            }
        }
        Ok(None)
    }

    /// Demangles the names of Rust. pprof does so for C++.
    fn name(&mut self, function: &Function) -> io::Result<String> {
        let mut symbol = Vec::new();
        self.names.seek(SeekFrom::Start(function.name_offset))?;
        self.names.read_until(0, &mut symbol)?;
        symbol.pop();

        let mut name = format!("{:#}", rustc_demangle::demangle(&String::from_utf8_lossy(&symbol)));
        name.shrink_to_fit();
        Ok(name)
    }
}

fn read<T: Pod>(file: &mut impl Read) -> io::Result<T> {
    let mut bytes = vec![0; size_of::<T>()];
    file.read_exact(&mut bytes)?;
    let (record, _) = object::from_bytes(&bytes).map_err(|()| malformed())?;
    Ok(*record)
}

fn malformed() -> io::Error {
    io::Error::other("the program's ELF file is malformed")
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn code_is_named_and_other_words_are_left_out() {
        let ours = call_before as *const () as usize;
        let on_the_stack = (&raw const ours).addr();
        let symbols = Symbols::of(vec![ours + 1, 0, ours, on_the_stack, ours, usize::MAX]).unwrap();

        assert_eq!(symbols.functions, ["kuorum::profiles::symbols::call_before"]);
        assert_eq!(symbols.locations.len(), 2);
        assert_eq!(symbols.function_at(ours + 1), Some("kuorum::profiles::symbols::call_before"));
        assert_eq!(symbols.function_at(on_the_stack), None);
    }
}
