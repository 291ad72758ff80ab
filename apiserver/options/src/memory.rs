//! Options for a front-end's memory.

use clap::Args;
use kuorum_schema::quantity::Quantity;

/// An empty front-end takes half of this.
const LIMIT_BYTES_MIN: u64 = 64 << 20;

/// `Default` is every flag's default.
#[derive(Args, Clone, Debug, Default)]
pub struct MemoryOptions {
    /// Memory that the front-end plans with, such as 2Gi, if that is less than its cgroup, its resource limits and its
    /// machine allow. Near the limit, it serves its largest resources from the store.
    #[arg(long, value_name = "QUANTITY", value_parser = parse_limit, help_heading = "Storage")]
    pub memory_limit: Option<u64>,
    /// Resources that are served from the store instead of the cache, as `resource[.group]#0`. This applies to custom
    /// resources, ConfigMaps, Secrets, Events, ReplicaSets and ControllerRevisions. Other sizes have no effect.
    #[arg(long, value_name = "RESOURCE#SIZE", value_delimiter = ',', value_parser = parse_cache_size)]
    #[arg(help_heading = "Storage")]
    pub watch_cache_sizes: Vec<String>,
}

impl MemoryOptions {
    /// As in kube-apiserver, the last size of a resource counts.
    pub fn disables_cache(&self, resource: &str) -> bool {
        let mut sizes = self.watch_cache_sizes.iter().filter_map(|item| item.split_once('#'));
        sizes
            .rfind(|(name, _)| *name == resource)
            .is_some_and(|(_, size)| size.parse() == Ok(0_u32))
    }
}

fn parse_cache_size(text: &str) -> Result<String, &'static str> {
    match text.split_once('#') {
        Some((_, size)) if size.parse::<u32>().is_ok() => Ok(text.to_owned()),
        _ => Err("must be of the form resource[.group]#size"),
    }
}

fn parse_limit(text: &str) -> Result<u64, String> {
    let bytes = Quantity::parse(text).map_err(|error| error.to_string())?.value();
    u64::try_from(bytes)
        .ok()
        .filter(|bytes| *bytes >= LIMIT_BYTES_MIN)
        .ok_or_else(|| "must be at least 64Mi".to_owned())
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn only_a_final_size_of_zero_disables_a_cache() {
        let sizes = ["events#0", "secrets#0", "secrets#100", "replicasets.apps#0", "pods"].map(str::to_owned);
        let options = MemoryOptions { watch_cache_sizes: sizes.into(), ..MemoryOptions::default() };
        let resources = ["events", "secrets", "replicasets.apps", "replicasets", "pods"];
        assert_eq!(resources.map(|resource| options.disables_cache(resource)), [true, false, true, false, false]);
    }

    #[test]
    fn a_limit_is_a_quantity_of_some_size() {
        assert_eq!(
            ["512Mi", "1G", "512", "-1Gi", "much"].map(|text| parse_limit(text).ok()),
            [Some(512 << 20), Some(1_000_000_000), None, None, None]
        );
    }
}
