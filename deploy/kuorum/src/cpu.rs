//! Prints an error instead of crashing with "Illegal instruction" on a CPU older than the build's baseline.

// RocksDB's static constructors use SSE4 before `main` begins.
kuorum_platform::run_before_constructors!(check);

extern "C" fn check() {
    if !raw_cpuid::CpuId::new()
        .get_feature_info()
        .is_some_and(|cpu| cpu.has_sse42() && cpu.has_popcnt())
    {
        eprintln!(
            "kuorum: this CPU lacks SSE4.2 (x86-64-v2). Choose a newer CPU model, or build with `cargo install --git`"
        );
        std::process::exit(1);
    }
}
