//! The types of Kafka's messages, as far as the broker of this model needs them. From some version on a message is *flexible*: its lengths take as
//! few bytes as they can, and each struct ends with tagged fields.

/// A request, from its first byte on.
pub(super) struct Request<'a> {
    rest: &'a [u8],
    flexible: bool,
}

impl<'a> Request<'a> {
    pub(super) fn new(bytes: &'a [u8]) -> Self {
        Self { rest: bytes, flexible: false }
    }

    /// What follows is flexible.
    pub(super) fn flexible(&mut self) {
        self.flexible = true;
    }

    fn take(&mut self, count: usize) -> &'a [u8] {
        let (taken, rest) = self.rest.split_at(count);
        self.rest = rest;
        taken
    }

    pub(super) fn i8(&mut self) -> i8 {
        i8::from_be_bytes(self.take(1).try_into().unwrap())
    }

    pub(super) fn i16(&mut self) -> i16 {
        i16::from_be_bytes(self.take(2).try_into().unwrap())
    }

    pub(super) fn i32(&mut self) -> i32 {
        i32::from_be_bytes(self.take(4).try_into().unwrap())
    }

    pub(super) fn i64(&mut self) -> i64 {
        i64::from_be_bytes(self.take(8).try_into().unwrap())
    }

    fn varint(&mut self) -> usize {
        let (mut value, mut shift) = (0, 0);
        loop {
            let byte = self.take(1)[0];
            value |= usize::from(byte & 0x7f) << shift;
            shift += 7;
            if byte & 0x80 == 0 {
                return value;
            }
        }
    }

    /// A string; an absent one is empty.
    pub(super) fn string(&mut self) -> String {
        let length = match self.flexible {
            true => self.varint().saturating_sub(1),
            false => usize::try_from(self.i16()).unwrap_or_default(),
        };
        String::from_utf8(self.take(length).to_vec()).unwrap()
    }

    pub(super) fn bytes(&mut self) -> &'a [u8] {
        let length = usize::try_from(self.i32()).unwrap_or_default();
        self.take(length)
    }

    pub(super) fn list<T>(&mut self, mut element: impl FnMut(&mut Self) -> T) -> Vec<T> {
        let count = match self.flexible {
            true => self.varint().saturating_sub(1),
            false => usize::try_from(self.i32()).unwrap_or_default(),
        };
        (0..count).map(|_| element(self)).collect()
    }

    /// The end of a flexible struct.
    pub(super) fn tags(&mut self) {
        for _ in 0..self.varint() {
            let (_tag, length) = (self.varint(), self.varint());
            self.take(length);
        }
    }
}

/// An answer that is being written.
#[derive(Default)]
pub(super) struct Answer {
    pub(super) bytes: Vec<u8>,
    flexible: bool,
}

impl Answer {
    pub(super) fn flexible(&mut self) -> &mut Self {
        self.flexible = true;
        self
    }

    pub(super) fn i8(&mut self, value: i8) -> &mut Self {
        self.bytes.extend(value.to_be_bytes());
        self
    }

    pub(super) fn i16(&mut self, value: i16) -> &mut Self {
        self.bytes.extend(value.to_be_bytes());
        self
    }

    pub(super) fn i32(&mut self, value: i32) -> &mut Self {
        self.bytes.extend(value.to_be_bytes());
        self
    }

    pub(super) fn i64(&mut self, value: i64) -> &mut Self {
        self.bytes.extend(value.to_be_bytes());
        self
    }

    fn length(&mut self, length: usize) {
        let mut left = length + 1;
        while left >= 0x80 {
            self.bytes.push((left & 0x7f) as u8 | 0x80);
            left >>= 7;
        }
        self.bytes.push(left as u8);
    }

    pub(super) fn string(&mut self, text: &str) -> &mut Self {
        match self.flexible {
            true => self.length(text.len()),
            false => {
                self.i16(text.len() as i16);
            }
        }
        self.bytes.extend(text.as_bytes());
        self
    }

    /// No string.
    pub(super) fn absent(&mut self) -> &mut Self {
        if self.flexible { self.i8(0) } else { self.i16(-1) }
    }

    pub(super) fn list<T>(&mut self, elements: &[T], mut write: impl FnMut(&mut Self, &T)) -> &mut Self {
        match self.flexible {
            true => self.length(elements.len()),
            false => {
                self.i32(elements.len() as i32);
            }
        }
        elements.iter().for_each(|element| write(self, element));
        self
    }

    /// The end of a flexible struct.
    pub(super) fn tags(&mut self) {
        self.bytes.push(0);
    }
}
