//! The sizes of a chunk's events. They are counted once, when the chunk is encoded, and not by each of its watchers.

/// The buckets of `apiserver_watch_events_sizes`: up to 1 KiB, up to 2 KiB, and so on to 128 KiB, and above.
const CLASSES: usize = 9;

#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
pub struct EventSizes([SizeClass; CLASSES]);

/// Events of similar size.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
pub struct SizeClass {
    pub events: u32,
    pub bytes: u32,
}

impl EventSizes {
    pub(super) fn add(&mut self, bytes: usize) {
        let doublings = bytes.div_ceil(1024).next_power_of_two().ilog2() as usize;
        let class = &mut self.0[doublings.min(CLASSES - 1)];
        class.events += 1;
        class.bytes = class.bytes.saturating_add(bytes.try_into().unwrap_or(u32::MAX));
    }

    pub(super) fn events(&self) -> usize {
        self.0.iter().map(|class| class.events as usize).sum()
    }

    /// Returns the classes that have events.
    pub fn classes(&self) -> impl Iterator<Item = SizeClass> {
        self.0.iter().copied().filter(|class| class.events > 0)
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_class_ends_at_a_power_of_two() {
        let mut sizes = EventSizes::default();
        for bytes in [1, 1024, 1025, 2048, 128 << 10, (128 << 10) + 1, 3 << 20] {
            sizes.add(bytes);
        }
        let classes = Vec::from_iter(sizes.classes().map(|class| (class.events, class.bytes)));
        assert_eq!(classes, [(2, 1025), (2, 3073), (1, 128 << 10), (2, (128 << 10) + 1 + (3 << 20))]);
    }
}
