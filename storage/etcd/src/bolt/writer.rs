//! Builds a bbolt file bottom-up from sorted entries, holding one leaf and the first key of each page in memory.

use std::io::{self, BufWriter, Seek, SeekFrom, Write};

use super::{BRANCH_PAGE, BUCKET_ELEMENT, ELEMENT_BYTES, LEAF_PAGE, Meta, PAGE_HEADER_BYTES, page_header};

/// A written page, and the key under which its parent lists it.
#[derive(PartialEq, Eq, PartialOrd, Ord)]
struct Child {
    key: Vec<u8>,
    page: u64,
}

/// Writes buckets one after the other: [`Self::put`] for each entry, and then [`Self::end_bucket`].
pub struct Writer<W: Write + Seek> {
    output: BufWriter<W>,
    page_size: usize,
    page_count: u64,
    /// The keys and values of the leaf that is not written yet.
    leaf: Vec<(Vec<u8>, Vec<u8>)>,
    leaf_bytes: usize,
    /// The written leaves of the current bucket.
    leaves: Vec<Child>,
    /// The name and the root page of each finished bucket.
    buckets: Vec<Child>,
}

impl<W: Write + Seek> Writer<W> {
    pub fn new(output: W, page_size: usize) -> io::Result<Self> {
        let mut output = BufWriter::with_capacity(1 << 20, output);
        // The meta pages are written last.
        output.write_all(&vec![0; 2 * page_size])?;

        Ok(Self {
            output,
            page_size,
            page_count: 2,
            leaf: Vec::new(),
            leaf_bytes: PAGE_HEADER_BYTES,
            leaves: Vec::new(),
            buckets: Vec::new(),
        })
    }

    /// Adds an entry to the current bucket. Keys must ascend.
    pub fn put(&mut self, key: Vec<u8>, value: Vec<u8>) -> io::Result<()> {
        let bytes = ELEMENT_BYTES + key.len() + value.len();
        let capacity = self.leaf_bytes.next_multiple_of(self.page_size);
        let free = capacity - self.leaf_bytes;
        // A leaf grows by overflow pages until it wastes little, because etcd's quota counts the size of the file.
        if bytes > free && free <= capacity / 8 {
            self.write_leaf(0)?;
        }

        self.leaf_bytes += bytes;
        self.leaf.push((key, value));
        Ok(())
    }

    /// Makes the entries since the previous call a bucket.
    pub fn end_bucket(&mut self, name: &[u8]) -> io::Result<()> {
        let root = self.write_tree(0)?;
        self.buckets.push(Child { key: name.to_vec(), page: root });
        Ok(())
    }

    /// Writes the root bucket and the meta pages.
    pub fn finish(mut self) -> io::Result<()> {
        self.buckets.sort();
        let header = |root: u64| [root, 0].map(u64::to_le_bytes).concat();
        self.leaf = self.buckets.drain(..).map(|bucket| (bucket.key, header(bucket.page))).collect();

        let root = self.write_tree(BUCKET_ELEMENT)?;
        // bbolt writes transaction n to meta page n % 2.
        for id in 0..2 {
            let meta = Meta {
                page_size: narrow(self.page_size)?,
                root,
                page_count: self.page_count,
                transaction: id,
            };
            self.output.seek(SeekFrom::Start(id * self.page_size as u64))?;
            self.output.write_all(&meta.encode(id))?;
        }
        self.output.flush()
    }

    /// Writes the last leaf, and the branches above all leaves. Returns the root page.
    fn write_tree(&mut self, element_flags: u32) -> io::Result<u64> {
        self.write_leaf(element_flags)?;
        let mut level = std::mem::take(&mut self.leaves);
        while level.len() > 1 {
            let key_bytes = level.iter().map(|child| child.key.len()).max().unwrap_or(0);
            let fanout = ((self.page_size - PAGE_HEADER_BYTES) / (ELEMENT_BYTES + key_bytes)).max(3);
            // The children are spread evenly, because bbolt panics when it rebalances below a branch with only one.
            let branches = level.len().div_ceil(fanout);
            let start = |branch: usize| branch * level.len() / branches;
            let parents = (0..branches).map(|branch| self.write_branch(&level[start(branch)..start(branch + 1)]));
            level = parents.collect::<io::Result<_>>()?;
        }
        Ok(level[0].page)
    }

    fn write_leaf(&mut self, element_flags: u32) -> io::Result<()> {
        let entries = std::mem::take(&mut self.leaf);
        self.leaf_bytes = PAGE_HEADER_BYTES;
        let mut body = Body::new(entries.len());
        for (key, value) in &entries {
            let element = [element_flags, body.next_offset()?, narrow(key.len())?, narrow(value.len())?];
            body.push(element.map(u32::to_le_bytes).as_flattened(), key, value);
        }

        let page = self.write_page(LEAF_PAGE, body)?;
        let (key, _) = entries.into_iter().next().unwrap_or_default();
        self.leaves.push(Child { key, page });
        Ok(())
    }

    fn write_branch(&mut self, children: &[Child]) -> io::Result<Child> {
        let mut body = Body::new(children.len());
        for Child { key, page } in children {
            let lengths = [body.next_offset()?, narrow(key.len())?].map(u32::to_le_bytes);
            body.push(&[lengths.as_flattened(), &page.to_le_bytes()].concat(), key, &[]);
        }

        let page = self.write_page(BRANCH_PAGE, body)?;
        Ok(Child { key: children[0].key.clone(), page })
    }

    fn write_page(&mut self, flags: u16, body: Body) -> io::Result<u64> {
        let bytes = PAGE_HEADER_BYTES + body.elements.len() + body.data.len();
        let id = self.page_count;
        let span = bytes.div_ceil(self.page_size);
        let header = page_header(id, flags, narrow(body.count)?, narrow(span - 1)?);
        for part in [header, body.elements, body.data, vec![0; span * self.page_size - bytes]] {
            self.output.write_all(&part)?;
        }

        self.page_count += span as u64;
        Ok(id)
    }
}

/// The elements of a page, and the keys and values that follow them.
struct Body {
    count: usize,
    elements: Vec<u8>,
    data: Vec<u8>,
}

impl Body {
    fn new(count: usize) -> Self {
        Self {
            count,
            elements: Vec::with_capacity(count * ELEMENT_BYTES),
            data: Vec::new(),
        }
    }

    /// Returns the distance from the next element to its key.
    fn next_offset(&self) -> io::Result<u32> {
        narrow(self.count * ELEMENT_BYTES - self.elements.len() + self.data.len())
    }

    fn push(&mut self, element: &[u8], key: &[u8], value: &[u8]) {
        self.elements.extend_from_slice(element);
        self.data.extend_from_slice(key);
        self.data.extend_from_slice(value);
    }
}

fn narrow<T: TryFrom<usize>>(number: usize) -> io::Result<T> {
    T::try_from(number).map_err(|_| io::Error::other(format!("{number} is too large for a field of a bbolt page")))
}
