//! Text that a webhook or a policy has chosen, and that may quote whatever it was given. The type has no `Display`, so
//! code can print it only by naming who will read it.

/// How confidential the data is that the author of a text has seen. A later variant is stricter.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord)]
pub enum Secrecy {
    Ordinary,
    /// An object that is encrypted at rest, and that the members must therefore not learn.
    Encrypted,
    /// A Secret or a credential.
    Secret,
}

/// Who will read a text.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Reader {
    /// The client whose request has caused it, which gets all of it, as from kube-apiserver.
    Client,
    /// The front-end's log, and audit events without objects.
    Log,
    /// The members, and through them `ctl top` and the status page.
    Reports,
}

#[derive(Clone, Debug)]
pub struct ForeignText {
    text: String,
    /// This server's own words for what has happened.
    substitute: String,
    secrecy: Secrecy,
}

impl ForeignText {
    pub fn new(text: impl Into<String>, substitute: impl Into<String>, secrecy: Secrecy) -> Self {
        ForeignText { text: text.into(), substitute: substitute.into(), secrecy }
    }

    /// For this server's own words where a backend's could stand, such as the failure to connect to it.
    pub fn own(text: impl Into<String>) -> Self {
        ForeignText::new(text, "", Secrecy::Ordinary)
    }

    /// Puts this server's own words before the text.
    pub fn after(self, words: &str) -> Self {
        ForeignText::new([words, &self.text].concat(), [words, &self.substitute].concat(), self.secrecy)
    }

    pub fn is_withheld_from(&self, reader: Reader) -> bool {
        match reader {
            Reader::Client => false,
            Reader::Log => self.secrecy >= Secrecy::Secret,
            Reader::Reports => self.secrecy >= Secrecy::Encrypted,
        }
    }

    pub fn shown_to(&self, reader: Reader) -> &str {
        if self.is_withheld_from(reader) {
            &self.substitute
        } else {
            &self.text
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn each_reader_gets_what_it_may_know() {
        for (secrecy, expected) in [
            (Secrecy::Ordinary, ["w: quoted", "w: quoted", "w: quoted"]),
            (Secrecy::Encrypted, ["w: quoted", "w: quoted", "w: omitted"]),
            (Secrecy::Secret, ["w: quoted", "w: omitted", "w: omitted"]),
        ] {
            let text = ForeignText::new("quoted", "omitted", secrecy).after("w: ");
            assert_eq!([Reader::Client, Reader::Log, Reader::Reports].map(|reader| text.shown_to(reader)), expected);
        }
    }
}
