//! The format of encrypted backups. Without the passphrase, they can be neither read nor changed.
//!
//! ```text
//! "trireme-backup\n" · version · salt (16) · memory (KiB, 4) · passes (4) · nonce prefix (7) · chunks
//! ```
//!
//! The key is derived from the passphrase with Argon2id. Chunks of 64 KiB are encrypted with AES-256-GCM.
//! Each nonce holds the chunk's index and marks the last chunk (the STREAM construction), so dropped,
//! repeated or reordered chunks and truncation are detected. The header is authenticated with every chunk.

use aes_gcm::Aes256Gcm;
use aes_gcm::aead::{Aead as _, KeyInit as _, Payload};
use anyhow::{bail, ensure};
use argon2::{Algorithm, Argon2, Params, Version};
use std::io::{self, Read, Write};
use support::Random;

pub const MAGIC: &[u8] = b"trireme-backup\n";
const VERSION: u8 = 1;
const SALT: usize = 16;
const PREFIX: usize = 7;
const HEADER: usize = MAGIC.len() + 1 + SALT + 4 + 4 + PREFIX;
const CHUNK: usize = 64 << 10;
const TAG: usize = 16;
/// RFC 9106's recommendation for memory-constrained systems: 64 MiB and three passes.
/// This takes about 0.2 s on a server.
const MEMORY_KIB: u32 = 64 << 10;
const PASSES: u32 = 3;
/// Limits the Argon2 parameters that a file can request, because the file may come from an attacker.
const MAX_MEMORY_KIB: u32 = 1 << 20;
const MAX_PASSES: u32 = 16;

/// The cipher state that is used for all chunks of one backup.
struct Seal {
    cipher: Aes256Gcm,
    header: [u8; HEADER],
    counter: u32,
}

impl Seal {
    /// Returns the state for another file whose header differs only in the nonce prefix.
    fn sibling(&self, header: [u8; HEADER]) -> Self {
        Self {
            cipher: self.cipher.clone(),
            header,
            counter: 0,
        }
    }

    fn new(passphrase: &[u8], header: [u8; HEADER]) -> anyhow::Result<Self> {
        let salt = &header[MAGIC.len() + 1..][..SALT];
        let number = |at: usize| -> u32 {
            let bytes = &header[MAGIC.len() + 1 + SALT + at..][..4];
            u32::from_be_bytes([bytes[0], bytes[1], bytes[2], bytes[3]])
        };
        let memory = number(0);
        let passes = number(4);
        ensure!(
            memory <= MAX_MEMORY_KIB && passes <= MAX_PASSES,
            "the backup is damaged: it asks for {memory} KiB of memory to derive the key"
        );
        let params = Params::new(memory, passes, 1, Some(32)).map_err(|error| anyhow::anyhow!("{error}"))?;
        let mut key = [0; 32];
        Argon2::new(Algorithm::Argon2id, Version::V0x13, params)
            .hash_password_into(passphrase, salt, &mut key)
            .map_err(|error| anyhow::anyhow!("{error}"))?;
        Ok(Self {
            cipher: Aes256Gcm::new(&key.into()),
            header,
            counter: 0,
        })
    }

    /// Returns the nonce for the next chunk, and advances the counter.
    fn nonce(&mut self, last: bool) -> io::Result<[u8; 12]> {
        let mut nonce = [0; 12];
        nonce[..PREFIX].copy_from_slice(&self.header[HEADER - PREFIX..]);
        nonce[PREFIX..PREFIX + 4].copy_from_slice(&self.counter.to_be_bytes());
        nonce[11] = u8::from(last);
        self.counter = self
            .counter
            .checked_add(1)
            .ok_or_else(|| io::Error::other("more than 256 TiB"))?;
        Ok(nonce)
    }
}

/// A writer that encrypts its input. Call [`Sealer::finish`] to write the last chunk.
pub struct Sealer<W> {
    seal: Seal,
    out: W,
    chunk: Vec<u8>,
}

impl<W: Write> Sealer<W> {
    pub fn new(mut out: W, passphrase: &[u8], random: &Random) -> anyhow::Result<Self> {
        let mut salt = [0; SALT];
        let mut prefix = [0; PREFIX];
        random.fill(&mut salt);
        random.fill(&mut prefix);
        let parts: [&[u8]; 6] = [
            MAGIC,
            &[VERSION],
            &salt,
            &MEMORY_KIB.to_be_bytes(),
            &PASSES.to_be_bytes(),
            &prefix,
        ];
        let header = <[u8; HEADER]>::try_from(parts.concat())
            .map_err(|_| anyhow::anyhow!("the backup's header has the wrong length"))?;
        out.write_all(&header)?;
        Ok(Self {
            seal: Seal::new(passphrase, header)?,
            out,
            chunk: Vec::with_capacity(CHUNK),
        })
    }

    fn write_chunk(&mut self, last: bool) -> io::Result<()> {
        let nonce = self.seal.nonce(last)?;
        let payload = Payload {
            msg: &self.chunk,
            aad: &self.seal.header,
        };
        let sealed = self.seal.cipher.encrypt(&nonce.into(), payload);
        self.out
            .write_all(&sealed.map_err(|_| io::Error::other("failed to encrypt the backup"))?)?;
        self.chunk.clear();
        Ok(())
    }

    /// Writes the last chunk and returns the inner writer.
    pub fn finish(mut self) -> io::Result<W> {
        self.write_chunk(true)?;
        Ok(self.out)
    }
}

impl<W: Write> Write for Sealer<W> {
    fn write(&mut self, bytes: &[u8]) -> io::Result<usize> {
        // Hold back a full chunk until more data arrives, because the last chunk must be marked as the last.
        if self.chunk.len() == CHUNK && !bytes.is_empty() {
            self.write_chunk(false)?;
        }
        let taken = bytes.len().min(CHUNK - self.chunk.len());
        self.chunk.extend_from_slice(&bytes[..taken]);
        Ok(taken)
    }

    fn flush(&mut self) -> io::Result<()> {
        Ok(())
    }
}

/// Encrypts many files with one derived key. Their nonce prefixes count up, so none is used twice.
pub struct Series {
    seal: Seal,
    files: u64,
}

impl Series {
    pub fn new(passphrase: &[u8], random: &Random) -> anyhow::Result<Self> {
        let seal = Sealer::new(io::sink(), passphrase, random)?.seal;
        Ok(Self { seal, files: 0 })
    }

    pub fn sealer<W: Write>(&mut self, mut out: W) -> io::Result<Sealer<W>> {
        self.files += 1;
        let mut header = self.seal.header;
        header[HEADER - PREFIX..].copy_from_slice(&self.files.to_be_bytes()[8 - PREFIX..]);
        out.write_all(&header)?;
        Ok(Sealer {
            seal: self.seal.sibling(header),
            out,
            chunk: Vec::new(),
        })
    }
}

/// Opens files, and derives the key only once for those of a [`Series`].
pub struct Keyring {
    passphrase: Vec<u8>,
    last: Option<Seal>,
}

impl Keyring {
    pub fn new(passphrase: &[u8]) -> Self {
        Self {
            passphrase: passphrase.to_vec(),
            last: None,
        }
    }

    pub fn opener<R: Read>(&mut self, sealed: R) -> anyhow::Result<Opener<R>> {
        let opener = Opener::after(self.last.as_ref(), sealed, &self.passphrase)?;
        self.last = Some(opener.seal.sibling(opener.seal.header));
        Ok(opener)
    }
}

/// A reader that decrypts the output of a [`Sealer`].
pub struct Opener<R> {
    seal: Seal,
    sealed: R,
    /// The next encrypted chunk. Reading ahead shows whether a chunk is the last one.
    next: Vec<u8>,
    chunk: Vec<u8>,
    read: usize,
    ended: bool,
}

impl<R: Read> Opener<R> {
    /// # Errors
    /// Fails if the input isn't a backup, comes from a newer release, or the passphrase is wrong.
    pub fn new(sealed: R, passphrase: &[u8]) -> anyhow::Result<Self> {
        Self::after(None, sealed, passphrase)
    }

    fn after(last: Option<&Seal>, mut sealed: R, passphrase: &[u8]) -> anyhow::Result<Self> {
        let mut header = [0; HEADER];
        let complete = sealed.read_exact(&mut header).is_ok();
        ensure!(
            complete && header.starts_with(MAGIC),
            "this isn't a backup made by `trireme backup save`"
        );
        let version = header[MAGIC.len()];
        if version != VERSION {
            bail!("the backup has format {version}, but this release supports only format {VERSION}");
        }
        let seal = match last.filter(|last| last.header[..HEADER - PREFIX] == header[..HEADER - PREFIX]) {
            Some(last) => last.sibling(header),
            None => Seal::new(passphrase, header)?,
        };
        let mut opener = Self {
            seal,
            next: Vec::new(),
            sealed,
            chunk: Vec::new(),
            read: 0,
            ended: false,
        };
        opener.next = opener.fetch()?;
        // A wrong passphrase can't be distinguished from a modified first chunk.
        ensure!(
            opener.open_chunk().is_ok(),
            "wrong passphrase{}; or, less likely, the backup was changed or cut short",
            invisible(passphrase)
        );
        Ok(opener)
    }

    fn fetch(&mut self) -> io::Result<Vec<u8>> {
        let mut chunk = Vec::with_capacity(CHUNK + TAG);
        let max_bytes = (CHUNK + TAG) as u64;
        Read::by_ref(&mut self.sealed)
            .take(max_bytes)
            .read_to_end(&mut chunk)?;
        Ok(chunk)
    }

    fn open_chunk(&mut self) -> io::Result<()> {
        let following = self.fetch()?;
        let sealed = std::mem::replace(&mut self.next, following);
        self.ended = self.next.is_empty();
        let nonce = self.seal.nonce(self.ended)?;
        let payload = Payload {
            msg: &sealed,
            aad: &self.seal.header,
        };
        let opened = self.seal.cipher.decrypt(&nonce.into(), payload);
        let damaged = |_| io::Error::new(io::ErrorKind::InvalidData, "the backup is damaged or incomplete");
        (self.chunk, self.read) = (opened.map_err(damaged)?, 0);
        Ok(())
    }
}

/// Returns a hint for the user if an editor may have added invisible characters to the passphrase
/// or re-encoded it.
fn invisible(passphrase: &[u8]) -> &'static str {
    match passphrase {
        [0xef, 0xbb, 0xbf, ..] | [0xff, 0xfe, ..] | [0xfe, 0xff, ..] => " (it begins with a byte order mark)",
        [b' ' | b'\t', ..] | [.., b' ' | b'\t'] => " (it begins or ends with a blank)",
        _ if !passphrase.is_ascii() => {
            " (it has characters that can be encoded in several ways, such as accents)"
        }
        _ => "",
    }
}

impl<R: Read> Read for Opener<R> {
    fn read(&mut self, buffer: &mut [u8]) -> io::Result<usize> {
        while self.read == self.chunk.len() && !self.ended {
            self.open_chunk()?;
        }
        let rest = &self.chunk[self.read..];
        let taken = rest.len().min(buffer.len());
        buffer[..taken].copy_from_slice(&rest[..taken]);
        self.read += taken;
        Ok(taken)
    }
}

#[cfg(test)]
mod tests {
    use super::{CHUNK, HEADER, Opener, Sealer, TAG};
    use std::io::{Read as _, Write as _};
    use support::Random;

    fn sealed(content: &[u8]) -> Vec<u8> {
        let mut sealer = Sealer::new(Vec::new(), b"open", &Random::seeded(1)).expect("a sealer");
        sealer.write_all(content).expect("memory");
        sealer.finish().expect("memory")
    }

    fn opened(sealed: &[u8], passphrase: &[u8]) -> anyhow::Result<Vec<u8>> {
        let mut content = Vec::new();
        Opener::new(sealed, passphrase)?.read_to_end(&mut content)?;
        Ok(content)
    }

    #[test]
    fn what_was_sealed_is_read_again_whatever_its_length() {
        for length in [0, 1, CHUNK - 1, CHUNK, CHUNK + 1, 2 * CHUNK] {
            let content: Vec<u8> = (0..length).map(|n| (n % 251) as u8).collect();
            assert!(
                opened(&sealed(&content), b"open").expect("opened") == content,
                "{length}"
            );
        }
    }

    #[test]
    fn without_the_passphrase_or_a_part_nothing_is_given() {
        let content = vec![7; 2 * CHUNK + 5];
        let whole = sealed(&content);
        assert!(!whole.windows(9).any(|window| window == [7; 9]));
        for (passphrase, hint) in [
            ("other", "passphrase;"),
            ("open ", "a blank"),
            ("\u{feff}open", "byte order mark"),
        ] {
            let error = format!(
                "{:#}",
                opened(&whole, passphrase.as_bytes()).expect_err("refused")
            );
            assert!(error.contains(hint) && !error.contains("damaged"), "{error}");
        }
        assert!(opened(b"PK", b"open").is_err());
        let chunk = CHUNK + TAG;
        // Truncated between two chunks, without the last chunk, with two chunks swapped, and with
        // one flipped bit.
        assert!(opened(&whole[..HEADER + chunk], b"open").is_err());
        assert!(opened(&whole[..whole.len() - 5 - TAG], b"open").is_err());
        let first = &whole[HEADER..][..chunk];
        let second = &whole[HEADER + chunk..][..chunk];
        let moved = [&whole[..HEADER], second, first, &whole[HEADER + 2 * chunk..]].concat();
        assert!(opened(&moved, b"open").is_err());
        let mut turned = whole.clone();
        turned[HEADER + chunk + 3] ^= 1;
        assert!(opened(&turned, b"open").is_err());
    }
}
