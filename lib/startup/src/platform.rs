//! The processor and GNU C library that a program needs, or that this machine has.

use std::fmt;
use std::fs::{self, File};
use std::path::Path;

use elf::endian::AnyEndian;
use elf::gnu_symver::{VerDefIterator, VerNeedIterator};
use elf::{ElfStream, abi};

/// Real programs have a few dozen version entries. The limit ends a damaged chain early.
const ENTRIES_MAX: usize = 256;

type Elf = ElfStream<AnyEndian, File>;

#[derive(Debug, Clone, PartialEq, Eq, PartialOrd, Ord, Default)]
pub struct Platform {
    /// ELF's `e_machine`; 0 if unknown.
    pub machine: u16,
    /// The newest symbol version, such as `[2, 36]`. Empty if unknown, or if a program does not use the system's library.
    pub glibc: Vec<u32>,
}

impl Platform {
    /// Describes the C library that this process has loaded.
    pub fn of_machine() -> Self {
        let maps = fs::read_to_string("/proc/self/maps").unwrap_or_default();
        let library = maps.split_whitespace().find(|word| word.ends_with("/libc.so.6") || word.contains("/libc-2."));
        let Some(mut elf) = open(Path::new(library.unwrap_or("/proc/self/exe"))) else { return Self::default() };
        Self { machine: elf.ehdr.e_machine, glibc: newest_glibc(&mut elf, abi::SHT_GNU_VERDEF).unwrap_or_default() }
    }

    /// Returns `None` unless the file is a readable ELF program.
    pub fn of_program(path: &Path) -> Option<Self> {
        let mut elf = open(path)?;
        // A loader elsewhere, as in Nix, brings its own library.
        let loader = elf.section_header_by_name(".interp").ok()?.copied();
        let uses_system =
            loader.is_some_and(|it| elf.section_data(&it).is_ok_and(|(path, _)| path.starts_with(b"/lib")));
        let glibc = newest_glibc(&mut elf, abi::SHT_GNU_VERNEED).filter(|_| uses_system);
        Some(Self { machine: elf.ehdr.e_machine, glibc: glibc.unwrap_or_default() })
    }

    /// Tells whether a machine may be able to run a program. Unknown parts do not count against it.
    pub fn runs(&self, program: &Self) -> bool {
        match (self.machine, program.machine) {
            (0, _) | (abi::EM_X86_64, abi::EM_386) | (abi::EM_AARCH64, abi::EM_ARM) => true,
            (own, needed) => own == needed && (self.glibc.is_empty() || self.glibc >= program.glibc),
        }
    }
}

impl fmt::Display for Platform {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        match elf::to_str::e_machine_to_str(self.machine) {
            Some(name) => f.write_str(&name.trim_start_matches("EM_").to_lowercase())?,
            None => write!(f, "processor {}", self.machine)?,
        }
        let version: Vec<String> = self.glibc.iter().map(u32::to_string).collect();
        if version.is_empty() { Ok(()) } else { write!(f, " with glibc {}", version.join(".")) }
    }
}

fn open(path: &Path) -> Option<Elf> {
    ElfStream::open_stream(File::open(path).ok()?).ok()
}

/// Reads the section of needed or of defined versions.
fn newest_glibc(elf: &mut Elf, section_type: u32) -> Option<Vec<u32>> {
    let header = elf.ehdr;
    let section = *elf.section_headers().iter().find(|section| section.sh_type == section_type)?;
    let strings = *elf.section_headers().get(section.sh_link as usize)?;
    let (data, _) = elf.section_data(&section).ok()?;
    let count = u64::from(section.sh_info).min(ENTRIES_MAX as u64);
    let names: Vec<u32> = if section_type == abi::SHT_GNU_VERNEED {
        let libraries = VerNeedIterator::new(header.endianness, header.class, count, 0, data);
        let versions = libraries.flat_map(|(_, versions)| versions.take(ENTRIES_MAX));
        versions.filter(|version| version.vna_flags & abi::VER_FLG_WEAK == 0).map(|version| version.vna_name).collect()
    } else {
        let versions = VerDefIterator::new(header.endianness, header.class, count, 0, data);
        versions.filter_map(|(_, mut names)| Some(names.next()?.vda_name)).collect()
    };
    let strings = elf.section_data_as_strtab(&strings).ok()?;
    let versions = names.into_iter().filter_map(|name| strings.get(name as usize).ok()?.strip_prefix("GLIBC_"));
    versions.filter_map(|version| version.split('.').map(|number| number.parse().ok()).collect()).max()
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn machine_rejects_programs_for_a_newer_glibc_or_another_cpu() {
        let machine = Platform::of_machine();
        let program = Platform::of_program(Path::new("/proc/self/exe")).unwrap();
        assert!(program.glibc > vec![2, 9] && machine.runs(&program), "{program} on {machine}");
        assert!(!machine.runs(&Platform { glibc: vec![2, 100], ..program }));
        assert!(!machine.runs(&Platform { machine: abi::EM_SPARC, glibc: Vec::new() }));
        assert!(Platform::default().runs(&program));
        assert_eq!(Platform::of_program(Path::new("Cargo.toml")), None);
    }
}
