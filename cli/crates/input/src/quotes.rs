//! Follows the quotes of CSV. The parser accepts wrong ones, and would drop them or join rows.

#[derive(Clone, Copy, PartialEq, Eq)]
enum FieldPlace {
    Start,
    Plain,
    Quoted,
    /// After a quote that ends the quoted text, unless another one follows.
    Closed,
    /// In spaces after the quoted text.
    Behind,
}

/// Sees each byte of a table before the parser does. All line ends outside of quotes are `\n`.
pub struct QuoteTracker {
    separator: u8,
    has_quotes: bool,
    /// Whether spaces at the beginning of a field are removed. The parser would not see a quote after them.
    is_padded: bool,
    place: FieldPlace,
    line: u64,
    /// The first line with text after a closing quote.
    pub stray_text: Option<u64>,
}

impl QuoteTracker {
    pub fn new(separator: u8, has_quotes: bool, is_padded: bool, line: u64) -> Self {
        Self { separator, has_quotes, is_padded, place: FieldPlace::Start, line, stray_text: None }
    }

    pub fn is_open(&self) -> bool {
        self.place == FieldPlace::Quoted
    }

    /// Takes the next byte, and returns whether the parser gets it.
    pub fn keeps(&mut self, byte: u8) -> bool {
        self.line += u64::from(byte == b'\n');
        self.place = match (self.place, byte) {
            (FieldPlace::Start, b' ') if self.is_padded => return false,
            (FieldPlace::Quoted, b'"') => FieldPlace::Closed,
            (FieldPlace::Quoted, _) | (FieldPlace::Start | FieldPlace::Closed, b'"') if self.has_quotes => {
                FieldPlace::Quoted
            }
            _ if byte == self.separator || byte == b'\n' => FieldPlace::Start,
            (FieldPlace::Closed | FieldPlace::Behind, b' ') => FieldPlace::Behind,
            (FieldPlace::Closed | FieldPlace::Behind, _) => {
                self.stray_text.get_or_insert(self.line);
                FieldPlace::Plain
            }
            _ => FieldPlace::Plain,
        };
        true
    }
}
